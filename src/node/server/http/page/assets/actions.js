// What operators may ask for: first what would happen, then the same as a command, then the act.

import { Problem, Refused, get, hasToken, post, setToken } from "./api.js";
import { sign } from "./banner.js";
import { byId, draw, h, row, table } from "./dom.js";
import { keepStill } from "./pointer.js";
import { shown, took, words } from "./text.js";

/**
 * @typedef {import("hotspare-api").Preflight} Preflight
 * @typedef {import("hotspare-api").Operation} Operation
 * @typedef {"switchover" | "drain" | "undrain" | "pause" | "resume" | "forget-device"} Name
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
/** How soon what was refused is asked for again. */
const LOOK_MS = 1000;
const HEADS = ["Node", "Can it take over?", "Details"];

/** @typedef {{ cluster: string, name: Name, on: string, usualMs: number | null, to: string, lasts: string, reason: string, preflight: Preflight | null, problem: string, isRefused: boolean, operation: Operation | null, sent: string, id: string }} Asked */

/** @type {Asked | null} */
let asked = null;
const dialog = () => /** @type {HTMLDialogElement} */ (byId("act"));

/** Whether somebody is about to act, and must not be led away. */
export const isActing = () => asked !== null;

/**
 * Opens the dialog.
 * @param {import("hotspare-api").StatusDoc} status
 * @param {Name} name
 * @param {string | number} on the partition, the slot, or the cluster
 */
export function act(status, name, on) {
  asked = {
    cluster: status.cluster,
    name,
    on: String(on),
    // For partitions that have had no switchover yet.
    usualMs: status.predicted_ms?.switchover ?? null,
    to: "",
    lasts: "1h",
    reason: "",
    preflight: null,
    problem: "",
    isRefused: false,
    operation: null,
    sent: "",
    id: crypto.randomUUID?.() ?? String(Math.random()),
  };
  show();
  dialog().showModal();
  look(asked);
}

/** @param {Asked} act the fields of the request */
function body({ name, on, to, lasts, reason }) {
  const fields = {
    switchover: { partitions: [Number(on)], ...(to && { to }) },
    drain: { slot: on },
    undrain: { slot: on },
    pause: { for: lasts },
    resume: {},
    "forget-device": { device: on },
  }[name];
  return { ...fields, ...(reason && { reason }) };
}

/**
 * Asks what would happen, and again while it is refused: a standby may only have to catch up.
 * @param {Asked} act
 */
async function look(act) {
  const asks = /** @type {Record<Name, Record<string, string>>} */ ({
    switchover: { partition: act.on, ...(act.to && { to: act.to }) },
    drain: { slot: act.on },
    undrain: { slot: act.on },
    pause: { for: act.lasts },
    resume: {},
    "forget-device": { device: act.on },
  })[act.name];
  const [to, lasts] = [act.to, act.lasts];
  /** @type {[Preflight | null, string]} */
  let found = [null, ""];
  try {
    found = [await get(`/v1/preflight/${act.name}?${new URLSearchParams(asks)}`), ""];
  } catch (error) {
    const problem = error instanceof Error ? error.message : String(error);
    const partitions = error instanceof Problem ? error.body?.partitions : undefined;
    found = [partitions ? { allowed: false, detail: problem, partitions } : null, problem];
  }
  // Somebody may have chosen something else in the meantime, and it may be done already.
  if (act !== asked || to !== act.to || lasts !== act.lasts || act.sent || act.operation) return;
  [act.preflight, act.problem] = found;
  show();
  if (!act.preflight?.allowed) setTimeout(() => act === asked && look(act), LOOK_MS);
}

/**
 * A word of a shell.
 * @param {string} text
 */
