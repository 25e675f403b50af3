// What operators may ask for: first what would happen, then the same as a command, then the act.

import { body, commands, previewPath } from "./action-request.js";
import { Problem, Refused, get, post, reasonOf } from "./api.js";
import { byId, draw, h, row, table } from "./dom.js";
import { framed, panel } from "./panel.js";
import { keepStill } from "./pointer.js";
import { session } from "./session.js";
import { quiet, sign, warning } from "./sign.js";
import { named, shown, took, words } from "./text.js";

/**
 * @typedef {import("hotspare-api").Preflight} Preflight
 * @typedef {import("hotspare-api").Operation} Operation
 */

const TITLES = {
  switchover: "Switch over",
  drain: "Drain",
  undrain: "Undrain",
  pause: "Pause automatic failovers",
  resume: "Resume automatic failovers",
  "forget-device": "Forget",
};
const EFFECTS = {
  switchover: "The active works until the new one is ready.",
  drain: "The node gives its actives away and gets no new role. Its standbys go on.",
  undrain: "The node takes part again.",
  pause: "Until the end of the pause, nobody replaces an active that dies.",
  resume: "Actives that die are replaced again.",
  "forget-device": "Use this for a scrapped device. If it sends again, it starts as a new one.",
};
const PAUSES = ["15m", "1h", "4h", "24h"];
/** How soon a preview, or a request without an answer, is repeated. */
const LOOK_MS = 1000;
const ATTEMPTS_MAX = 15;
const SENDING = "Sending…";
const HEADS = ["Node", "Can it take over?", "Details"];

/**
 * Once a request may have reached the node, `isSent` stays true, and the dialog can no longer be cancelled or changed.
 * @typedef {import("./action-request.js").Request & { usualMs: number | null, candidates: string[], problem: string, needsToken: boolean, operation: Operation | null, isSent: boolean, progress: string, id: string }} Asked
 */

/** @type {Asked | null} */
let asked = null;
const dialog = () => /** @type {HTMLDialogElement} */ (byId("act"));

/** Whether somebody is about to act, and must not be led away. */
export const isActing = () => asked !== null;

let forgotten = "";
/** Whether this is the last device that was forgotten here. */
export const wasForgotten = (/** @type {string} */ device) => device === forgotten;

/**
 * Opens the dialog.
 * @param {import("hotspare-api").StatusDoc} status
 * @param {Asked["name"]} name
 * @param {string | number} on the number of a partition, or a slot, device or cluster
 */
export function act(status, name, on) {
  asked = {
    cluster: status.cluster,
    name,
    on: String(on),
    isOfPartition: typeof on === "number",
    // For partitions that have had no switchover yet.
    usualMs: status.predicted_ms?.switchover ?? null,
    to: "",
    lasts: "1h",
    reason: "",
    candidates: [],
    problem: "",
    needsToken: !session.changeToken,
    operation: null,
    isSent: false,
    progress: "",
    id: crypto.randomUUID?.() ?? String(Math.random()),
  };
  show();
  dialog().showModal();
}

/**
 * A refusal is an answer too.
 * @param {string} path
 * @param {AbortSignal} signal
 * @returns {Promise<Preflight>}
 */
async function loadPreview(path, signal) {
  try {
    return await get(path, signal);
  } catch (error) {
    if (!(error instanceof Problem && [400, 404, 409].includes(error.status))) throw error;
    return { allowed: false, detail: error.message, partitions: error.body?.partitions ?? [] };
  }
}

/**
 * What would happen. A switchover keeps the first target that the node proposes, so that it cannot turn into another move.
 * @param {Asked} act
 */
function previewOf(act) {
  const read = () => panel(previewPath(act), { load: loadPreview, everyMs: LOOK_MS });
  const [move] = (act.name === "switchover" && read().data?.partitions) || [];
  if (move) {
    act.to ||= move.to?.slot ?? "";
    act.candidates = move.candidates.map(({ slot }) => slot);
  }
  return read();
}

/**
 * The answer to a request, which is sent again where none came, or one of a status that will pass, such as that there is no
 * Raft leader just now. The id of the request keeps it from being done twice.
 * @param {Asked} act
 * @param {number[]} passing
 * @param {() => Promise<any>} send
 */
async function insist(act, passing, send) {
  for (let attempt = 1; ; attempt++) {
    try {
      return await send();
    } catch (error) {
      const isFinal = error instanceof Refused || (error instanceof Problem && !passing.includes(error.status));
      // Only a refusal of the very first request proves that nothing was started. A proxy's error does not.
      const isRefusal = error instanceof Refused || (error instanceof Problem && error.status < 500);
      if (isRefusal && attempt === 1 && act.progress === SENDING) act.isSent = false;
      if (isFinal || attempt === ATTEMPTS_MAX) throw error;
      act.progress = `Asking again: ${shown(reasonOf(error))}.`;
      show();
      await new Promise((done) => setTimeout(done, LOOK_MS));
      if (act !== asked) throw error;
    }
  }
}

