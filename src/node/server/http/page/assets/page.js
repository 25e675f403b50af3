// Draws what is known, again and again.

import { act, isActing, updateDialog } from "./actions.js";
import { deviceEvents } from "./alarm-events.js";
import { alarmCounts, alarms, delivery, deviceAlarms, placeWithLabel } from "./alarms.js";
import { signIn } from "./api.js";
import { banner, origin, others, spoken, tiles, verdict } from "./banner.js";
import { lastChange } from "./change.js";
import { deviceWindows, examples, meant, suggestions } from "./device.js";
import { deviceRow } from "./device-row.js";
import { byId, draw, h } from "./dom.js";
import { follow, forget, nothingKnown, silentFor } from "./feed.js";
import { history, listOf, save } from "./history.js";
import { nodes, views } from "./nodes.js";
import { connectPanels, dropPanels } from "./panel.js";
import { partitions } from "./partitions.js";
import { moveOn } from "./peers.js";
import { VIEWS, place, placeWith, setPlace, view } from "./place.js";
import { keepStill } from "./pointer.js";
import { readings } from "./readings.js";
import { session } from "./session.js";
import { warning } from "./sign.js";
import { clock, named, shown, took } from "./text.js";

const state = nothingKnown();
let [isDue, drawingMs, saidDigest] = [false, 0, ""];
/** Of a reader who was led here from another node's page. */
const before = { node: place("from"), scrolled: Number(place("at")) };
setPlace({ from: "", at: "", view: view() === "overview" ? place("view") : view() });

/** @param {string} id */
const input = (id) => /** @type {HTMLInputElement} */ (byId(id));

/** Draws soon. The longer that takes, as with thousands of partitions, the longer the browser rests before. */
function changed() {
  if (session.refusal !== null) forget(state);
  // A tab in the background is not drawn, but its title is seen.
  const cluster = state.status ? ` · ${shown(state.status.cluster)}` : "";
  document.title = `${verdict(state).word}${cluster} · hotspare`;
  if (!isDue) setTimeout(() => requestAnimationFrame(timed), Math.min(drawingMs * 4, 2000));
  isDue = true;
}

function timed() {
  const began = performance.now();
  isDue = false;
  keepStill(show);
  drawingMs = performance.now() - began;
}

/** @param {number | null} seq */
function choose(seq) {
  state.chosen = seq;
  changed();
  byId("change-box").scrollIntoView();
  byId("change-head").focus();
}

/** @param {[string, string]} view */
const link = ([name, title]) =>
  h(
    "a",
    { href: placeWith({ view: name, alarm: "", labels: "", after: "" }), "aria-current": name === view() && "page" },
    title,
  );

/**
 * What each element shows. Those of other views are emptied, so they fetch nothing and keep nothing.
 * @type {Record<string, (status: import("hotspare-api").StatusDoc, device: string) => import("./dom.js").Drawn[]>}
 */
const PARTS = {
  nav: () => Object.entries(VIEWS).map(link),
  origin: () => origin(state, before.node),
  pause,
  tiles: () => tiles(state),
  readings,
  counts: alarmCounts,
  alarms,
  delivery: (status) => status.delivery.map(delivery),
  others: (status) => others(status, listOf(state, "drill")),
  change: () => lastChange(state),
  nodes,
  partitions: () => partitions(state, place("partitions"), changed),
  history: () => history(state, place("history"), choose, changed),
  views: (status) => views(status, h("dl", { id: "about" }, about(status))),
  "device-alarms": (status, device) => (device ? [h("h2", null, named(device)), ...deviceAlarms(status, device)] : []),
  "device-row": deviceRow,
  device: (status, device) => (device ? deviceWindows(status, device, place("metric")) : []),
  "device-events": (status, device) => (device && status.alarm_rules.length > 0 ? deviceEvents(device) : []),
  "device-names": () => suggestions().map((value) => h("option", { value })),
  "device-examples": () => examples((device) => location.assign(placeWith({ device }))),
};

