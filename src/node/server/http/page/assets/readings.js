// What happens to the input: readings a second by outcome, and why some do not count.

import { h } from "./dom.js";
import { shown, whole } from "./text.js";

/** @param {number} perSecond */
const rate = (perSecond) => (perSecond > 0 && perSecond < 10 ? perSecond.toFixed(2) : whole(Math.round(perSecond)));

/** @param {import("hotspare-api").StatusDoc} status */
export function readings({ readings }) {
  if (!readings) return [h("p", { class: "quiet" }, "No node reports its readings yet.")];
  const { refusals, refusing } = readings;
  const rates = Object.entries({
    Counted: readings.counted_per_s,
    Late: readings.late_per_s,
    Rejected: readings.rejected_per_s,
    Skipped: readings.skipped_per_s,
  }).map(([name, value]) => h("div", null, h("dt", null, name), h("dd", null, rate(value))));
  const parts = [h("dl", { class: "rates" }, rates)];
  if (refusals) {
    const share = `${whole(refusals.refused)} of the last ${whole(refusals.total)} readings were not counted; the most common reason is `;
    parts.push(
      h("p", null, share, h("code", null, shown(refusals.reason)), `. Repair: ${shown(refusals.repair)}.`),
      h("p", { class: "quiet" }, h("code", null, "hotspare dead-letters"), " shows them."),
    );
  }
  if (readings.idle_losses) parts.push(h("p", null, `${shown(readings.idle_losses.text)}.`));
  if (refusing && !refusals?.degraded) {
    const where = `${refusing.partitions.length === 1 ? "partition" : "partitions"} ${refusing.partitions.join(", ")}`;
    parts.push(h("p", null, `Most readings of ${where} did not count.`));
  }
  if (!readings.complete) parts.unshift(h("p", null, "This is incomplete: some partitions do not report."));
  return parts;
}