/** Text as a reader would copy it from the screen. */
const asRead = (/** @type {string} */ text) => text.replace(/\s+/g, " ").trim();

/** @param {SubmitEvent} event */
async function submit(event) {
  event.preventDefault();
  const act = asked;
  if (!act || act.isSent) return;
  const fields = new FormData(/** @type {HTMLFormElement} */ (event.target));
  if (![act.on, shown(act.on)].map(asRead).includes(asRead(String(fields.get("typed"))))) {
    act.problem = `Type ${shown(act.on)} to confirm.`;
    return show();
  }
  const token = String(fields.get("token") ?? "").trim() || session.changeToken || session.readToken;
  [act.isSent, act.progress, act.problem] = [true, SENDING, ""];
  show();
  try {
    const send = () => post(act.cluster, `/v1/${act.name}`, body(act), act.id, token);
    const { operation } = await insist(act, [503], send);
    session.changeToken = token;
    do {
      act.progress = `${operation} goes on…`;
      show();
      // A node that is behind does not know it yet.
      act.operation = await insist(act, [503, 404], () => get(`/v1/operations/${operation}?wait=3s`));
    } while (act === asked && act.operation?.state === "running");
    if (act.operation?.kind === "forget_device" && effects(act.operation).some(({ state }) => state === "done"))
      forgotten = act.on;
  } catch (error) {
    if (error instanceof Refused && token === session.changeToken) session.changeToken = "";
    act.needsToken ||= error instanceof Refused;
    act.operation = null;
    act.problem = act.isSent
      ? `The result is not known: ${reasonOf(error)}. Look at the history before you try again.`
      : reasonOf(error);
  }
  act.progress = "";
  show();
  // The button that was pressed is gone or was disabled.
  const next = /** @type {"input"} */ (act.isSent ? "button" : "label:last-of-type input");
  if (act === asked) dialog().querySelector(next)?.focus();
}

function show() {
  keepStill(drawDialog);
}

/**
 * Draws the dialog again, and closes it if its cluster is no longer shown.
 * @param {import("hotspare-api").StatusDoc | null} status
 */
export function updateDialog(status) {
  if (asked && asked.cluster !== status?.cluster) {
    asked = null;
    dialog().close();
  }
  drawDialog();
}

function drawDialog() {
  const act = asked;
  if (!act) return draw(dialog(), []);
  const { name, operation, isSent, progress } = act;
  const target = act.isOfPartition ? `${name === "resume" ? "of " : ""}partition ${act.on}` : named(act.on);
  const title = act.isOfPartition || !["pause", "resume"].includes(name) ? `${TITLES[name]} ${target}` : TITLES[name];
  const preview = isSent ? null : previewOf(act);
  const isEnded = isSent && !progress;
  dialog().onclose = () => {
    if (!dialog().open) asked = null;
    show();
  };
  draw(dialog(), [
    h(
      "form",
      { key: act.id, onsubmit: submit, "aria-labelledby": "act-title" },
      h("h2", { id: "act-title" }, title),
      quiet(EFFECTS[name]),
      h(
        "fieldset",
        { disabled: isSent, hidden: isEnded },
        options(act),
        h(
          "div",
          { role: "status" },
          preview && framed(preview, "the preview", (data) => forecast(data, preview.state, act)),
        ),
        questions(act),
      ),
      h("div", { role: "alert" }, act.problem && h("p", { class: "problem" }, sign("outage"), shown(act.problem))),
      h(
        "div",
        { role: "status" },
        operation && result(operation),
        progress && h("p", null, `${progress} Closing this dialog does not stop the operation.`),
      ),
      h(
        "footer",
        null,
        h("button", { type: "button", onclick: () => dialog().close() }, isSent ? "Close" : "Cancel"),
        !isEnded &&
          h(
            "button",
            { class: "main", disabled: preview?.state !== "current" || !preview.data?.allowed },
            act.to ? `${title} to ${shown(act.to)}` : title,
          ),
      ),
    ),
  ]);
}

