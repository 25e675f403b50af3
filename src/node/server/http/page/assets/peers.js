// Takes the reader to another node when this one is silent.

import { pageAt, silentFor } from "./feed.js";
import { leaveToken } from "./handover.js";
import { placeWith } from "./place.js";

/** After so long without an answer the page looks for another node. A node that was only restarted is back before. */
const ELSEWHERE_MS = 4000;
const CHECK_MS = 500;
const TIMEOUT_MS = 2000;

/**
 * Loads a hidden document whose security policy admits the nodes that are known now. Returns null if that fails.
 * @returns {Promise<HTMLIFrameElement | null>}
 */
async function loadFrame() {
  const frame = Object.assign(document.createElement("iframe"), { hidden: true, src: "/assets/peers.html" });
  await new Promise((done) => {
    frame.onload = done;
    setTimeout(done, TIMEOUT_MS);
    document.body.append(frame);
  });
  if (frame.contentDocument?.title === "peers") return frame;
  frame.remove();
  return null;
}

/**
 * The page, if its node serves it in time. Scripts may not read from another origin, but an image shows whether it came.
 * @param {Document} from
 * @param {string} page
 * @returns {Promise<string>}
 */
const answers = (from, page) =>
  new Promise((found, failed) => {
    const picture = from.createElement("img");
    picture.onload = () => found(page);
    picture.onerror = failed;
    picture.src = `${page}assets/icon.svg`;
    setTimeout(failed, TIMEOUT_MS);
  });

/**
 * Once the node is silent, continues at the first other one that answers, unless `mayLeave` says no.
 * @param {import("./feed.js").State} state
 * @param {() => boolean} mayLeave
 */
export async function moveOn(state, mayLeave) {
  /** @type {Window | null} */
  let peers = null;
  let admitted = "";
  for (;;) {
    const pages = (state.status?.nodes ?? []).flatMap((node) => pageAt(node.http_address) ?? []);
    const frame = !silentFor(state) && String(pages) !== admitted && (await loadFrame());
    if (frame) {
      peers?.frameElement?.remove();
      [peers, admitted] = [frame.contentWindow, String(pages)];
    }
    const from = peers?.document;
    if (from && silentFor(state) >= ELSEWHERE_MS) {
      const others = pages.filter((page) => page !== `${location.origin}/`);
      const found = await Promise.any(others.map((page) => answers(from, page))).catch(() => null);
      if (found && peers && state.status && silentFor(state) && mayLeave()) {
        const [slot, at] = [state.status.self.slot, String(Math.round(scrollY))];
        return location.assign(found + placeWith({ from: slot, at, ticket: await leaveToken(peers, found) }));
      }
    }
    await new Promise((done) => setTimeout(done, CHECK_MS));
  }
}
