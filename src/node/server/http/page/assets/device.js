// The open and the last closed windows of a device.

import { wasForgotten } from "./actions.js";
import { FRESH_MS, get, query } from "./api.js";
import { chart, consumptionChart } from "./device-chart.js";
import { h, row, table } from "./dom.js";
import { SELDOM_MS, framed, panel } from "./panel.js";
import { warning } from "./sign.js";
import { clock, counted, listed, named, shown, span, value, whole } from "./text.js";

/**
 * @typedef {import("hotspare-api").WindowDoc} Window
 * @typedef {{ answer: Open, closed: Window[], isCut: boolean, ageMs: number }} Seen
 * @typedef {import("hotspare-api").WindowsDoc} Windows
 * @typedef {Windows & { points: Map<string, Map<number, number>> }} Open with the last readings of each metric
 */

const HEADS = ["Window", "Readings", "Mean", "Least", "Most", "Last"];
/** So many last readings of a series are drawn, as they were seen here. */
const POINTS = 600;
/** So many closed windows of a series are drawn before the open ones. */
const CLOSED = 24;

/** The search for closed windows is costly, so it is repeated at most so often, and more rarely if it was cut. */
const [CLOSED_MIN_MS, CUT_MS] = [2000, 10_000];

/** The page suggests the devices of this many open windows. */
const SUGGESTED_WINDOWS = 1000;
/** This many suggestions are also shown as buttons. */
const EXAMPLES = 6;

/** The suggested device names. They are optional, so they are left out unless they are current. */
export function suggestions() {
  const load = async (/** @type {string} */ path, /** @type {AbortSignal} */ signal) => {
    const names = new Set(windows(await get(path, signal)).map((window) => window.device));
    return [...names].sort(new Intl.Collator("en", { numeric: true }).compare);
  };
  const everyMs = (/** @type {string[]} */ names) => (names.length > 0 ? SELDOM_MS : CLOSED_MIN_MS);
  const { state, data } = panel(`/v1/windows?limit=${SUGGESTED_WINDOWS}&max_age=1h`, { load, everyMs });
  return state === "current" && data ? data : [];
}

/** @param {(device: string) => void} choose */
export function examples(choose) {
  const buttons = suggestions()
    .slice(0, EXAMPLES)
    .map((name) => h("button", { onclick: () => choose(name) }, named(name)));
  return buttons.length > 0 ? [h("span", null, "For example"), ...buttons] : [];
}

/**
 * A typed name without the spaces at its ends, unless a device has them.
 * @param {string} typed
 */
export async function meant(typed) {
  if (typed === typed.trim()) return typed;
  const answer = await query(`/v1/windows?${new URLSearchParams({ device: typed, closed: "1" })}`).catch(() => null);
  return answer && windows(answer).length + closedOf(answer).length > 0 ? typed : typed.trim();
}

/** @param {Windows} answer */
const windows = (answer) => answer.partitions.flatMap((partition) => partition.windows);
/** @param {Windows} answer */
const closedOf = (answer) => answer.partitions.flatMap((partition) => partition.closed ?? []);

/**
 * @param {string} path
 * @param {AbortSignal} signal
 * @param {Open | null} earlier
 * @returns {Promise<Open>}
 */
async function loadOpen(path, signal, earlier) {
  const answer = { ...(await query(path, signal)), points: earlier?.points ?? new Map() };
  for (const window of windows(answer).filter(({ last }) => last !== null)) {
    const points = answer.points.get(window.metric) ?? new Map();
    points.set(window.last_ms, window.last);
    if (points.size > POINTS) points.delete(points.keys().next().value);
    answer.points.set(window.metric, points);
  }
  return answer;
}

/** @param {Windows} answer */
const isCut = (answer) => !answer.complete || answer.partitions.some((partition) => partition.closed_is_cut);

/**
 * With `fill`, windows close without having been open, so the closed ones are asked for again as the next one is due.
 * @param {Windows} answer
 */
function closedEveryMs(answer) {
  if (isCut(answer)) return CUT_MS;
  const lengths = [...closedOf(answer), ...windows(answer)].map((it) => it.window_end_ms - it.window_start_ms);
  return Math.max(CLOSED_MIN_MS, Math.min(SELDOM_MS, ...lengths));
}

/**
 * @param {import("hotspare-api").StatusDoc} status
 * @param {string} device
 * @param {string} metric
 */