/** @param {Asked} act */
function options(act) {
  const choose = (/** @type {"to" | "lasts"} */ field) => (/** @type {Event} */ event) => {
    act[field] = /** @type {HTMLSelectElement} */ (event.target).value;
    show();
  };
  if (act.name === "pause")
    return h(
      "label",
      null,
      "For how long",
      h(
        "select",
        { onchange: choose("lasts") },
        PAUSES.map((lasts) => h("option", { value: lasts, selected: lasts === "1h" }, lasts)),
      ),
    );
  if (act.name !== "switchover") return null;
  const slots = [...new Set([act.to, ...act.candidates])].sort();
  return h(
    "label",
    null,
    "To",
    h(
      "select",
      { onchange: choose("to") },
      slots.map((slot) => h("option", { key: slot, value: slot, selected: slot === act.to }, shown(slot) || "–")),
    ),
  );
}

/**
 * @param {Preflight} preflight
 * @param {string} state of its panel
 * @param {Asked} act
 */
function forecast(preflight, state, { usualMs }) {
  if (state !== "current") return [h("p", null, "If the node is down, cancel: the page then moves to another node.")];
  const pauses = preflight.partitions.map((partition) => partition.predicted_ms ?? usualMs).filter((ms) => ms !== null);
  const pause =
    pauses.length > 0 &&
    ` Predicted pause of the output: ${took(Math.max(...pauses))}${pauses.length > 1 ? " each" : ""}.`;
  return [
    h(
      "p",
      { class: "problem" },
      sign(preflight.allowed ? "ok" : "outage"),
      h(
        "span",
        null,
        h("b", null, preflight.allowed ? "Allowed: " : "Refused: "),
        shown(preflight.detail),
        ".",
        preflight.allowed && pause,
      ),
    ),
    ...preflight.partitions.slice(0, 20).map((partition) =>
      h(
        "details",
        { open: preflight.partitions.length === 1 },
        h(
          "summary",
          null,
          `Partition ${partition.partition}: ${shown(partition.from?.slot) || "nobody"} → ${shown(partition.to?.slot) || "nobody"}`,
        ),
        table(
          `Candidates for partition ${partition.partition}`,
          HEADS,
          partition.candidates.map((one) =>
            row(one.node_id, HEADS, [
              shown(one.slot),
              one.reason === null ? [sign("ok"), "yes"] : [sign("degraded"), `no: ${words(one.reason)}`],
              shown(one.detail),
            ]),
          ),
        ),
      ),
    ),
  ];
}

/** @param {Asked} act */
function questions(act) {
  const write = (/** @type {Event} */ event) => {
    act.reason = /** @type {HTMLInputElement} */ (event.target).value;
    show();
  };
  const needed = act.name === "drain" || act.name === "pause";
  return h(
    "div",
    null,
    h(
      "label",
      null,
      needed ? "Reason" : "Reason (optional)",
      h("input", { name: "reason", required: needed, maxlength: 1000, autocomplete: "off", oninput: write }),
    ),
    h(
      "label",
      null,
      h("span", null, "To confirm, type ", h("code", null, shown(act.on))),
      h("input", {
        name: "typed",
        oninput: () => {
          act.problem = "";
          show();
        },
        required: true,
        autocomplete: "off",
        autocapitalize: "off",
        spellcheck: "false",
      }),
    ),
    act.needsToken &&
      h(
        "label",
        null,
        `Your token (role ${act.name === "forget-device" ? "admin" : "operate"}; ${session.readToken ? "if empty, that of your sign-in" : "forgotten when you leave this page"})`,
        h("input", { name: "token", type: "password", required: !session.readToken, autocomplete: "off" }),
      ),
    h(
      "details",
      { key: "command" },
      h("summary", null, "The same as a command"),
      commands(act).map((line) => h("pre", { tabindex: 0 }, shown(line))),
    ),
  );
}

/**
 * The steps, without those of partitions that do not have the device. Every release reports those with this text.
 * @param {Operation} operation
 */
const effects = ({ steps }) => steps.filter((step) => !step.detail?.startsWith("has no device "));

/** @param {Operation} operation */
function result(operation) {
  const goes = operation.state === "running";
  if (operation.kind === "forget_device" && operation.state === "done" && effects(operation).length === 0)
    return [warning(`Nothing was forgotten: no partition has a device ${named(operation.device)}.`)];
  const steps = effects(operation).map((step) =>
    h(
      "li",
      null,
      `Partition ${step.partition}: ${words(step.state)}`,
      step.to && ` on ${shown(step.to.slot)}`,
      step.pause_ms !== null && `, ${took(step.pause_ms)} without output`,
      step.detail && `: ${shown(step.detail)}`,
    ),
  );
  return [
    h(
      "p",
      null,
      sign(goes ? "degraded" : operation.state === "done" ? "ok" : "outage"),
      h(
        "span",
        null,
        h("b", null, `${operation.id}: ${operation.state}`),
        operation.detail && `. ${shown(operation.detail)}`,
      ),
    ),
    h("ul", null, steps),
  ];
}