const quoted = (text) => (/^[\w./:-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`);

/** @param {Asked} act */
function commands(act) {
  const reason = act.reason
    ? ` --reason ${quoted(act.reason)}`
    : act.name === "drain" || act.name === "pause"
      ? " --reason TEXT"
      : "";
  const on = {
    switchover: ` ${act.on}${act.to && ` --to ${quoted(act.to)}`}`,
    drain: ` ${quoted(act.on)}`,
    undrain: ` ${quoted(act.on)}`,
    pause: ` --for ${act.lasts}`,
    resume: "",
    "forget-device": ` ${quoted(act.on)}`,
  }[act.name];
  const server = location.origin === "http://127.0.0.1:7401" ? "" : ` --server ${location.origin}`;
  const curl = `curl -X POST ${location.origin}/v1/${act.name} -H 'Content-Type: application/json' -H ${quoted(`Hotspare-Cluster: ${act.cluster}`)} -H "Authorization: Bearer $TOKEN" -d ${quoted(JSON.stringify(body(act)))}`;
  return [`hotspare ${act.name}${on}${reason}${server} --cluster ${quoted(act.cluster)} --token-file FILE`, curl];
}

/**
 * The answer to a request, which is sent again where none came, or one of a status that will pass, such as that there is no
 * Raft leader just now. The id of the request keeps it from being done twice.
 * @param {Asked} act
 * @param {number[]} passing
 * @param {() => Promise<any>} send
 */
async function insist(act, passing, send) {
  for (;;) {
    try {
      return await send();
    } catch (error) {
      const isFinal = error instanceof Refused || (error instanceof Problem && !passing.includes(error.status));
      if (isFinal || act !== asked) throw error;
      act.sent = `${error instanceof Problem ? shown(error.message) : "No answer"}. Asking again…`;
      show();
      await new Promise((done) => setTimeout(done, LOOK_MS));
    }
  }
}

/** @param {SubmitEvent} event */
async function submit(event) {
  event.preventDefault();
  const act = asked;
  if (!act) return;
  const fields = new FormData(/** @type {HTMLFormElement} */ (event.target));
  const token = String(fields.get("token") ?? "");
  if (token) setToken(token);
  if (String(fields.get("typed")).trim() !== act.on.trim()) {
    act.problem = `Type ${shown(act.on)} to confirm.`;
    return show();
  }
  [act.sent, act.problem] = ["Sending…", ""];
  show();
  try {
    const { operation } = await insist(act, [503], () => post(act.cluster, `/v1/${act.name}`, body(act), act.id));
    do {
      act.sent = `${operation} goes on…`;
      // A node that is behind does not know it yet.
      act.operation = await insist(act, [503, 404], () => get(`/v1/operations/${operation}?wait=3s`));
      show();
    } while (act === asked && act.operation?.state === "running");
  } catch (error) {
    act.isRefused = error instanceof Refused;
    act.problem = error instanceof Error ? error.message : String(error);
  }
  act.sent = "";
  show();
  // The button that was pressed is gone.
  if (act === asked && act.operation) dialog().querySelector("button")?.focus();
}

function show() {
  keepStill(drawDialog);
}

function drawDialog() {
  const act = asked;
  if (!act) return draw(dialog(), []);
  const { name, preflight, operation } = act;
  const target = {
    switchover: `partition ${act.on}`,
    drain: shown(act.on),
    undrain: shown(act.on),
    pause: "",
    resume: "",
    "forget-device": shown(act.on),
  }[name];
  const isDone = operation !== null && operation.state !== "running";
  const close = h("button", { type: "button", onclick: () => dialog().close() }, isDone ? "Close" : "Cancel");
  dialog().onclose = () => {
    asked = null;
    show();
  };
  draw(dialog(), [
    h(
      "form",
      { key: act.id, onsubmit: submit, "aria-labelledby": "act-title" },
      h("h2", { id: "act-title" }, `${TITLES[name]} ${target}`),
      h("p", { class: "quiet" }, EFFECTS[name]),
      isDone
        ? h("div", null)
        : h("div", null, options(act), h("div", { class: "preflight", role: "status" }, forecast(act)), questions(act)),
      h(
        "div",
        { role: "alert" },
        act.problem && !(preflight && !preflight.allowed)
          ? h("p", { class: "problem" }, sign("outage"), shown(act.problem))
          : null,
      ),
      h("div", { role: "status" }, operation ? result(operation) : act.sent && h("p", null, act.sent)),
      h(
        "footer",
        null,
        close,
        !isDone &&
          h(
            "button",
            { class: "main", disabled: act.sent !== "" || !preflight?.allowed },
            `${TITLES[name]} ${target}`.trim(),
          ),
      ),
    ),
  ]);
}

/** @param {Asked} act */
function options(act) {
  const choose = (/** @type {"to" | "lasts"} */ field) => (/** @type {Event} */ event) => {
    act[field] = /** @type {HTMLSelectElement} */ (event.target).value;
    act.preflight = null;
    show();
    look(act);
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
  const candidates = act.preflight?.partitions[0]?.candidates ?? known.get(act) ?? [];
  known.set(act, candidates);
  return h(
    "label",
    null,
    "To",
    h(
      "select",
      { onchange: choose("to") },
      h("option", { value: "" }, "the best node"),
      candidates.map(({ slot }) => h("option", { key: slot, value: slot }, shown(slot))),
    ),
  );
}

/** The candidates of the answer before, while the next is awaited. @type {WeakMap<Asked, Preflight["partitions"][number]["candidates"]>} */
const known = new WeakMap();

/** @param {Asked} act */
function forecast({ preflight, problem, usualMs }) {
  if (!preflight) return problem ? null : h("p", { class: "quiet" }, "Asking what would happen…");
  const pauses = preflight.partitions.map((partition) => partition.predicted_ms ?? usualMs).filter((ms) => ms !== null);
  const pause =
    pauses.length > 0 &&
    ` Predicted pause of the output: ${took(Math.max(...pauses))}${pauses.length > 1 ? " each" : ""}.`;
  return [
    h(
      "p",
      null,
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
    (!hasToken() || act.isRefused) &&
      h(
        "label",
        null,
        `Your token (role ${act.name === "forget-device" ? "admin" : "operate"}; forgotten when you leave this page)`,
        h("input", { name: "token", type: "password", required: true, autocomplete: "off" }),
      ),
    h(
      "details",
      { key: "command" },
      h("summary", null, "The same as a command"),
      commands(act).map((line) => h("pre", { tabindex: 0 }, shown(line))),
    ),
  );
}

/** @param {Operation} operation */
function result(operation) {
  const goes = operation.state === "running";
  const steps = operation.steps.map((step) =>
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
