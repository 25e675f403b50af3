// The one way to fetch what the page shows. A drawing reads the panels that it needs, and that keeps them up to date.
// All others are dropped, so data never outlives its view, device or filter.

import { get, reasonOf } from "./api.js";
import { h } from "./dom.js";
import { quiet, warning } from "./sign.js";
import { shown, span } from "./text.js";

/**
 * @template T
 * @typedef {object} Panel
 * @property {"loading" | "current" | "stale" | "refused"} state Only a current or stale panel has data.
 * @property {T | null} data
 * @property {string} problem Why the last request failed.
 * @property {number} ageMs The time since the data arrived.
 */

/**
 * @template T
 * @typedef {object} Source
 * @property {(path: string, signal: AbortSignal, earlier: T | null) => Promise<T>} [load]
 * @property {unknown} [version] The data is fetched again when this changes,
 * @property {number | ((data: T) => number)} [everyMs] and after this time.
 */

const EVERY_MS = 1500;
/** For data whose version shows every change. */
export const SELDOM_MS = 60_000;
/** Data is stale once a newer response has been due for so long. */
const LATE_MS = 3500;
/** After a request, a panel rests for this multiple of its duration, so that large responses do not fill the link. */
const REST_FACTOR = 2;
const [REST_MIN_MS, REST_MAX_MS] = [300, 2000];

/** The times are by `performance.now()`. `validAt` is the last moment at which no newer response was due. */
const newEntry = () => ({
  data: /** @type {any} */ (null),
  problem: "",
  version: "",
  arrivedAt: 0,
  validAt: 0,
  restsUntil: 0,
  isRead: false,
  request: /** @type {AbortController | null} */ (null),
});

/** @type {Map<string, ReturnType<typeof newEntry>>} */
const entries = new Map();
let page = { isSilent: () => false, changed: () => {} };

/** @param {typeof page} hooks whether the node has stopped sending its status, and how to ask for a drawing */
export function connectPanels(hooks) {
  page = hooks;
}

/**
 * Reads a panel, and requests its data if that is due.
 * @template T
 * @param {string} path
 * @param {Source<T>} [source]
 * @returns {Panel<T>}
 */
export function panel(path, { load = get, version, everyMs = EVERY_MS } = {}) {
  const entry = entries.get(path) ?? newEntry();
  entries.set(path, entry);
  entry.isRead = true;
  const now = performance.now();
  const wanted = JSON.stringify([version]);
  const isUnchanged = !entry.problem && entry.version === wanted;
  if (isUnchanged && now - entry.arrivedAt < (typeof everyMs === "number" ? everyMs : everyMs(entry.data)))
    entry.validAt = now;
  else if (!entry.request && now >= entry.restsUntil)
    refresh(entry, wanted, (signal) => load(path, signal, entry.data));

  const { data, problem } = entry;
  const ageMs = now - entry.arrivedAt;
  if (data === null) return { state: problem ? "refused" : "loading", data, problem, ageMs };
  const isStale = problem !== "" || now - Math.max(entry.validAt, entry.restsUntil) > LATE_MS || page.isSilent();
  return { state: isStale ? "stale" : "current", data, problem, ageMs };
}

/**
 * @param {ReturnType<typeof newEntry>} entry
 * @param {string} version
 * @param {(signal: AbortSignal) => Promise<unknown>} load
 */
async function refresh(entry, version, load) {
  const began = performance.now();
  entry.request = new AbortController();
  try {
    entry.data = await load(entry.request.signal);
    const now = performance.now();
    Object.assign(entry, { version, problem: "", arrivedAt: now, validAt: now });
    entry.restsUntil = now + Math.min(REST_MIN_MS + (now - began) * REST_FACTOR, REST_MAX_MS);
  } catch (error) {
    entry.problem = reasonOf(error);
    entry.restsUntil = performance.now() + EVERY_MS;
  }
  entry.request = null;
  page.changed();
}

/** Ends a drawing: drops the panels that it has not read, or all. */
export function dropPanels(all = false) {
  for (const [path, entry] of entries) {
    if (all || !entry.isRead) {
      entry.request?.abort();
      entries.delete(path);
    }
    entry.isRead = false;
  }
}

/**
 * Draws a panel: its state unless it is current, and then its data.
 * @template T
 * @param {Panel<T>} panel
 * @param {string} what such as "the alarms"
 * @param {(data: T) => Parameters<typeof h>[2]} content
 */
export function framed({ state, data, problem, ageMs }, what, content) {
  const why = shown(problem) || "the node has not answered yet";
  const note = {
    loading: quiet(`Loading ${what}…`),
    current: null,
    stale: warning(`This is the last known state of ${what}, ${span(ageMs)} old: ${why}.`),
    refused: warning(`Cannot show ${what}: ${why}.`),
  }[state];
  return h(
    "div",
    { class: "panel", "data-state": state },
    h("div", null, note),
    h("div", { class: "data" }, data === null ? null : content(data)),
  );
}
