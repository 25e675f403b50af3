// The answers to "is it all right?" and "would it survive the next failure?".

import { h } from "./dom.js";
import { pageAt, silentFor } from "./feed.js";
import { cause, missedObjective } from "./outages.js";
import { session } from "./session.js";
import { sign } from "./sign.js";
import { counted, sentence, shown, span, took, whole, words } from "./text.js";

/**
 * @typedef {import("./feed.js").State} State
 * @typedef {import("hotspare-api").StatusDoc} Status
 * @typedef {import("./dom.js").Drawn} Drawn
 */

/** Characters of a sentence that is written smaller. */
const LONG = 90;
const WORDS = { ok: "Healthy", degraded: "Degraded", outage: "Outage" };

/**
 * The state of the whole in a word and a sentence.
 * @param {State} state
 * @returns {{ look: Parameters<typeof sign>[0], word: string, text: string, more: string }}
 */
export function verdict(state) {
  const { status } = state;
  if (session.refusal !== null) return { look: "lost", word: "This node wants a token", text: "", more: "" };
  if (!status) {
    const silent = silentFor(state);
    return silent
      ? {
          look: "lost",
          word: "No answer",
          text: `for ${span(silent)}`,
          more: shown(state.problem) || "Is the node running? Ask another one: hotspare status --server URL",
        }
      : { look: "lost", word: "Asking the node", text: "", more: "" };
  }
  const self = shown(status.self.slot);
  const silent = silentFor(state);
  if (silent) {
    const more = "What you see is the last known state. This page goes on at the first other node that answers.";
    return {
      look: "lost",
      word: "No answer",
      text: `from ${self} for ${span(silent)}`,
      more,
    };
  }
  const [worst] = status.problems;
  const survives =
    status.tolerance === null
      ? ""
      : `Survives ${counted(status.tolerance, "failure")}. `.replace(
          "Survives 0 failures",
          "Does not survive another failure",
        );
  const zones = status.zones ? `${zoneOutlook(status.zones)} ` : "";
  const killed = status.predicted_ms?.killed;
  const source = status.predicted_ms?.measured_failovers ? "" : " (built-in times)";
  const predicted = typeof killed === "number" ? `Predicted failover ${(killed / 1000).toFixed(2)} s${source}.` : "";
  const outlook = status.no_failover ? `${sentence(status.no_failover, status)}.` : survives + zones + predicted;
  const delay = inputDelay(status) && `, but ${inputDelay(status)} behind the input`;
  return {
    look: status.health,
    word: WORDS[status.health],
    text:
      worst === undefined
        ? `${counted(status.partitions.length, "partition")}, all active${delay}`
        : sentence(worst, status),
    more: status.has_quorum ? outlook : withoutQuorum(status),
  };
}

/** @param {NonNullable<Status["zones"]>} zones */
function zoneOutlook({ critical }) {
  if (critical.length === 0) return "Survives the loss of any one zone, apart from Kafka's own replicas.";
  return `Does not survive the loss of zone ${critical.map((risk) => shown(risk.zone)).join(" or ")}.`;
}

/**
 * How late the results are; empty without a backlog.
 * @param {Status} status
 */
export function inputDelay({ input_lag: lag }) {
  return lag?.behind_ms ? span(lag.behind_ms) : "";
}

/** @param {Status} status */
function withoutQuorum(status) {
  const voters = status.nodes.filter((node) => node.voter);
  const seen = voters.filter((node) => node.state === "live").map((node) => shown(node.slot));
  const unknown = countUnknown(status);
  const doubt = unknown ? `The state of ${counted(unknown, "partition")} is unknown here. ` : "";
  return `${self(status)} hears ${seen.length} of ${counted(voters.length, "voter")}: ${seen.join(", ")}. ${doubt}No failover and no change is possible until a quorum is back.`;
}

/** @param {Status} status */
function countUnknown({ partitions }) {
  return partitions.filter((partition) => partition.state === "unknown").length;
}

const self = (/** @type {Status} */ status) => shown(status.self.slot);

