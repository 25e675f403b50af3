// Keeps the status up to date: by events, or else by asking again and again.

import { Problem, events, get } from "./api.js";
import { redeemTicket } from "./handover.js";
import { dropPanels } from "./panel.js";
import { session } from "./session.js";

/**
 * @typedef {object} State Everything that the page has received.
 * @property {import("hotspare-api").StatusDoc | null} status
 * @property {number} statusAt When the status arrived, by `performance.now()`.
 * @property {number} heardAt When the node last responded.
 * @property {number} silentTicks The timer ticks since then. Unlike the time, they stand still while the browser is busy or suspended.
 * @property {string} problem The error with which the node has answered the request for its status.
 * @property {number} updates Counts the signs of news in the history: its events, and new connections.
 * @property {boolean} [showsAll] Whether the history shows all its rows.
 * @property {number | null} chosen The change whose phases the history shows; null: the newest.
 * @property {Map<number, Record<string, number>>} phases The completed phases of pending changes.
 * @property {Map<number, number>} begun When the page first saw each pending change.
 */

/** A node sends its status every second; one that is silent for so long has died or is frozen. */
const SILENCE_MS = 4000;
const STALE_MS = 2500;
const TICK_MS = 250;
/** How often a node is asked that sends no events. */
const POLL_MS = 1000;
/** So many questions until events are tried again. */
const POLLS = 30;

/** @param {number} ms */
const sleep = (ms) => new Promise((done) => setTimeout(done, ms));

/** @returns {State} */
export function nothingKnown() {
  const times = { statusAt: 0, heardAt: performance.now(), silentTicks: 0 };
  return { status: null, ...times, problem: "", updates: 0, chosen: null, phases: new Map(), begun: new Map() };
}

/**
 * Removes all data, because it is of another cluster or may no longer be read.
 * @param {State} state
 */
export function forget(state) {
  Object.assign(state, nothingKnown());
  dropPanels(true);
}

/**
 * Follows the node for ever.
 * @param {State} state
 * @param {() => void} changed
 */
export async function follow(state, changed) {
  setInterval(() => state.silentTicks++, TICK_MS);
  const take = (/** @type {string} */ kind, /** @type {any} */ data) => {
    if (session.refusal !== null) throw new Error("signed out");
    [state.heardAt, state.silentTicks, state.problem] = [performance.now(), 0, ""];
    if (kind === "status") {
      if (state.status?.cluster !== data.cluster || state.status?.cluster_id !== data.cluster_id) forget(state);
      [state.status, state.statusAt] = [data, state.heardAt];
    }
    if (kind === "history") state.updates++;
    if (kind === "phase")
      state.phases.set(data.seq, {
        ...state.phases.get(data.seq),
        [data.phase]: data.ms,
      });
    changed();
  };
  await redeemTicket();
  for (;;) {
    try {
      while (session.refusal !== null) await sleep(100);
      take("status", await get("/v1/status"));
      try {
        await events(SILENCE_MS, take);
        await sleep(200);
      } catch (error) {
        if (!(error instanceof Problem)) throw error;
        // It has too many readers of events already.
        for (let count = 0; count < POLLS; count++) {
          await sleep(POLL_MS);
          take("status", await get("/v1/status"));
        }
      }
    } catch (error) {
      state.problem = error instanceof Problem ? error.message : "";
      changed();
      await sleep(500);
    }
    state.updates++;
  }
}

/**
 * For how long the node has not answered, in milliseconds; 0 while it does.
 * @param {State} state
 */
export function silentFor(state) {
  return state.silentTicks * TICK_MS > STALE_MS ? performance.now() - state.heardAt : 0;
}

/**
 * The page at the HTTP address of a node; null where it tells none that a link may lead to.
 * @param {string | null} address
 */
export function pageAt(address) {
  if (!address || !URL.canParse(address)) return null;
  const { origin, protocol } = new URL(address);
  return protocol === "http:" || protocol === "https:" ? `${origin}/` : null;
}
