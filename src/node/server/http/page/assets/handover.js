// Takes the token of the sign-in along to another node. The address carries only a ticket that works once, because the browser's history keeps it.

import { signIn } from "./api.js";
import { place, setPlace } from "./place.js";
import { session } from "./session.js";

/**
 * Leaves the token at another node, and returns the ticket for it. Without a ticket, that node asks for the token.
 * A token that was entered for a change stays behind.
 * @param {Window} from a frame that may reach that node
 * @param {string} page
 */
export async function leaveToken(from, page) {
  const { readToken } = session;
  if (!readToken) return "";
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  const ticket = Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
  try {
    const signal = AbortSignal.timeout(2000);
    await from.fetch(`${page}handover/${ticket}`, { method: "POST", mode: "no-cors", body: readToken, signal });
    return ticket;
  } catch {
    return "";
  }
}

/** Signs in with the token that the page of another node has left here. */
export async function redeemTicket() {
  const ticket = place("ticket");
  if (!ticket) return;
  setPlace({ ticket: "" });
  const options = { method: "DELETE", signal: AbortSignal.timeout(10_000) };
  const answer = await fetch(`/handover/${encodeURIComponent(ticket)}`, options).catch(() => null);
  if (answer?.ok) await signIn(await answer.text());
}
