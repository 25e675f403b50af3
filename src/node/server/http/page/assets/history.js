// The changes that the cluster remembers.

import { allPages, get, reasonOf } from "./api.js";
import { KINDS } from "./change.js";
import { h, row, table } from "./dom.js";
import { cause, drillTable, isWhole, outageTable, pastOf, timeCell, times } from "./outages.js";
import { SELDOM_MS, framed, panel } from "./panel.js";
import { quiet } from "./sign.js";
import { clock, counted, shown, took, whole, words } from "./text.js";

/**
 * @typedef {import("./feed.js").State} State
 * @typedef {import("hotspare-api").HistoryEntry} Change
 * @typedef {import("hotspare-api").HistoryDoc} History
 * @typedef {import("./dom.js").Drawn} Drawn
 * @typedef {(Drawn | false)[]} Content
 */

const HEADS = ["Time", "What", "Partition", "From", "To", "Cause", "Result", "Took", ""];
const INCIDENT_HEADS = ["Time", "Incident", "Partition", "Node", "Description"];
const OPERATION_HEADS = ["Time", "What", "By", "Why", "Result"];
const ROWS = 12;

/** A drill freezes a process on purpose. */
const wasNeedless = (/** @type {Change} */ change) => change.false_positive && !change.drill;

/**
 * Filters each list.
 * @param {Partial<History>} lists
 * @param {string} filter
 */
function matching({ events = [], incidents = [], outages = [], operations = [], device_changes = [] }, filter) {
  // Each term must be one of the partitions, or occur in a text.
  const terms = filter.toLowerCase().split(/\s+/).filter(Boolean);
  const has = (/** @type {unknown[]} */ partitions, /** @type {unknown[]} */ ...texts) => {
    const text = texts.filter(Boolean).join(" ").toLowerCase();
    return terms.every((term) => (/^\d+$/.test(term) ? partitions.includes(Number(term)) : text.includes(term)));
  };
  /** @param {Change | History["outages"][0]} it */
  const about = (it) => [it.kind, it.cause, cause(it), it.drill && "drill"];
  return {
    events: events.filter((it) =>
      has([it.partition], ...about(it), it.result, it.from?.slot, it.to.slot, it.by, wasNeedless(it) && "false"),
    ),
    incidents: incidents.filter((it) => has([it.partition], "incident", it.kind, it.node, it.detail)),
    outages: outages.filter((it) => has(it.partitions, "outage", ...about(it), it.node)),
    operations: operations.filter((it) => {
      const own = [it, ...it.steps].flatMap((part) => ("partition" in part ? (part.partition ?? []) : []));
      // One without partitions is about all of them.
      return has(own.length > 0 ? own : terms.map(Number), it.id, it.summary, it.by, it.reason, it.outcome, it.changes);
    }),
    device_changes: device_changes.filter((it) => has([], tableChange(it), it.by, it.reason, it.examples)),
  };
}

/** @param {import("hotspare-api").TableChange} change */
const tableChange = ({ version, added, changed, removed }) =>
  `change the device table to version ${version}: ${whole(added)} added, ${whole(changed)} changed, ${whole(removed)} removed`;

/**
 * @param {import("hotspare-api").Incident} incident
 * @param {number} index
 */
function incidentRow({ at, kind, partition, node, detail }, index) {
  return row(index, INCIDENT_HEADS, [timeCell(at), words(kind), whole(partition), shown(node), shown(detail)]);
}

/** @param {ReturnType<typeof matching>} found */
function operationRows(found) {
  const operations = found.operations.map((it) => ({ ...it, details: it.changes ?? [] }));
  const ofTable = found.device_changes.map((it) => {
    return { ...it, id: it.version, summary: tableChange(it), details: it.examples, outcome: "done" };
  });
  const all = [...operations, ...ofTable].sort((a, b) => Date.parse(b.at) - Date.parse(a.at));
  return all.map(({ id, at, summary, details, by, reason, outcome }) =>
    row(id, OPERATION_HEADS, [
      timeCell(at),
      [shown(summary), ...details.map((line) => h("small", null, shown(line)))],
      shown(by),
      shown(reason) || "–",
      shown(outcome),
    ]),
  );
}

