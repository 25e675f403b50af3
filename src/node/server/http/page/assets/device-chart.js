// The chart of a series' windows.

import { h } from "./dom.js";
import { clock, counted, shown, value } from "./text.js";

/** @typedef {import("hotspare-api").WindowDoc} Window */

const [WIDTH, HEIGHT, EDGE] = [1000, 100, 8];

/**
 * A bar for the consumption in each window. A meter's total only climbs, and says little.
 * @param {string} metric
 * @param {Window[]} list
 */
export function consumptionChart(metric, list) {
  const bar = (/** @type {Window} */ window) => {
    const increase = window.increase ?? 0;
    return { ...window, min: Math.min(increase, 0), max: Math.max(increase, 0), mean: increase };
  };
  return chart(`${metric}, its consumption`, list.filter((window) => typeof window.increase === "number").map(bar), []);
}

/**
 * Each window as a box from its least to its most, as far as it has come, its mean as a line, and the last readings as they
 * came in.
 * @param {string} metric
 * @param {Window[]} list
 * @param {[number, number][]} points
 */
export function chart(metric, list, points) {
  const from = Math.min(...list.map((window) => window.window_start_ms));
  const to = Math.max(...list.map((window) => window.window_end_ms));
  const inside = points.filter(([ms]) => ms >= from && ms <= to).sort(([a], [b]) => a - b);
  const numbers = [...list.flatMap((window) => [window.min, window.max]), ...inside.map(([, last]) => last)].filter(
    (number) => number !== null,
  );
  if (numbers.length === 0) return h("p", { class: "quiet" }, "There is nothing to draw.");
  const [low, high] = [Math.min(...numbers), Math.max(...numbers)];
  const x = (/** @type {number} */ ms) => (((ms - from) / (to - from)) * WIDTH).toFixed(1);
  const y = (/** @type {number} */ number) =>
    (high === low ? HEIGHT / 2 : HEIGHT - EDGE - ((number - low) / (high - low)) * (HEIGHT - 2 * EDGE)).toFixed(1);
  const boxes = list
    .filter((window) => window.min !== null)
    .flatMap((window) => {
      const [left, right] = [x(window.window_start_ms), x(window.window_end_ms)];
      const now = window.final ? right : x(window.last_ms);
      const [top, bottom] = [Number(y(window.max ?? high)) - 1, Number(y(window.min ?? low)) + 1];
      const mean = window.mean === null ? null : y(window.mean);
      return [
        h("path", { class: "rest", d: `M${left} ${top}H${right}V${bottom}H${left}z` }),
        h("path", { class: "range", d: `M${left} ${top}H${now}V${bottom}H${left}z` }),
        mean !== null && h("path", { class: "mean", d: `M${left} ${mean}H${now}` }),
      ];
    });
  const way = inside.map(([ms, last]) => `${x(ms)} ${y(last)}`).join("L");
  const latest = inside.at(-1);
  const label = `${counted(list.length, "window")} of ${shown(metric)}, from ${value(low)} to ${value(high)}`;
  return h(
    "div",
    { class: "chart" },
    h("div", { class: "scale" }, h("span", null, value(high)), high > low && h("span", null, value(low))),
    h(
      "svg",
      { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": label },
      boxes,
      way && h("path", { class: "way", d: `M${way}` }),
      latest && h("path", { class: "last", d: `M${x(latest[0])} ${y(latest[1])}h0` }),
    ),
    h("span", { class: "from" }, clock(from)),
    h("span", { class: "to" }, clock(to)),
  );
}
