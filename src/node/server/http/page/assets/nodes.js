// "May I stop this node?", and whether the nodes agree on who is in charge.

import { act } from "./actions.js";
import { h, row, table } from "./dom.js";
import { pageAt } from "./feed.js";
import { sign } from "./sign.js";
import { counted, listed, sentence, shown, span, took, whole, words } from "./text.js";

/**
 * @typedef {import("./feed.js").State} State
 * @typedef {import("hotspare-api").StatusDoc} Status
 * @typedef {import("hotspare-api").NodeDoc} Node
 */

const HEADS = ["Node", "State", "May I stop it?", "Active of", "Standby of", "Behind", "Version", ""];

/** @param {Status} status */
export function nodes(status) {
  const rows = status.nodes.map((node) => {
    const notes = [
      node.zone && `zone ${shown(node.zone)}`,
      node.voter ? "" : "no vote",
      node.nofailover ? "never takes over" : "",
    ];
    const page = pageAt(node.http_address);
    const name = shown(node.slot);
    return row(node.node_id, HEADS, [
      [
        page && node.node_id !== status.self.node_id ? h("a", { href: page + location.hash }, name) : name,
        node.node_id === status.leader?.node_id &&
          h("span", { class: "tag", title: "It decides about failovers" }, "leader"),
        h("small", null, notes.filter(Boolean).join(", ")),
      ],
      life(node),
      mayStop(node, status),
      whole(node.actives),
      whole(node.standbys),
      node.state !== "live" ? "–" : node.lag_ms === null ? "?" : node.lag_ms < 10 ? "caught up" : took(node.lag_ms),
      shown(node.version) || "?",
      h(
        "button",
        {
          onclick: () => act(status, node.drain ? "undrain" : "drain", node.slot),
          disabled: !status.has_quorum,
        },
        node.drain ? "Undrain…" : "Drain…",
        h("span", { class: "unseen" }, ` ${name}`),
      ),
    ]);
  });
  return [table("Nodes", HEADS, rows)];
}

/** @param {Node} node */
function life(node) {
  const heard = node.last_heard_ms !== null && node.last_heard_ms > 2000 ? `heard ${span(node.last_heard_ms)} ago` : "";
  if (node.state === "live" && node.drain)
    return [sign("degraded"), "drained", h("small", null, `by ${shown(node.drain.by)}: ${shown(node.drain.reason)}`)];
  if (node.state === "live") return [sign("ok"), node.stopping ? "stopping" : "live"];
  return [sign(node.state === "unknown" ? "lost" : "outage"), words(node.state), h("small", null, heard)];
}

/**
 * @param {Node} node
 * @param {Status} status
 */
function mayStop(node, status) {
  if (node.state !== "live") return h("span", { class: "quiet" }, "–");
  if (node.stop_objections === null) return "?";
  if (node.stop_objections.length === 0) return h("b", { class: "yes" }, "Yes");
  const [first, ...others] = node.stop_objections;
  const more = others.length > 0 ? `; and ${counted(others.length, "more reason")}` : "";
  return [h("b", { class: "no" }, "No"), h("small", null, sentence(first ?? "", status) + more)];
}

const VIEWS = ["Node", "Raft leader it knows", "Partitions it is active of", "Agrees"];

/**
 * What each node believes, beside what was decided.
 * It is folded away while they agree.
 * @param {Status} status
 * @param {import("./dom.js").Drawn} more
 */
export function views({ self, leader, nodes, partitions }, more) {
  let open = false;
  const name = (/** @type {number | null | undefined} */ id) =>
    shown(nodes.find((node) => node.node_id === id)?.slot ?? "none");
  const asked = nodes.find((node) => node.node_id === self.node_id);
  const live = nodes.filter((node) => node.state === "live");
  const rows = live.map((node) => {
    const claims = node.replicas.filter(({ role }) => role === "active").map(({ partition }) => partition);
    const given = partitions.filter(({ active }) => active?.node_id === node.node_id).map(({ partition }) => partition);
    const [lacking, foreign] = [except(given, claims), except(claims, given)];
    // A node without replicas knows only its file, which may omit what the cluster has stored.
    const computes = node.replicas.length > 0 && asked !== undefined && asked.replicas.length > 0;
    const settings =
      node.config_hash === asked?.config_hash && (!computes || node.semantics_hash === asked.semantics_hash);
    const differs = [
      node.leader !== (leader?.node_id ?? null) && `${shown(self.slot)} knows ${name(leader?.node_id)} as leader`,
      lacking.length > 0 && `it does not work on ${listed(lacking)} yet`,
      foreign.length > 0 && `${listed(foreign)} was given to another node`,
      !settings && `it has other settings than ${shown(self.slot)}`,
    ].filter((text) => text !== false);
    open ||= differs.length > 0;
    const verdict =
      differs.length === 0 ? [sign("ok"), "yes"] : [sign("degraded"), "no", h("small", null, differs.join("; "))];
    return row(node.node_id, VIEWS, [name(node.node_id), name(node.leader), listed(claims) || "none", verdict]);
  });
  const summary = h("summary", null, open ? "The nodes disagree" : "All live nodes agree");
  return [h("details", { open }, summary, table("What each node believes", VIEWS, rows), more)];
}

/**
 * @param {number[]} all
 * @param {number[]} without
 */
function except(all, without) {
  const left = new Set(without);
  return all.filter((one) => !left.has(one));
}