/** @param {State} state */
export function banner(state) {
  const { look, word, text, more } = verdict(state);
  const end = !text || /[.?!]$/.test(text) ? "" : ".";
  const worst = look === "lost" ? undefined : state.status?.findings[0];
  const head = h(
    "h1",
    { class: text.length > LONG ? "long" : null },
    h("strong", null, text && look !== "lost" ? `${word}.` : word),
    " ",
    text + end,
  );
  return [sign(look), h("div", null, head, h("p", null, more)), ...(worst ? [runbook(worst)] : [])].filter(
    (piece) => piece !== null,
  );
}

/** @param {import("hotspare-api").Finding} finding */
function runbook({ text, runbook_url: url }) {
  // Keep this page's origin: behind a proxy, the browser may not reach the node's own address.
  return url === null
    ? null
    : h(
        "a",
        { href: `/runbooks${new URL(url).hash}`, target: "_blank", rel: "noreferrer" },
        "What to do",
        h("span", { class: "unseen" }, `: ${shown(text)}`),
      );
}

/**
 * The banner for screen readers: said again only when more than numbers changed.
 * @param {State} state
 */
export function spoken(state) {
  const { word, text } = verdict(state);
  return `${word}. ${text}`;
}

/**
 * Whose view this is, and where the others are.
 * @param {State} state
 * @param {string} from the node whose page the reader had open before it fell silent
 */
export function origin(state, from) {
  const { status } = state;
  if (!status) return [];
  const others = status.nodes.filter((node) => node.node_id !== status.self.node_id);
  const link = (/** @type {import("hotspare-api").NodeDoc} */ node) => {
    const page = pageAt(node.http_address);
    return page ? [" ", h("a", { href: page + location.hash }, shown(node.slot))] : [];
  };
  const links = others.flatMap(link);
  return [
    h(
      "span",
      null,
      "As ",
      h("b", null, self(status)),
      " sees it",
      from && from !== status.self.slot ? `, because ${shown(from)} did not answer` : "",
    ),
    links.length > 0 && h("span", { class: "others" }, "See also", links),
  ].filter((piece) => piece !== false);
}

/**
 * @param {string} label
 * @param {string} value
 * @param {string} note
 * @param {boolean} [bad]
 */
function tile(label, value, note, bad = false) {
  return h(
    "div",
    { class: bad ? "tile bad" : "tile" },
    h("dt", null, label),
    h("dd", null, bad && sign("degraded"), h("b", null, value), h("span", null, note)),
  );
}

/** @param {State} state */
export function tiles(state) {
  const { status } = state;
  if (!status) return [];
  const { partitions } = status;
  const isLagKnown =
    status.outdated_partitions.length === 0 || partitions.some((partition) => partition.input_lag_records);
  const waiting = partitions.reduce(
    (a, b) => ((b.input_lag_records ?? 0) > (a?.input_lag_records ?? 0) ? b : a),
    partitions[0],
  );
  return [
    survivesTile(status),
    standbysTile(status),
    failoverTile(status),
    outageTile(status, now(state)),
    tile(
      "Input waiting",
      whole(isLagKnown ? waiting?.input_lag_records : null),
      waiting?.input_lag_records ? `records of partition ${waiting.partition}, the most` : "records",
      status.outdated_partitions.length > 0 || inputDelay(status) !== "",
    ),
  ];
}

/** @param {Status} status */
function survivesTile({ tolerance, no_failover: noFailover }) {
  const label = "Survives";
  if (tolerance === null) return tile(label, "?", "until the problem above is solved", true);
  if (tolerance === 0) return tile(label, "no failure", "the next one may be an outage", true);
  const note = noFailover ? "only if an operator fails over" : "whichever node it is";
  return tile(label, counted(tolerance, "failure"), note, Boolean(noFailover));
}

/**
 * A warning shows the prediction that misses its objective.
 * @param {Status} status
 */