function show() {
  const { status } = state;
  const look = verdict(state);
  document.body.className = `${look.look}${silentFor(state) ? " stale" : ""}`;
  draw(byId("banner"), banner(state));
  // A screen reader hears the banner again when more than its numbers have changed.
  const digest = spoken(state).replace(/\d+/g, "");
  if (digest !== saidDigest) byId("spoken").textContent = spoken(state);
  saidDigest = digest;
  byId("token").hidden = session.refusal === null;
  draw(byId("refused"), session.refusal ? [h("span", null, session.refusal)] : []);
  byId("all").hidden = status === null;
  byId("cluster").textContent = shown(status?.cluster);
  for (const part of document.querySelectorAll("[data-views]"))
    part.toggleAttribute("hidden", !part.matches(`[data-views~="${view()}"]`));
  for (const [id, part] of Object.entries(PARTS)) {
    try {
      draw(byId(id), status && !byId(id).closest("[hidden]") ? part(status, place("device")) : []);
    } catch (error) {
      reportError(error);
      draw(byId(id), [warning("This cannot be shown. The node may have another version: reload the page.")]);
    }
  }
  updateDialog(status);
  dropPanels();
  if (!status) return;
  byId("others-box").hidden ||= !byId("others").hasChildNodes();
  byId("change-head").textContent = state.chosen === null ? "What just happened" : "The change that you chose";
  byId("newest").hidden = state.chosen === null;
  byId("forget").hidden = !place("device") || !status.has_quorum;
  if (before.scrolled) scrollTo(0, before.scrolled);
  before.scrolled = 0;
}

/** @param {import("hotspare-api").StatusDoc} status */
function pause(status) {
  const name = status.pause ? "resume" : "pause";
  return [
    h(
      "button",
      { onclick: () => act(status, name, status.cluster), disabled: !status.has_quorum },
      status.pause ? "Resume failovers…" : "Pause failovers…",
    ),
  ];
}

/** @param {import("hotspare-api").StatusDoc} status */
function about({ self, settings, format_level: level, term, nodes: all, at }) {
  const own = all.find((node) => node.node_id === self.node_id);
  const limits = all.flatMap((node) =>
    node.suspect_after_ms === null ? [] : [`${shown(node.slot)} ${took(node.suspect_after_ms)}`],
  );
  const facts = [
    [
      "Silence until a node is suspected",
      `${limits.join(", ") || "?"} (failover.suspect_after is ${took(settings.suspect_after_ms)})`,
    ],
    ["Heartbeats", `every ${took(settings.heartbeat_interval_ms)}`],
    ["Hashes of the settings", `${own?.config_hash ?? "?"}, of the windows ${own?.semantics_hash ?? "?"}`],
    ["Format level, Raft term", `${level}, ${term}`],
    ["As of", clock(at)],
  ];
  return facts.map(([name, value]) => h("div", null, h("dt", null, name), h("dd", null, value)));
}

for (const name of /** @type {const} */ (["partitions", "history"])) {
  const filter = input(`${name}-filter`);
  filter.oninput = () => {
    setPlace({ [name]: filter.value });
    changed();
  };
}
byId("newest").onclick = () => choose(null);
byId("save").onclick = async () => {
  byId("saved").textContent = "Reading the history…";
  byId("saved").textContent = await save(state.status?.cluster ?? "", place("history"));
};
byId("token").onsubmit = (event) => {
  event.preventDefault();
  signIn(input("read-token").value.trim()).then(changed);
  input("read-token").value = "";
};

function followAddress() {
  input("device-name").value = place("device");
  input("metric-name").value = place("metric");
  input("partitions-filter").value = place("partitions");
  input("history-filter").value = place("history");
  byId("saved").textContent = "";
  [state.chosen, state.showsAll] = [null, false];
  changed();
}

byId("forget").onclick = () => state.status && act(state.status, "forget-device", place("device"));
byId("device-form").onsubmit = async (event) => {
  event.preventDefault();
  const device = await meant(input("device-name").value);
  input("device-name").value = device;
  location.assign(placeWith({ view: "devices", device, metric: input("metric-name").value.trim() }));
};
byId("labels-form").onsubmit = (event) => {
  event.preventDefault();
  location.assign(
    placeWithLabel(
      input("label-filter")
        .value.trim()
        .replace(/\s*=\s*/, "="),
    ),
  );
  input("label-filter").value = "";
};
addEventListener("hashchange", () => {
  scrollTo(0, 0);
  followAddress();
});

connectPanels({ isSilent: () => silentFor(state) > 0, changed });
followAddress();
follow(state, changed);
moveOn(state, () => !isActing());
setInterval(changed, 1000);
// A change that goes on grows before the reader's eyes.
setInterval(() => document.querySelector(".bar.open") && changed(), 100);
