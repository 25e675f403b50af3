// The device table: its counts, and the row of the device that is looked up.

import { get } from "./api.js";
import { h } from "./dom.js";
import { place } from "./place.js";
import { shown, whole } from "./text.js";

/** @type {import("hotspare-api").RowDoc | null} */
let seen = null;

/** @param {string} device */
export async function fetchRow(device) {
  // The banner reports a table that cannot be read.
  seen = device ? await get(`/v1/devices/row?${new URLSearchParams({ device })}`).catch(() => null) : null;
}

/** @param {import("hotspare-api").StatusDoc} status */
export function deviceRow({ devices }) {
  if (!devices) return [];
  const { rows, counts } = devices;
  const excluded = Object.entries(counts?.excluded ?? {}).map(
    ([rule, count]) => `; ${shown(rule)} excludes ${whole(count)}`,
  );
  const totals = `Device table: ${whole(rows)} listed, ${whole(counts?.missing)} missing, ${whole(counts?.unlisted)} unlisted`;
  const parts = [h("p", { class: "quiet" }, totals, excluded, ".")];
  if (seen?.device !== place("device")) return parts;
  const { cells, defaults, listed } = seen;
  const cell = (/** @type {[string, unknown]} */ [name, content]) =>
    h(
      "div",
      null,
      h("dt", null, shown(name), defaults.includes(name) && " (default)"),
      h("dd", null, shown(String(content))),
    );
  if (!listed) parts.push(h("p", null, "This device is not listed."));
  return [...parts, h("dl", { class: "rates" }, Object.entries(cells).map(cell))];
}
