// The open alarms of the cluster.

import { FRESH_MS, query } from "./api.js";
import { inputDelay } from "./banner.js";
import { h, row, table } from "./dom.js";
import { framed, panel } from "./panel.js";
import { place, placeWith } from "./place.js";
import { quiet, warning } from "./sign.js";
import { cellsOf, clock, listed, named, shown, span, valuesOf, whole } from "./text.js";

/**
 * @typedef {import("hotspare-api").StatusDoc} Status
 * @typedef {import("hotspare-api").AlarmsDoc} Alarms
 * @typedef {import("./dom.js").Drawn} Drawn
 */

const HEADS = ["Device", "Value", "Raised", "Labels"];
/** How many alarms are listed of each rule, and of a chosen one. */
const NEWEST = 25;
const NEWEST_OF_ONE = 200;

/** The filters, as `NAME=VALUE`. In the address, each has a line. */
const labels = () =>
  place("labels")
    .split("\n")
    .filter(Boolean)
    .map((label) => label.replace(/%25|%0A/g, decodeURIComponent));

/** @param {string[]} all */
function placeWithLabels(all) {
  const lines = [...new Set(all)].map((label) => label.replace(/[%\n]/g, encodeURIComponent));
  return placeWith({ view: "alarms", labels: lines.join("\n"), after: "" });
}

/** @param {string} label */
export const placeWithLabel = (label) => placeWithLabels([...labels(), label]);

/** @param {string} device */
const placeOf = (device) => placeWith({ view: "devices", device, metric: "", alarm: "", labels: "", after: "" });

/**
 * Fetches alarms, and says first why they may not show the present.
 * @param {Status} status
 * @param {string[][]} parameters
 * @param {(counts: [string, number][], answer: Alarms, isCertain: boolean) => Drawn[]} content gets the rules with the fewest alarms first
 */
function withDoubts(status, parameters, content) {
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
  const found = panel(`/v1/alarms?${new URLSearchParams(parameters)}`, { load: query, version: status.open_alarms });
  const list = framed(found, "the alarms", (/** @type {Alarms} */ answer) => {
    const ageMs = answer.age_ms ?? 0;
    const counts = Object.entries(answer.counts ?? {}).filter(([, count]) => count > 0);
    counts.sort(([, one], [, other]) => one - other);
    const isCertain = found.state === "current" && answer.complete && ageMs <= FRESH_MS && outdated.length === 0;
    return [
      !answer.complete && warning(`This is incomplete: it lacks partition ${listed(answer.missing)}.`),
      ageMs > FRESH_MS && warning(`This is the last known state, up to ${span(ageMs)} old.`),
      ...content(counts, answer, isCertain),
    ];
  });
  const total =
    found.state !== "current" &&
    status.open_alarms &&
    quiet(`The status counts ${whole(status.open_alarms)} open in the cluster.`);
  return [h("div", null, doubts.map(warning), total || null), list];
}

const UNKNOWN = "It is not known whether an alarm is open.";

/** @param {Status} status */
export function alarmCounts(status) {
  const link = (/** @type {[string, number]} */ [alarm, count]) =>
    h(
      "a",
      { key: alarm, href: placeWith({ view: "alarms", alarm, labels: "", after: "" }) },
      h("b", null, whole(count)),
      " ",
      shown(alarm),
    );
  return withDoubts(status, [["newest", "0"]], (counts, _, isCertain) => [
    counts.length > 0 ? h("p", { class: "chips" }, counts.map(link)) : quiet(isCertain ? "No alarm is open." : UNKNOWN),
  ]);
}

/**
 * @param {Status} status
 * @param {string} device
 */
export function deviceAlarms(status, device) {
  const parameters = Object.entries({ device, newest: String(NEWEST_OF_ONE) });
  return withDoubts(status, parameters, (counts, answer, isCertain) =>
    counts.length > 0
      ? counts.map(([rule, count]) => alarmsOfRule(rule, count, answer, NEWEST_OF_ONE, null))
      : [quiet(isCertain ? "No alarm is open under this name." : UNKNOWN)],
  );
}

/** @param {Status} status */
export function alarms(status) {
  const remove = (/** @type {string} */ text, /** @type {string} */ href) =>
    h("a", { href }, h("span", { class: "unseen" }, "Remove the filter "), `${shown(text)} ×`);
  const filters = labels().map((label, index, all) => remove(label, placeWithLabels(all.toSpliced(index, 1))));
  const [chosen, after] = [place("alarm"), place("after")];
  if (chosen) filters.unshift(remove(chosen, placeWith({ alarm: "", after: "" })));
  const limit = chosen ? NEWEST_OF_ONE : NEWEST;
  // One alarm more shows whether there is a further page.
  const page = Object.entries({ alarm: chosen, after: chosen && after, newest: String(limit + 1) });
  const parameters = [...labels().map((label) => ["label", label]), ...page.filter(([, value]) => value)];
  const rules = withDoubts(status, parameters, (counts, answer, isCertain) => {
    if (counts.length > 0) return counts.map(([rule, count]) => alarmsOfRule(rule, count, answer, limit, pages));
    const mistakes = answer.complete ? filterMistakes(answer, chosen) : [];
    if (mistakes.length > 0) return mistakes;
    if (!isCertain) return [quiet(UNKNOWN)];
    return [
      quiet(
        filters.length > 0
          ? `No open alarm matches. The cluster has ${whole(status.open_alarms)} open.`
          : "No alarm is open.",
      ),
    ];
  });
  return [h("p", { class: "chips" }, filters), ...rules];
}

