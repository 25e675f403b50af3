// The changes that the cluster remembers.

import { KINDS } from "./change.js";
import { h, row, table } from "./dom.js";
import { cause, outageTable, times } from "./outages.js";
import { clock, counted, shown, took, whole, words } from "./text.js";

/**
 * @typedef {import("./feed.js").State} State
 * @typedef {import("hotspare-api").HistoryEntry} Change
 */

const HEADS = ["Time", "What", "Partition", "From", "To", "Cause", "Result", "Took", ""];
const INCIDENT_HEADS = ["Time", "Incident", "Partition", "Node", "Description"];
const ROWS = 12;
const all = { shown: false };

/** A drill freezes a process on purpose. */
const wasNeedless = (/** @type {Change} */ change) => change.false_positive && !change.drill;

/**
 * @param {State} state
 * @param {string} filter
 */
export function found(state, filter) {
  const text = (/** @type {Change} */ change) =>
    `${change.kind} ${change.cause} ${cause(change)} ${change.result} ${change.from?.slot ?? ""} ${change.to.slot} ${change.by ?? ""} ${wasNeedless(change) ? "false" : ""} ${change.drill ? "drill" : ""}`.toLowerCase();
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
function matchingOutages(state, filter) {
  return (state.outages ?? []).filter((it) =>
    matches(
      filter,
      it.partitions,
      `outage ${it.kind} ${it.cause} ${cause(it)} ${it.node ?? ""} ${it.drill ? "drill" : ""}`,
    ),
  );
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
 * @param {State} state
 * @param {string} filter
 * @param {(seq: number) => void} choose
 * @param {() => void} changed
 */
export function history(state, filter, choose, changed) {
  if (!state.hasHistory) return [h("p", { class: "quiet" }, "Loading the history…")];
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
        [words(change.result), wasNeedless(change) && h("small", null, "not necessary")],
        change.total_ms === null ? "–" : took(change.pause_ms ?? change.total_ms),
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
  const outages = matchingOutages(state, filter);
  const outagesShown = outages.slice(0, all.shown ? outages.length : ROWS);
  const hidden =
    changes.length - rows.length + incidents.length - incidentRows.length + outages.length - outagesShown.length;
  const wrong = changes.filter(wasNeedless).length;
  const whole_history = filter
    ? ""
    : ` (${whole(state.status?.false_positives_total ?? null)} since the cluster began)`;
  return [
    h(
      "p",
      { class: "quiet" },
      state.status?.has_quorum === false && "This may be out of date: nothing is recorded without a quorum. ",
      `${times(outages, "failover")}; ${times(outages, "switchover")}; ${counted(wrong, "false positive")}${whole_history}.`,
    ),
    ...(outages.length > 0 ? [outageTable(outagesShown)] : []),
    changes.length === 0 ? h("p", null, "No change matches.") : table("History", HEADS, rows),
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
      outages: matchingOutages(state, filter),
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
