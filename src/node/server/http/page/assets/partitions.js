// "Who is in charge?"

import { act } from "./actions.js";
import { now } from "./banner.js";
import { h, row, table } from "./dom.js";
import { sign } from "./sign.js";
import { counted, sentence, shown, span, took, whole, words } from "./text.js";

/**
 * @typedef {import("./feed.js").State} State
 * @typedef {import("hotspare-api").PartitionDoc} Partition
 * @typedef {import("hotspare-api").StandbyDoc} Standby
 */

const HEADS = ["Partition", "Active", "Standbys", "Input waiting", "Last commit", "Epoch", ""];
/** Rows before somebody asks for all. */
const ROWS = 50;
const all = { shown: false };

/** What it reads, in a cluster with several input topics. */
const input = (/** @type {Partition} */ { input, retired }) =>
  input ? `${shown(input.topic)}-${input.partition}${retired ? ", retired" : ""}` : "";

/** Whether something is wrong with it. */
const isBad = (/** @type {Partition} */ partition, /** @type {number} */ standbys) =>
  partition.state !== "active" ||
  Boolean(partition.problem) ||
  partition.promotable < standbys ||
  Boolean(partition.pause);

/**
 * Whether a partition is meant by every word of the filter: its number, its topic, a node, a state or the reason of a standby.
 * @param {Partition} partition
 * @param {string} filter
 * @param {boolean} bad
 */
export function matches(partition, filter, bad) {
  const standbys = partition.standbys.map((standby) => `${standby.slot} ${standby.reason ?? ""}`);
  const text =
    `${partition.state} ${input(partition)} ${partition.active?.slot ?? ""} ${standbys.join(" ")} ${bad ? "problem" : ""}`.toLowerCase();
  const is = (/** @type {string} */ word) =>
    /^\d+$/.test(word) ? partition.partition === Number(word) : text.includes(word);
  return filter.toLowerCase().split(/\s+/).filter(Boolean).every(is);
}

/**
 * @param {State} state
 * @param {string} filter
 * @param {() => void} changed
 */
export function partitions(state, filter, changed) {
  const { status } = state;
  if (!status) return [];
  const { standbys } = status.settings;
  const found = status.partitions.filter((partition) => matches(partition, filter, isBad(partition, standbys)));
  // Where not all are shown, those with a problem are.
  const first =
    found.length > ROWS && !all.shown
      ? [...found.filter((p) => isBad(p, standbys)), ...found.filter((p) => !isBad(p, standbys))].slice(0, ROWS)
      : found;
  const rows = first.map((partition) => {
    const number = partition.partition;
    return row(number, HEADS, [
      [
        h("span", { class: "narrow" }, "Partition "),
        whole(number),
        partition.input && h("small", null, input(partition)),
      ],
      [
        inCharge(partition, now(state)),
        partition.problem && h("small", null, sentence(partition.problem, status)),
        partition.pause && h("small", null, `paused by ${shown(partition.pause.by)}: ${shown(partition.pause.reason)}`),
        partition.pause &&
          h(
            "button",
            { onclick: () => act(status, "resume", number), disabled: !status.has_quorum },
            "Resume failovers…",
            h("span", { class: "unseen" }, ` of partition ${number}`),
          ),
      ],
      h("ul", { class: "standbys" }, partition.standbys.map(standby)),
      whole(partition.input_lag_records),
      partition.commit_age_ms === null
        ? "?"
        : `${span(partition.commit_age_ms + performance.now() - state.statusAt)} ago`,
      whole(partition.epoch),
      h(
        "button",
        { onclick: () => act(status, "switchover", number), disabled: !status.has_quorum },
        "Switch over…",
        h("span", { class: "unseen" }, ` partition ${number}`),
      ),
    ]);
  });
  const more = found.length - first.length;
  return [
    h(
      "p",
      { class: "quiet", role: "status" },
      filter
        ? `${counted(found.length, "partition")} of ${whole(status.partitions.length)} ${found.length === 1 ? "matches" : "match"}`
        : "",
    ),
    table("Partitions", HEADS, rows),
    ...(more > 0 ? [h("button", { onclick: () => ((all.shown = true), changed()) }, `Show ${whole(more)} more`)] : []),
  ];
}

/**
 * @param {Partition} partition
 * @param {number} nowMs
 */
function inCharge(partition, nowMs) {
  const name = shown(partition.active?.slot);
  const since = h("small", null, `for ${span(nowMs - Date.parse(partition.since))}`);
  if (partition.state === "active") return h("span", null, sign(partition.problem ? "outage" : "ok"), name, " ", since);
  const text = {
    promoting: `${name} is taking over`,
    no_active: "no active",
    unknown: `no recent heartbeat from ${name}`,
  }[partition.state];
  return h("span", null, sign(partition.state === "unknown" ? "lost" : "outage"), text);
}

/** @param {Standby} standby */
function standby(standby) {
  const lag = standby.lag_ms === null ? "" : standby.lag_ms >= 10 ? `, ${took(standby.lag_ms)} behind` : "";
  const text = standby.promotable ? "ready" : words(standby.reason ?? "not ready");
  const differs = standby.digest_equal === false && standby.reason !== "divergent" ? ", its state differs" : "";
  return h(
    "li",
    { key: standby.node_id },
    sign(standby.promotable ? "ok" : "degraded"),
    h("span", null, shown(standby.slot), h("small", null, ` ${text}${lag}${differs}`)),
  );
}