/**
 * The filters that no alarm could ever match.
 * @param {Alarms} answer
 * @param {string} chosen a rule
 */
function filterMistakes({ rules = {} }, chosen) {
  const all = Object.entries(rules);
  const asked = all.filter(([name]) => !chosen || name === chosen);
  if (all.length === 0) return [];
  if (asked.length === 0)
    return [warning(`There is no rule ${named(chosen)}. The rules are: ${Object.keys(rules).join(", ")}.`)];
  const known = [...new Set(asked.flatMap(([, rule]) => rule.labels))];
  const hint = known.length > 0 ? `The labels are: ${shown(known.join(", "))}.` : "These alarms have no labels.";
  return labels().flatMap((label) => {
    const [name = "", ...value] = label.split("=");
    if (known.includes(name)) return [];
    const device = h("p", null, h("a", { href: placeOf(value.join("=")) }, "Show this device and its alarms"));
    return [warning(`There is no label ${named(name)}. ${hint}`), ...(name === "device" ? [device] : [])];
  });
}

/**
 * The links to the other pages of a rule.
 * @param {string} rule
 * @param {import("hotspare-api").AlarmDoc | undefined} last of this page, if another follows
 */
function pages(rule, last) {
  const link = (/** @type {string} */ text, after = "") => h("a", { href: placeWith({ alarm: rule, after }) }, text);
  if (!place("alarm")) return last ? [link("Show more")] : [];
  return [
    ...(place("after") ? [link("Newest")] : []),
    ...(last ? [link("Older", JSON.stringify([last.raised_ms, last.device, last.metric]))] : []),
  ];
}

/**
 * @param {string} rule
 * @param {number} count
 * @param {Alarms} answer
 * @param {number} limit
 * @param {typeof pages | null} links null for the alarms of one device
 */
function alarmsOfRule(rule, count, answer, limit, links) {
  const found = answer.alarms.filter((alarm) => alarm.alarm === rule);
  const listed = found.slice(0, limit);
  const condition = answer.rules?.[rule]?.condition.split("\n").map(shown).join(" ");
  const heads = links ? HEADS : HEADS.slice(1);
  const rows = listed.map((alarm) => row(alarm.id, heads, alarmCells(alarm).slice(-heads.length)));
  return h(
    "section",
    { key: rule },
    h("h3", null, `${shown(rule)}: ${whole(count)} open`),
    quiet(shown(listed[0]?.summary), condition && [" The rule is now: ", h("code", null, condition)]),
    table(`Open alarms of ${shown(rule)}`, heads, rows),
    h(
      "p",
      { class: "chips" },
      count > listed.length && h("span", { class: "quiet" }, `${listed.length} of ${whole(count)}, the newest first`),
      links?.(rule, found.length > limit ? listed.at(-1) : undefined),
    ),
  );
}

/** @param {import("hotspare-api").AlarmDoc} alarm */
function alarmCells(alarm) {
  const own = Object.entries(alarm.labels).flatMap(([name, text]) => (text === null ? [] : [`${name}=${text}`]));
  const links = own.map((label) => h("a", { href: placeWithLabel(label) }, shown(label)));
  const isSilent = alarm.reason === "silence";
  const state = isSilent ? `last heard ${clock(alarm.since_ms)}` : valuesOf(alarm);
  return [
    h("a", { href: placeOf(alarm.device) }, named(alarm.device)),
    [`${shown(alarm.metric)} ${state}${cellsOf(alarm)}`, !isSilent && h("small", null, "when raised")],
    clock(alarm.raised_ms),
    h("span", { class: "chips" }, links),
  ];
}

/** @param {import("hotspare-api").DeliveryReport} report */
export function delivery({ receiver, lag_ms: lagMs, failure, dropped }) {
  const name = `Delivery to ${shown(receiver)}`;
  const lag = lagMs > 0 ? `The oldest event has waited for ${span(lagMs)}.` : "";
  if (failure) return warning(`${name} is failing ${shown(failure)}. ${lag}`);
  if (dropped) return warning(`${name} has missed ${shown(dropped)}. ${lag}`);
  return quiet(`${name}: ${lag || "No event waits."}`);
}