/**
 * @param {State} state
 * @param {"operation" | "incident" | "drill"} kind
 * @returns {import("./panel.js").Panel<History>}
 */
export function listOf(state, kind) {
  const { status } = state;
  const version = [status?.applied_index, status?.recent_incidents, status?.devices?.version];
  const [load, limit] = isWhole(state) ? [allPages, 100] : [get, ROWS + 1];
  return panel(`/v1/history?kind=${kind}&limit=${limit}`, { load, version, everyMs: SELDOM_MS });
}

/**
 * @param {State} state
 * @param {string} filter
 * @param {(seq: number) => void} choose
 * @param {() => void} changed
 */
export function history(state, filter, choose, changed) {
  /** @type {<T>(entries: T[], since: string | null | undefined, draw: (entries: T[]) => Drawn) => Content} */
  const list = (entries, since, draw) => {
    const isCut = entries.length > ROWS && !state.showsAll;
    const showAll = () => ((state.showsAll = true), changed());
    return [
      entries.length > 0
        ? draw(isCut ? entries.slice(0, ROWS) : entries)
        : h("p", null, filter ? "None matches." : "None."),
      isCut && h("button", { onclick: showAll }, "Show all"),
      !!since && quiet(`Entries from before ${clock(since)} may have been dropped.`),
    ];
  };
  /** @type {(title: string, kind: Parameters<typeof listOf>[1], content: (page: History) => Content) => Drawn[]} */
  const section = (title, kind, content) => [
    h("h3", null, title),
    framed(listOf(state, kind), `the ${title.toLowerCase()}`, content),
  ];
  const past = framed(pastOf(state), "the history", ({ since, ...lists }) => {
    const { events: changes, outages } = matching(lists, filter);
    const wrong = changes.filter(wasNeedless).length;
    const total = filter ? "" : ` (${whole(state.status?.false_positives_total)} since the cluster began)`;
    const summary = `${times(outages, "failover")}; ${times(outages, "switchover")}; ${counted(wrong, "false positive")}${total}.`;
    return [
      h("h3", null, "Outages"),
      quiet(summary),
      h("div", null, list(outages, since, outageTable)),
      h("h3", null, "Changes of active"),
      h(
        "div",
        null,
        list(changes, since, (entries) => changeTable(entries, choose)),
      ),
    ];
  });
  return [
    quiet(state.status?.has_quorum === false && "This may be out of date: nothing is recorded without a quorum."),
    past,
    ...section("Operations", "operation", (page) => {
      const since = [page.complete_since.operations, page.complete_since.devices].filter(Boolean).sort().at(-1);
      return list(operationRows(matching(page, filter)), since, (rows) => table("Operations", OPERATION_HEADS, rows));
    }),
    ...section("Incidents", "incident", ({ incidents, complete_since: since }) =>
      list(matching({ incidents }, filter).incidents, since.incidents, (entries) =>
        table("Incidents", INCIDENT_HEADS, entries.map(incidentRow)),
      ),
    ),
    ...section("Drills", "drill", ({ operations, complete_since: since }) =>
      operations.length > 0
        ? list(matching({ operations }, filter).operations, since.drills, drillTable)
        : [h("p", null, "No drill has run. ", h("code", null, "hotspare drill run kill"), " runs one.")],
    ),
  ];
}

/**
 * @param {Change[]} changes
 * @param {(seq: number) => void} choose
 */
function changeTable(changes, choose) {
  const rows = changes.map((change) =>
    row(change.seq, HEADS, [
      timeCell(change.at),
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
  return table("Changes of active", HEADS, rows);
}

/**
 * Saves all that matches as a file, as the node has it now. Returns why that has failed, if it has.
 * @param {string} cluster
 * @param {string} filter
 */
export async function save(cluster, filter) {
  const all = await allPages("/v1/history?limit=200").catch(reasonOf);
  if (typeof all === "string") return `Nothing was saved: ${shown(all)}.`;
  const file = { cluster, filter, complete_since: all.complete_since, ...matching(all, filter) };
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([JSON.stringify(file, null, 2)], { type: "application/json" }));
  link.download = "hotspare-history.json";
  link.click();
  URL.revokeObjectURL(link.href);
  return "";
}
