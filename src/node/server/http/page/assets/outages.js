// Outages and drills: for how long partitions did not work, and whether that was short enough.

import { allPages, get } from "./api.js";
import { h, row, table } from "./dom.js";
import { SELDOM_MS, panel } from "./panel.js";
import { place, view } from "./place.js";
import { clock, counted, listed, quantile, shown, took, words } from "./text.js";

/**
 * @typedef {import("hotspare-api").Outage} Outage
 * @typedef {{ events: import("hotspare-api").HistoryEntry[], outages: Outage[], since: string | null }} Past newest first
 */

const HEADS = ["Time", "Outage", "Cause", "Partition", "Took"];
const DRILL_HEADS = ["Time", "Scenarios", "By", "Verdict", "Result"];

/** A percentile of fewer samples would be one of the samples by chance. */
const PERCENTILES = /** @type {[string, number, number][]} */ ([
  ["median", 0.5, 1],
  ["p95", 0.95, 20],
  ["p99", 0.99, 100],
]);

const CAUSES = /** @type {Record<string, string>} */ ({
  process_dead: "the process died",
  frozen: "the process was frozen",
  cut_off_from_peers: "cut off from the other nodes",
  unreachable: "the node was unreachable",
  cut_off_from_kafka: "cut off from Kafka",
  stalled: "commits stood still",
  stuck: "the active was stuck",
  promotion_failed: "the promotion before failed",
  epoch_jump: "Kafka refused the writer",
  operator: "an operator asked",
  drain: "the node is drained",
  shutdown: "the node shut down",
  rebalance: "to spread the load",
  initial: "there was none before",
  kafka_unreachable: "Kafka was unreachable",
  no_progress: "nothing was committed",
  planned_stop: "a planned stop of the nodes",
  nodes_down: "the nodes were down",
});

/** Whether the lists are read beyond their first page. */
export const isWhole = ({ showsAll = false }) => view() === "history" && (showsAll || place("history") !== "");

/**
 * The changes of active, and the outages.
 * @param {import("./feed.js").State} state
 * @returns {import("./panel.js").Panel<Past>}
 */
export function pastOf(state) {
  const [read, limit] = isWhole(state) ? [allPages, 500] : [get, 1000];
  const load = async (/** @type {string} */ path, /** @type {AbortSignal} */ signal) => {
    // With `before`, a response has nothing but events.
    const lists = [`before=${Number.MAX_SAFE_INTEGER}`, "kind=outage"].map((list) => read(`${path}&${list}`, signal));
    const [{ events }, { outages, complete_since: since }] = await Promise.all(lists);
    /** @type {Past} */
    const past = { events, outages, since: since?.outages };
    const pending = past.events.filter((change) => change.result === "pending");
    state.begun = new Map(pending.map(({ seq }) => [seq, state.begun.get(seq) ?? performance.now()]));
    state.phases = new Map([...state.phases].filter(([seq]) => state.begun.has(seq) || seq > events[0]?.seq));
    return past;
  };
  const version = [state.updates, state.status?.events_total, state.status?.last_outages];
  return panel(`/v1/history?limit=${limit}`, { load, version, everyMs: SELDOM_MS });
}

/** @param {{ cause: string }} what an outage or a change */
export function cause(what) {
  return CAUSES[what.cause] ?? words(what.cause);
}

/**
 * The objective that a failover has missed, in milliseconds; otherwise null.
 * @param {Outage | undefined} outage
 * @param {import("hotspare-api").SettingsDoc | undefined} settings
 */
export function missedObjective(outage, settings) {
  if (outage?.kind !== "failover" || !settings) return null;
  const waits = outage.reason === "stalled" ? (settings.stalled_after_ms ?? 0) : 0;
  const objective = outage.reason === "process_dead" ? settings.objective_ms : settings.objective_silent_ms + waits;
  return outage.duration_ms > objective ? objective : null;
}

/**
 * What the outages of a kind took, as far as there are enough of them.
 * @param {Outage[]} outages
 * @param {"failover" | "switchover"} kind
 */
export function times(outages, kind) {
  const samples = outages.filter((outage) => outage.kind === kind).map((outage) => outage.duration_ms);
  const figures = PERCENTILES.filter(([, , min]) => samples.length >= min).map(
    ([name, share]) => `${name} ${took(quantile(samples, share))}`,
  );
  return samples.length === 0 ? `no ${kind}` : `${counted(samples.length, kind)}: ${figures.join(", ")}`;
}

/** @param {string} at */
export const timeCell = (at) => h("time", { datetime: at, title: at }, clock(at));

/** @param {Outage[]} outages */
export function outageTable(outages) {
  const rows = outages.map((outage) =>
    row(`${outage.at} ${outage.events[0]}`, HEADS, [
      timeCell(outage.at),
      [words(outage.kind), outage.drill && h("small", null, "drill")],
      `${outage.node ? `${shown(outage.node)}: ` : ""}${cause(outage)}`,
      listed(outage.partitions),
      [
        took(outage.duration_ms),
        outage.caught_up_ms !== null && h("small", null, `caught up: ${took(outage.caught_up_ms)}`),
        typeof outage.protected_ms === "number" && h("small", null, `protected: ${took(outage.protected_ms)}`),
      ],
    ]),
  );
  return table("Outages", HEADS, rows);
}

/** @param {import("hotspare-api").OperationEntry[]} operations newest first */
export function drillTable(operations) {
  const rows = operations.map((drill) => {
    const failure = drill.detail?.startsWith("fail:") ? "fail" : "unknown";
    const verdict = { running: "running", done: "pass", failed: failure }[drill.state];
    return row(drill.id, DRILL_HEADS, [
      timeCell(drill.at),
      drill.kind === "drill" && shown(drill.scenarios.join(", ")),
      shown(drill.by),
      h("b", { class: `verdict ${verdict}` }, verdict),
      shown(drill.detail?.replace(`${verdict}: `, "")),
    ]);
  });
  return table("Drills", DRILL_HEADS, rows);
}
