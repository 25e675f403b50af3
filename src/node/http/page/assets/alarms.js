// The open alarms of the cluster.

import { FRESH_MS, Problem, query } from "./api.js";
import { sign } from "./banner.js";
import { h, row, table } from "./dom.js";
import { pageAt } from "./feed.js";
import { clock, listed, shown, span, whole } from "./text.js";

const HEADS = ["Alarm", "Device", "Metric", "Raised", "Value"];
const SHOWN_MAX = 50;
/** The route does not sort by time, so the newest are chosen among these. */
const FETCHED_MAX = 1000;

/** @type {{ answer: import("hotspare-api").AlarmsDoc | null, problem: string }} */
const seen = { answer: null, problem: "" };

export async function fetchAlarms() {
  try {
    Object.assign(seen, { answer: await query(`/v1/alarms?limit=${FETCHED_MAX}`), problem: "" });
  } catch (error) {
    // The banner reports a node that does not respond.
    if (error instanceof Problem) Object.assign(seen, { answer: null, problem: error.message });
  }
}

/**
 * Whether the cluster has alarm rules, or no working partition can tell.
 * @param {import("hotspare-api").StatusDoc} status
 */
export function mayHaveAlarms({ open_alarms: open, outdated_partitions: outdated, partitions }) {
  return open !== null || outdated.length === partitions.length;
}

/** @param {...(string | import("./dom.js").Drawn)} text */
const warning = (...text) => h("p", { class: "problem" }, sign("degraded"), h("span", null, ...text));

/**
 * @param {import("hotspare-api").StatusDoc} status
 * @returns {import("./dom.js").Drawn[]}
 */
export function alarms(status) {
  const { answer, problem } = seen;
  const outdated = status.outdated_partitions;
  const warnings =
    outdated.length > 0
      ? [warning(`This may be out of date: partition ${listed(outdated)} is not known to process its input.`)]
      : [];
  for (const { code, text } of status.findings) {
    if (code === "input_silent") warnings.push(warning(`Silent input: ${shown(text)}.`));
  }
  if (!status.open_alarms) {
    const isKnown = status.open_alarms === 0 && outdated.length === 0;
    const text = isKnown ? "No alarm is open." : "It is not known whether an alarm is open.";
    return [...warnings, h("p", { class: "quiet" }, text)];
  }
  const total = h("p", null, `${whole(status.open_alarms)} open. `, h("code", null, "hotspare alarms"), " lists all.");
  if (!answer) return [...warnings, total, h("p", { class: "quiet" }, shown(problem) || "Loading…")];
  const newest = answer.alarms.toSorted((a, b) => b.raised_ms - a.raised_ms).slice(0, SHOWN_MAX);
  const rows = newest.map((alarm) =>
    row(alarm.id, HEADS, [
      [shown(alarm.alarm), h("small", null, shown(alarm.summary ?? ""))],
      shown(alarm.device),
      shown(alarm.metric ?? "all"),
      clock(new Date(alarm.raised_ms).toISOString()),
      alarm.reason === "silence" ? `last heard ${clock(alarm.since_ms)}` : String(alarm.value ?? ""),
    ]),
  );
  const links = answer.elsewhere.flatMap((address) => {
    const [href, node] = [pageAt(address), status.nodes.find((node) => node.http_address === address)];
    return href ? [" ", h("a", { href }, shown(node?.slot ?? address))] : [];
  });
  if (!answer.complete) {
    const where = links.length > 0 ? " See also" : "";
    warnings.push(warning(`This list is incomplete: it lacks partition ${listed(answer.missing)}.${where}`, ...links));
  }
  const ageMs = answer.age_ms ?? 0;
  if (ageMs > FRESH_MS) warnings.push(warning(`This is the last known state, up to ${span(ageMs)} old.`));
  return [...warnings, total, ...(rows.length > 0 ? [table("Open alarms", HEADS, rows)] : [])];
}

/** @param {import("hotspare-api").DeliveryReport} report */
export function delivery({ receiver, lag_ms: lagMs, failure, dropped }) {
  const name = `Delivery to ${shown(receiver)}`;
  const lag = lagMs > 0 ? `The oldest event has waited for ${span(lagMs)}.` : "";
  if (failure) return warning(`${name} is failing ${shown(failure)}. ${lag}`);
  if (dropped) return warning(`${name} has missed ${shown(dropped)}. ${lag}`);
  return h("p", { class: "quiet" }, `${name}: ${lag || "No event waits."}`);
}