export function deviceWindows(status, device, metric) {
  const path = `/v1/windows?${new URLSearchParams({ device, ...(metric && { metric }) })}`;
  const open = panel(path, { load: loadOpen });
  const content = (/** @type {Open} */ answer) => {
    const found = windows(answer);
    const version = found.map((window) => [window.metric, window.window_start_ms]);
    const more = panel(`${path}&closed=${CLOSED}`, { load: query, version, everyMs: closedEveryMs });
    const closed = more.data ? closedOf(more.data) : [];
    const seen = { answer, closed, isCut: more.data !== null && isCut(more.data), ageMs: open.ageMs };
    const metrics = [...new Set([...found, ...closed].map((window) => window.metric))];
    const own = answer.partitions.filter((it) => it.windows.length > 0);
    const outdated = own.find((it) => status.outdated_partitions.includes(it.partition));
    const ageMs = Math.max(...own.map((it) => it.as_of.age_ms));
    return [
      framed(more, "the closed windows", () => [metrics.length === 0 && h("p", null, notFound(seen, device, metric))]),
      !!outdated &&
        warning(`This may be out of date: partition ${outdated.partition} is not known to process its input.`),
      ageMs > FRESH_MS && warning(`This is the last known state, up to ${span(ageMs)} old.`),
      ...metrics.map((metric) => series(metric, seen, Date.parse(status.at))),
    ];
  };
  return [h("h3", null, "Windows"), framed(open, "the windows", content)];
}

/**
 * @param {Seen} seen
 * @param {string} device
 * @param {string} metric
 */
function notFound({ answer: { complete, missing }, isCut }, device, metric) {
  const name = named(device) + (metric && ` and ${named(metric)}`);
  if (!complete)
    return `This is incomplete: partition ${listed(missing)} did not respond. The others have no open window of ${name}.`;
  const cause = wasForgotten(device) ? "You have forgotten this device." : "Is the name right?";
  return `There is no open window of ${name}. ${isCut ? "The search for closed ones was cut." : cause} hotspare outputs reads the whole topic.`;
}

/**
 * @param {string} metric
 * @param {Seen} seen
 * @param {number} nowMs
 */
function series(metric, seen, nowMs) {
  const { answer } = seen;
  const list = windows(answer).filter((window) => window.metric === metric);
  const of = answer.partitions.find((partition) => partition.windows.includes(/** @type {Window} */ (list[0])))?.as_of;
  const drawn = ofShortest([...seen.closed.filter((window) => window.metric === metric), ...list]);
  const closed = drawn.filter((window) => window.final).length;
  const cut = `This chart is cut: the search has found ${closed} of the last ${CLOSED} closed windows. hotspare outputs reads all.`;
  const isMeter = drawn.some((window) => window.increase !== undefined);
  const heads = isMeter ? HEADS.with(2, "Increase") : HEADS;
  const rows = list.map((window) => {
    const left = window.window_end_ms - Math.max(nowMs, window.last_ms);
    return row(`${window.window}${window.window_start_ms}`, heads, [
      [
        `${window.window ? `${shown(window.window)}: ` : ""}${clock(window.window_start_ms)} to ${clock(window.window_end_ms)}`,
        h("small", null, left > 0 ? `so far; ${span(left)} to go` : "has ended; waits for late readings"),
      ],
      whole(window.count),
      isMeter ? [value(window.increase ?? null), h("small", null, "provisional")] : value(window.mean),
      ...[window.min, window.max].map(value),
      [value(window.last), h("small", null, clock(window.last_ms))],
    ]);
  });
  return h(
    "figure",
    { key: metric },
    h(
      "figcaption",
      null,
      h("b", null, shown(metric)),
      `: ${isMeter ? "consumption in " : ""}${counted(drawn.length, "window")}`,
      drawn[0]?.window && ` (${shown(drawn[0].window)})`,
      of &&
        h(
          "small",
          null,
          ` partition ${list[0]?.topic ? `${shown(list[0].topic)}-` : ""}${list[0]?.partition}, from the ${shown(of.role)} on ${shown(of.slot)}, ${span(of.age_ms + seen.ageMs)} old`,
        ),
    ),
    seen.isCut && closed < CLOSED && warning(cut),
    isMeter ? consumptionChart(metric, drawn) : chart(metric, drawn, [...(answer.points.get(metric) ?? [])]),
    rows.length > 0 ? table(`Open windows of ${shown(metric)}`, heads, rows) : h("p", null, "There is no open window."),
  );
}

/**
 * The windows of the shortest definition, because longer ones would hide them.
 * @param {Window[]} all
 */
function ofShortest(all) {
  const length = (/** @type {Window} */ window) => window.window_end_ms - window.window_start_ms;
  const shortest = all.reduce((one, other) => (length(other) < length(one) ? other : one));
  return all.filter((window) => window.window === shortest.window);
}
