// The open alarms of the cluster.

import { FRESH_MS, Problem, query } from "./api.js";
import { inputDelay, sign } from "./banner.js";
import { h, row, table } from "./dom.js";
import { place, placeWith, view } from "./place.js";
import { cellsOf, clock, listed, shown, span, valuesOf, whole } from "./text.js";

/**
 * @typedef {import("hotspare-api").StatusDoc} Status
 * @typedef {import("hotspare-api").AlarmsDoc} Alarms
 * @typedef {import("./dom.js").Drawn} Drawn
 */

const HEADS = ["Device", "Value", "Raised", "Labels"];
/** How many alarms are listed of each rule, and of a chosen one. */
const NEWEST = 25;
const NEWEST_OF_ONE = 200;

/** @type {{ path: string, answer: Alarms | null, problem: string }} */
const seen = { path: "", answer: null, problem: "" };

/** The filters, as `NAME=VALUE`. */
const labels = () => place("labels").split("\n").filter(Boolean);

/** @param {string} label */
export const placeWithLabel = (label) => placeWith({ labels: [...new Set([...labels(), label])].join("\n") });

/** The overview needs only the counts. */
function path() {
  if (view() !== "alarms") return "/v1/alarms?newest=0";
  const rule = place("alarm");
  const parameters = new URLSearchParams(labels().map((label) => ["label", label]));
  if (rule) parameters.set("alarm", rule);
  parameters.set("newest", String(rule ? NEWEST_OF_ONE : NEWEST));
  return `/v1/alarms?${parameters}`;
}

export async function fetchAlarms() {
  const asked = path();
  try {
    const answer = await query(asked);
    if (asked === path()) Object.assign(seen, { path: asked, answer, problem: "" });
  } catch (error) {
    // The banner reports a node that does not respond.
    if (error instanceof Problem) Object.assign(seen, { answer: null, problem: error.message });
  }
}

/** @param {string} text */
const warning = (text) => h("p", { class: "problem" }, sign("degraded"), h("span", null, text));
/** @param {string} text */
const quiet = (text) => h("p", { class: "quiet" }, text);

/**
 * Says first why the alarms may not show the present.
 * @param {Status} status
 * @param {(counts: [string, number][], answer: Alarms) => Drawn[]} content gets the rules with the fewest alarms first
 */
function withDoubts(status, content) {
  const answer = seen.path === path() ? seen.answer : null;
  const outdated = status.outdated_partitions;
  if (status.open_alarms === null && outdated.length < status.partitions.length)
    return [quiet("The cluster has no alarm rule.")];
  const doubts = [];
  if (outdated.length > 0)
    doubts.push(`This may be out of date: partition ${listed(outdated)} is not known to process its input.`);
  if (inputDelay(status)) doubts.push(`The alarms are ${inputDelay(status)} behind the input.`);
  for (const { code, text } of status.findings) {
    if (code === "input_silent") doubts.push(`Silent input: ${shown(text)}.`);
  }
  if (!status.open_alarms) {
    const isKnown = status.open_alarms === 0 && outdated.length === 0;
    return [...doubts.map(warning), quiet(isKnown ? "No alarm is open." : "It is not known whether an alarm is open.")];
  }
  const total = `${whole(status.open_alarms)} open`;
  if (!answer) return [...doubts.map(warning), quiet(`${total}. ${shown(seen.problem) || "Loading…"}`)];
  if (!answer.complete)
    doubts.push(
      `This is incomplete: it lacks partition ${listed(answer.missing)}. The cluster has ${total}; try hotspare alarms.`,
    );
  const ageMs = answer.age_ms ?? 0;
  if (ageMs > FRESH_MS) doubts.push(`This is the last known state, up to ${span(ageMs)} old.`);
  const counts = Object.entries(answer.counts ?? {}).filter(([, count]) => count > 0);
  counts.sort(([, one], [, other]) => one - other);
  return [...doubts.map(warning), ...content(counts, answer)];
}

/** @param {Status} status */
export function alarmCounts(status) {
  const link = (/** @type {[string, number]} */ [alarm, count]) =>
    h(
      "a",
      { key: alarm, href: placeWith({ view: "alarms", alarm, labels: "" }) },
      h("b", null, whole(count)),
      " ",
      shown(alarm),
    );
  return withDoubts(status, (counts) => [h("p", { class: "chips" }, counts.map(link))]);
}

/** @param {Status} status */
export function alarms(status) {
  const remove = (/** @type {string} */ text, /** @type {string} */ href) =>
    h("a", { href }, h("span", { class: "unseen" }, "Remove the filter "), `${shown(text)} ×`);
  const filters = labels().map((label, index, all) =>
    remove(label, placeWith({ labels: all.toSpliced(index, 1).join("\n") })),
  );
  if (place("alarm")) filters.unshift(remove(place("alarm"), placeWith({ alarm: "" })));
  const rules = withDoubts(status, (counts, answer) =>
    counts.length > 0
      ? counts.map(([rule, count]) => alarmsOfRule(rule, count, answer))
      : [quiet("No open alarm matches.")],
  );
  return [h("p", { class: "chips" }, filters), ...rules];
}

/**
 * @param {string} rule
 * @param {number} count
 * @param {Alarms} answer
 */
function alarmsOfRule(rule, count, answer) {
  const newest = answer.alarms.filter((alarm) => alarm.alarm === rule);
  const more = place("alarm")
    ? [h("code", null, "hotspare alarms"), " lists all."]
    : [h("a", { href: placeWith({ alarm: rule }) }, "Show more")];
  return h(
    "section",
    { key: rule },
    h("h3", null, `${shown(rule)}: ${whole(count)} open`),
    h(
      "p",
      { class: "quiet" },
      shown(newest[0]?.summary),
      count > newest.length && [` These are the newest ${newest.length}. `, ...more],
    ),
    table(`Open alarms of ${shown(rule)}`, HEADS, newest.map(alarmRow)),
  );
}

/** @param {import("hotspare-api").AlarmDoc} alarm */
function alarmRow(alarm) {
  const own = Object.entries(alarm.labels).flatMap(([name, text]) => (text === null ? [] : [`${name}=${text}`]));
  const links = own.map((label) => h("a", { href: placeWithLabel(label) }, shown(label)));
  const state = alarm.reason === "silence" ? `last heard ${clock(alarm.since_ms)}` : valuesOf(alarm);
  return row(alarm.id, HEADS, [
    h("a", { href: placeWith({ view: "devices", device: alarm.device, metric: "" }) }, shown(alarm.device)),
    `${shown(alarm.metric)} ${state}${cellsOf(alarm)}`,
    clock(alarm.raised_ms),
    h("span", { class: "chips" }, links),
  ]);
}

/** @param {import("hotspare-api").DeliveryReport} report */
export function delivery({ receiver, lag_ms: lagMs, failure, dropped }) {
  const name = `Delivery to ${shown(receiver)}`;
  const lag = lagMs > 0 ? `The oldest event has waited for ${span(lagMs)}.` : "";
  if (failure) return warning(`${name} is failing ${shown(failure)}. ${lag}`);
  if (dropped) return warning(`${name} has missed ${shown(dropped)}. ${lag}`);
  return h("p", { class: "quiet" }, `${name}: ${lag || "No event waits."}`);
}