function failoverTile({ predicted_ms: predicted, settings, has_quorum: hasQuorum, no_failover: noFailover }) {
  const label = "Next failover";
  if (!predicted || !hasQuorum) return tile(label, "not possible", "until the problem above is solved", true);
  if (noFailover) return tile(label, "withheld", shown(noFailover), true);
  const { killed, silent, measured_failovers: measured } = predicted;
  if (killed === null) return tile(label, "not possible", "no standby could take over", true);
  const source = measured ? `from ${counted(measured, "measured failover")}` : "from built-in times";
  if (killed > settings.objective_ms) {
    return tile(label, took(killed), `after a kill; wanted: at most ${took(settings.objective_ms)}; ${source}`, true);
  }
  if (silent === null || silent > settings.objective_silent_ms) {
    const wanted = took(settings.objective_silent_ms);
    return tile(label, took(silent), `if a node falls silent; wanted: at most ${wanted}; ${source}`, true);
  }
  return tile(label, took(killed), `${source}; ${took(silent)} if a node falls silent`);
}

/** @param {Status} status */
function standbysTile({ partitions, settings: { standbys }, has_quorum: hasQuorum }) {
  const label = "Ready to take over";
  const [fewest] = partitions.toSorted((a, b) => a.promotable - b.promotable);
  if (!fewest || !hasQuorum) return tile(label, "none", "until the problem above is solved", true);
  const count = fewest.promotable > standbys ? whole(fewest.promotable) : `${fewest.promotable} of ${standbys}`;
  return fewest.promotable < standbys
    ? tile(label, count, `standbys of partition ${fewest.partition}, the fewest`, true)
    : tile(label, count, "standbys of every partition");
}

/**
 * @param {Status} status
 * @param {number} nowMs
 */
function outageTile(status, nowMs) {
  const { ongoing_outage: ongoing, last_outages: outages, has_quorum: hasQuorum, settings } = status;
  if (ongoing) {
    const others = countUnknown(status) ? `, ${countUnknown(status)} unknown` : "";
    const note = `so far; ${counted(ongoing.partitions.length, "partition")} down${others}`;
    return tile("Outage now", span(nowMs - Date.parse(ongoing.at)), note, true);
  }
  if (!hasQuorum) return tile("Last outage", "?", "nothing is recorded without a quorum", true);
  const last = outages.find((outage) => outage.kind !== "switchover");
  if (!last) return tile("Last outage", "none", "in the history that is kept");
  const note = `${span(nowMs - Date.parse(last.until))} ago: ${cause(last)}${last.drill ? ", in a drill" : ""}`;
  return tile("Last outage", took(last.duration_ms), note, missedObjective(last, settings) !== null);
}

/**
 * The node's wall clock now, so that ages do not depend on the reader's.
 * @param {State} state
 */
export function now(state) {
  return state.status ? Date.parse(state.status.at) + performance.now() - state.statusAt : Date.now();
}

/**
 * All problems but the worst, which the banner tells, the notes, a failed drill, and what operators have asked for and goes on.
 * @param {Status} status
 * @param {import("./panel.js").Panel<import("hotspare-api").HistoryDoc>} known the drills
 */
export function others(status, known) {
  const { findings, notes = [], operations } = status;
  const failure = known.state === "current" && known.data?.operations[0]?.detail?.match(/^fail: (.*)/s)?.[1];
  /** @type {(look: Parameters<typeof sign>[0], text: import("./dom.js").Piece[], link?: Drawn | null) => Drawn} */
  const item = (look, text, link) => h("li", null, sign(look), h("span", null, text), link);
  const drills = failure ? [item("degraded", [h("b", null, "The last drill has failed. "), shown(failure)])] : [];
  if (known.state === "stale" || known.state === "refused")
    drills.push(item("lost", ["The result of the last drill is not known."]));
  const problems = findings.slice(1).map((it) => item(it.health, [sentence(it.text, status)], runbook(it)));
  const risks = notes.map((note) => item("lost", [sentence(note.text, status)], runbook(note)));
  const acts = operations
    .filter((operation) => operation.state === "running")
    .map(({ id, kind, by, reason, detail }) => {
      const why = [reason, detail].map(shown).filter(Boolean).join("; ");
      return item("lost", [`${id} goes on: ${words(kind)}, asked by ${shown(by)}`, why && `: ${why}`]);
    });
  return [...problems, ...risks, ...drills, ...acts];
}
