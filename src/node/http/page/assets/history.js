// The changes that the cluster remembers.

import { KINDS, cause } from "./change.js";
import { h, row, table } from "./dom.js";
import { clock, counted, listed, quantile, shown, took, whole, words } from "./text.js";

/**
 * @typedef {import("./feed.js").State} State
 * @typedef {import("hotspare-api").HistoryEntry} Change
 */

const HEADS = ["Time", "What", "Partition", "From", "To", "Cause", "Result", "Took", ""];
const INCIDENT_HEADS = ["Time", "Incident", "Partition", "Node", "Description"];
const STANDSTILL_HEADS = ["Time", "Standstill", "Partition", "Took"];
const ROWS = 12;
const all = { shown: false };

/** A percentile of fewer samples would be one of the samples by chance. */
const PERCENTILES = /** @type {[string, number, number][]} */ ([
  ["median", 0.5, 1],
  ["p95", 0.95, 20],
  ["p99", 0.99, 100],
]);

/**
 * @param {State} state
 * @param {string} filter
 */
export function found(state, filter) {
  const text = (/** @type {Change} */ change) =>
    `${change.kind} ${change.cause} ${cause(change)} ${change.result} ${change.from?.slot ?? ""} ${change.to.slot} ${change.by ?? ""} ${change.false_positive ? "false" : ""} ${change.drill ? "drill" : ""}`.toLowerCase();
  return [...state.changes.values()]
    .filter((change) => matches(filter, [change.partition], text(change)))
    .sort((a, b) => b.seq - a.seq);
}

/**
 * The incidents that match the filter.
 * @param {State} state
 * @param {string} filter
 */
function matchingIncidents(state, filter) {
  return state.incidents.filter(({ partition, kind, node, detail }) =>
    matches(filter, [partition], `incident ${kind} ${node} ${detail}`),
  );
}

/**
 * @param {State} state
 * @param {string} filter
 */
function matchingStandstills(state, filter) {
  return state.standstills.filter(({ partitions, cause }) => matches(filter, partitions, `standstill ${cause}`));
}

/**
 * Whether each term of the filter is one of the partitions or occurs in the text.
 * @param {string} filter
 * @param {number[]} partitions
 * @param {string} text
 */
function matches(filter, partitions, text) {
  const terms = filter.toLowerCase().split(/\s+/).filter(Boolean);
  return terms.every((term) =>
    /^\d+$/.test(term) ? partitions.includes(Number(term)) : text.toLowerCase().includes(term),
  );
}

/** @param {import("hotspare-api").Standstill} standstill */
function standstillRow({ at, until, cause, partitions }) {
  const time = h("time", { datetime: at, title: at }, clock(at));
  return row(at, STANDSTILL_HEADS, [time, words(cause), listed(partitions), took(Date.parse(until) - Date.parse(at))]);
}

/**
 * @param {import("hotspare-api").Incident} incident
 * @param {number} index
 */
function incidentRow({ at, kind, partition, node, detail }, index) {
  const time = h("time", { datetime: at, title: at }, clock(at));
  const description = h("span", { class: "prose" }, shown(detail));
  return row(index, INCIDENT_HEADS, [time, words(kind), whole(partition), shown(node), description]);
}

/**
 * What the changes of a kind took, as far as there are enough of them.
 * @param {Change[]} changes
 * @param {"failover" | "switchover"} kind
 */
export function times(changes, kind) {
  const good = changes.filter((change) => change.kind === kind && change.result === "success");
  const samples = good
    .map((change) => (kind === "switchover" ? change.pause_ms : change.total_ms))
    .filter((ms) => ms !== null);
  const figures = PERCENTILES.filter(([, , least]) => samples.length >= least).map(
    ([name, share]) => `${name} ${took(quantile(samples, share))}`,
  );
  const what =
    kind === "switchover" ? `${counted(samples.length, "switchover")}, pause` : counted(samples.length, "failover");
  return samples.length === 0 ? `no ${kind}` : `${what}: ${figures.join(", ")}`;
}

/**
 * @param {State} state
 * @param {string} filter
 * @param {(seq: number) => void} choose
 * @param {() => void} changed
 */
export function history(state, filter, choose, changed) {
  const changes = found(state, filter);
  const rows = changes
    .slice(0, all.shown ? changes.length : ROWS)
    .map((change) =>
      row(change.seq, HEADS, [
        h("time", { datetime: change.at, title: change.at }, clock(change.at)),
        KINDS[change.kind],
        whole(change.partition),
        shown(change.from?.slot) || "–",
        shown(change.to.slot),
        [cause(change), change.drill === true && h("small", null, "drill")],
        [words(change.result), change.false_positive && h("small", null, "not necessary")],
        change.total_ms === null ? "–" : took(change.total_ms),
        h(
          "button",
          { onclick: () => choose(change.seq) },
          "Phases",
          h("span", { class: "unseen" }, ` of change ${change.seq}`),
        ),
      ]),
    );
  const incidents = matchingIncidents(state, filter);
  const incidentRows = incidents.slice(0, all.shown ? incidents.length : ROWS).map(incidentRow);
  const standstills = matchingStandstills(state, filter);
  const standstillRows = standstills.slice(0, all.shown ? standstills.length : ROWS).map(standstillRow);
  const hidden =
    changes.length - rows.length + incidents.length - incidentRows.length + standstills.length - standstillRows.length;
  const wrong = changes.filter((change) => change.false_positive).length;
  const whole_history = filter
    ? ""
    : ` (${whole(state.status?.false_positives_total ?? null)} since the cluster began)`;
  return [
    h(
      "p",
      { class: "quiet" },
      `${times(changes, "failover")}; ${times(changes, "switchover")}; ${counted(wrong, "false positive")}${whole_history}.`,
    ),
    changes.length === 0 ? h("p", null, "No change matches.") : table("History", HEADS, rows),
    ...(standstills.length > 0 ? [table("Standstills", STANDSTILL_HEADS, standstillRows)] : []),
    ...(incidents.length > 0 ? [table("Incidents", INCIDENT_HEADS, incidentRows)] : []),
    ...(hidden > 0
      ? [h("button", { onclick: () => ((all.shown = true), changed()) }, `Show ${whole(hidden)} more`)]
      : []),
  ];
}

/**
 * Saves what is found as a file.
 * @param {State} state
 * @param {string} filter
 */
export function save(state, filter) {
  const text = JSON.stringify(
    {
      events: found(state, filter),
      incidents: matchingIncidents(state, filter),
      standstills: matchingStandstills(state, filter),
    },
    null,
    2,
  );
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([text], { type: "application/json" }));
  link.download = "hotspare-history.json";
  link.click();
  URL.revokeObjectURL(link.href);
}
