// "What just happened?": the phases of one change of an active, growing while it goes on, beside what was seen.

import { now } from "./banner.js";
import { h, row, table } from "./dom.js";
import { cause, missedObjective, pastOf } from "./outages.js";
import { framed } from "./panel.js";
import { quiet, sign } from "./sign.js";
import { clock, counted, listed, quantile, shown, span, took, words } from "./text.js";

/**
 * @typedef {import("./feed.js").State} State
 * @typedef {import("hotspare-api").HistoryEntry} Change
 */

/** In order of time. Those of planned changes are `prepare` and `last_commit`. */
const PHASES = ["detect", "held", "elect", "prepare", "last_commit", "decide", "fence", "catch_up", "first_output"];
/** Left out where they took no time. */
const OPTIONAL = ["held", "elect", "prepare", "last_commit"];
/** Of a planned change, there is nothing to detect. */
const OF_FAILURES = ["detect"];
/** What comes by itself after a failover, and is not what somebody wants to know who was woken up by it. */
const QUIET = ["initial", "rebalance"];
/** A shorter outage is probably a failover, whose phases say more. */
const ONGOING_MIN_MS = 2000;
/** So many earlier changes give the median. */
const MEDIAN_OF = 100;

export const KINDS = {
  initial: "First active",
  failover: "Failover",
  switchover: "Switchover",
};

/** @param {State} state */
export function lastChange(state) {
  const past = pastOf(state);
  const ongoing = state.status?.ongoing_outage;
  if (state.chosen === null && ongoing && ongoing.duration_ms >= ONGOING_MIN_MS) return standsStill(state, ongoing);
  return [framed(past, "the history", (data) => pastChange(state, data))];
}

/**
 * @param {State} state
 * @param {import("./outages.js").Past} past
 */
function pastChange(state, { events: changes, outages }) {
  const { chosen } = state;
  const find = (/** @type {number | undefined} */ wanted) => changes.find(({ seq }) => seq === wanted);
  const wanted = chosen === null ? (changes.find((other) => !QUIET.includes(other.cause)) ?? changes[0]) : find(chosen);
  if (!wanted) return [quiet(chosen ? "It is no longer kept." : "Nothing has happened yet.")];
  const outage = outages.find(({ events }) => events.includes(wanted.seq));
  const standstill = outages.find(({ kind }) => kind === "standstill");
  if (chosen === null && standstill && Date.parse(standstill.until) >= Date.parse(wanted.at))
    return stoodStill(state, standstill);
  // An outage lasts as long as its slowest partition.
  const change = (chosen === null && find(outage?.events[0])) || wanted;
  const from = shown(change.from?.slot);
  const duration = chosen === null && outage ? outage.duration_ms : (change.pause_ms ?? change.total_ms);
  const missed = missedObjective(outage && { ...outage, duration_ms: duration ?? 0 }, state.status?.settings);
  const others = (outage?.partitions.length ?? 1) - 1;
  const goesOn = change.result === "pending";
  const moved =
    from && from !== shown(change.to.slot) ? `from ${from} to ${shown(change.to.slot)}` : `on ${shown(change.to.slot)}`;
  const outcome = {
    pending: "goes on",
    success:
      duration === null ? "is done" : `${change.kind === "switchover" ? "paused it for" : "took"} ${took(duration)}`,
    failed: "failed",
    superseded: "was overtaken by a later one",
    withheld: "was withheld",
  }[change.result];
  const bad = change.result === "failed" || change.result === "withheld" || missed !== null;
  return [
    h(
      "p",
      { class: "lead" },
      sign(goesOn || bad ? "degraded" : "ok"),
      h(
        "span",
        null,
        h("b", null, `${KINDS[change.kind]} of partition ${change.partition}`),
        ` ${moved} ${outcome}`,
        missed !== null && `, more than the objective of ${took(missed)}`,
        ".",
      ),
    ),
    quiet(
      `${clock(change.at)}, ${span(now(state) - Date.parse(change.at))} ago. Cause: ${from && change.kind === "failover" ? `${from}: ` : ""}${cause(change)}.`,
      others > 0 && ` ${counted(others, "other partition")} moved too${chosen === null ? ", and no slower" : ""}.`,
      caughtUp(outage),
      change.drill === true && " This was a drill.",
      change.false_positive && !change.drill && " The old process was alive: this failover was not necessary.",
    ),
    h("div", { class: "beside" }, waterfall(state, change, changes), evidence(change)),
  ];
}

/**
 * @param {State} state
 * @param {import("hotspare-api").OngoingOutage} outage
 */
function standsStill(state, { at, partitions }) {
  const what = h(
    "b",
    null,
    `${counted(partitions.length, "partition")} ${partitions.length === 1 ? "is" : "are"} down`,
  );
  const since = `, for ${span(now(state) - Date.parse(at))} so far.`;
  return [
    h("p", { class: "lead" }, sign("outage"), h("span", null, what, since)),
    quiet(`Since ${clock(at)}: partition ${listed(partitions)}.`),
  ];
}

