// The reader's tokens. They are known for as long as the page is open, and stored nowhere.

import { shown } from "./text.js";

/** Only a token that the node has accepted is kept. The one for changes is never used to read. */
export const session = {
  readToken: "",
  changeToken: "",
  /** Why the page demands a sign-in, which may be empty; null while it may read. */
  refusal: /** @type {string | null} */ (null),
};

/** @param {string} refusal */
export function signOut(refusal) {
  Object.assign(session, { readToken: "", changeToken: "", refusal });
}

/**
 * Why a browser could not send this token; empty if it can.
 * @param {string} token
 */
export function flawOf(token) {
  const [character] = token.match(/[^!-~]/u) ?? [];
  return character ? `the token contains "${shown(character)}", which no token has. Copy it again` : "";
}
