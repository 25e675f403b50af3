// The signs for good, doubtful and bad, and the notes beside data.

import { h } from "./dom.js";

const SHAPES = {
  ok: "M7 12.5l3.5 3.5L17 9",
  degraded: "M12 7v6M12 16.4v.2",
  outage: "M8 8l8 8M16 8l-8 8",
  lost: "M12 7v6M12 16.4v.2",
};

/**
 * A sign whose shape says the same as its colour.
 * @param {keyof typeof SHAPES} state
 */
export function sign(state) {
  const frame = {
    ok: h("circle", { cx: 12, cy: 12, r: 11 }),
    degraded: h("path", { d: "M12 1.5L23 21.5H1z" }),
    outage: h("path", { d: "M7.5 1h9L23 7.5v9L16.5 23h-9L1 16.5v-9z" }),
    lost: h("rect", { x: 2, y: 2, width: 20, height: 20, rx: 4 }),
  }[state];
  return h(
    "svg",
    { class: `sign ${state}`, viewBox: "0 0 24 24", "aria-hidden": "true" },
    frame,
    h("path", { class: "mark", d: SHAPES[state] }),
  );
}

/** @param {Parameters<typeof h>[2][]} content */
export const quiet = (...content) => h("p", { class: "quiet" }, ...content);

/** @param {string} text */
export const warning = (text) => h("p", { class: "problem" }, sign("degraded"), h("span", null, text));