/** @param {import("hotspare-api").Outage | undefined} outage */
function caughtUp(outage) {
  const after = (/** @type {string} */ what, /** @type {number | null | undefined} */ ms) =>
    typeof ms === "number" ? ` ${what} after ${took(ms)}.` : "";
  return (
    after("The input was caught up", outage?.caught_up_ms) +
    after("The cluster was protected again", outage?.protected_ms)
  );
}

/**
 * @param {State} state
 * @param {import("hotspare-api").Outage} outage
 */
function stoodStill(state, outage) {
  const what = h("b", null, `${counted(outage.partitions.length, "partition")} stood still`);
  return [
    h("p", { class: "lead" }, sign("degraded"), h("span", null, what, ` for ${took(outage.duration_ms)}.`)),
    quiet(
      `${clock(outage.at)}, ${span(now(state) - Date.parse(outage.at))} ago. Cause: ${cause(outage)}.`,
      caughtUp(outage),
    ),
  ];
}

/**
 * @param {State} state
 * @param {Change} change
 * @param {Change[]} changes newest first
 */
function waterfall(state, change, changes) {
  /** @type {Record<string, number>} */
  const known = { ...change.phases_ms, ...state.phases.get(change.seq) };
  const like = changes
    .filter((other) => other.kind === change.kind && other.result === "success" && other.seq < change.seq)
    .slice(0, MEDIAN_OF);
  const median = (/** @type {string} */ phase) =>
    quantile(
      like.map((other) => /** @type {Record<string, number>} */ (other.phases_ms)[phase] ?? 0),
      0.5,
    ) ?? 0;
  const optional = change.kind === "failover" ? OPTIONAL : [...OPTIONAL, ...OF_FAILURES];
  const names = PHASES.filter((phase) => !optional.includes(phase) || (known[phase] ?? 0) >= 0.05);
  const begun = state.begun.get(change.seq);
  const open =
    begun === undefined ? undefined : (names.find((phase) => !known[phase] && phase !== "detect") ?? names.at(-1));
  const sum = (/** @type {(phase: string) => number} */ of) => names.reduce((ms, phase) => ms + of(phase), 0);
  const done = sum((phase) => known[phase] ?? 0);
  const running = begun === undefined ? 0 : Math.max(0, performance.now() - begun - done);
  const end = Math.max(done + running, change.total_ms ?? 0, sum(median), 1);
  const heads = ["Phase", "When", "Took", "Usual"];
  let at = 0;
  const rows = names.map((phase) => {
    const ms = phase === open ? running : (known[phase] ?? 0);
    const style = {
      "--from": at / end,
      "--took": ms / end,
      // The pale bar starts where this phase did, so it may not fit into the rest of the track.
      "--usual": Math.min(median(phase), end - at) / end,
    };
    at += ms;
    const bar = h(
      "span",
      { class: phase === open ? "bar open" : "bar", style, "aria-hidden": "true" },
      h("i", null),
      h("b", null),
    );
    return row(phase, heads, [
      words(phase),
      bar,
      phase === open ? "…" : took(known[phase] ?? 0),
      like.length > 0 ? took(median(phase)) : "–",
    ]);
  });
  return h(
    "div",
    { class: "waterfall" },
    table("Phases of this change", heads, rows),
    h(
      "p",
      { class: "legend" },
      like.length > 0
        ? `Pale: the median of ${counted(like.length, `earlier ${change.kind}`)}.`
        : `There is no earlier ${change.kind} to compare with.`,
    ),
  );
}

/** @param {Change} change */
function evidence(change) {
  const seen = change.evidence.map((one) =>
    h(
      "li",
      null,
      h("span", { class: "at" }, took(one.at_ms)),
      h("span", null, h("b", null, shown(one.seen_by)), ` ${words(one.what)}`),
    ),
  );
  const passed = change.passed_over.map((one) => `${shown(one.slot)} (${words(one.reason)})`);
  const facts = [
    change.by !== null && `Asked by ${shown(change.by)}.`,
    change.withheld !== null && `Withheld: ${words(change.withheld)}.`,
    change.error !== null && `Error: ${shown(change.error)}.`,
    passed.length > 0 && `Not chosen: ${passed.join(", ")}.`,
    change.result === "success" &&
      `${counted(change.records_caught_up, "record")} caught up, ${counted(change.readings_replayed, "reading")} read again.`,
  ];
  return h(
    "div",
    { class: "evidence" },
    h("h3", null, "What was seen"),
    seen.length > 0
      ? h("ul", null, seen)
      : quiet(change.kind === "failover" ? "Nothing was noted." : "Nothing: this was planned."),
    facts.filter((fact) => fact !== false).map((fact) => h("p", null, fact)),
  );
}
