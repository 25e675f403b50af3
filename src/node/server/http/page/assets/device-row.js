// The device table: its counts, and the row of the device that is looked up.

import { h } from "./dom.js";
import { framed, panel } from "./panel.js";
import { quiet } from "./sign.js";
import { shown, whole } from "./text.js";

/**
 * @param {import("hotspare-api").StatusDoc} status
 * @param {string} device
 */
export function deviceRow({ devices }, device) {
  if (!devices) return [];
  const { rows, counts } = devices;
  const excluded = Object.entries(counts?.excluded ?? {}).map(
    ([rule, count]) => `; ${shown(rule)} excludes ${whole(count)}`,
  );
  const totals = `Device table: ${whole(rows)} listed, ${whole(counts?.missing)} missing, ${whole(counts?.unlisted)} unlisted`;
  const counted = quiet(totals, excluded, ".");
  if (!device) return [counted];
  const found = panel(`/v1/devices/row?${new URLSearchParams({ device })}`);
  return [h("h3", null, "Row"), counted, framed(found, "the row", cellList)];
}

/** @param {import("hotspare-api").RowDoc} row */
function cellList({ cells, defaults, listed }) {
  const cell = (/** @type {[string, unknown]} */ [name, content]) =>
    h(
      "div",
      null,
      h("dt", null, shown(name), defaults.includes(name) && " (default)"),
      h("dd", null, shown(String(content))),
    );
  return [
    !listed && h("p", null, "This device is not listed."),
    h("dl", { class: "rates" }, Object.entries(cells).map(cell)),
  ];
}
