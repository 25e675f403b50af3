// The open alarms of the partitions that this node holds.

import { Problem, get } from "./api.js";
import { h, row, table } from "./dom.js";
import { pageAt } from "./feed.js";
import { clock, listed, shown, whole } from "./text.js";

const HEADS = ["Alarm", "Device", "Metric", "Raised", "Value"];
const SHOWN_MAX = 50;
/** The route does not sort by time, so the newest are chosen among these. */
const FETCHED_MAX = 1000;

/** @type {{ answer: import("hotspare-api").AlarmsDoc | null, problem: string }} */
const seen = { answer: null, problem: "" };

export async function fetchAlarms() {
  try {
    Object.assign(seen, { answer: await get(`/v1/alarms?limit=${FETCHED_MAX}&max_age=5s`), problem: "" });
  } catch (error) {
    // The banner reports a node that does not respond.
    if (error instanceof Problem) Object.assign(seen, { answer: null, problem: error.message });
  }
}

/**
 * @param {import("hotspare-api").StatusDoc} status
 * @returns {import("./dom.js").Drawn[]}
 */
export function alarms(status) {
  const { answer, problem } = seen;
  if (!status.open_alarms) return [h("p", { class: "quiet" }, "No alarm is open.")];
  const total = h("p", null, `${whole(status.open_alarms)} open. `, h("code", null, "hotspare alarms"), " lists all.");
  if (!answer) return [total, h("p", { class: "quiet" }, shown(problem) || "Loading…")];
  const newest = answer.alarms.toSorted((a, b) => b.raised_ms - a.raised_ms).slice(0, SHOWN_MAX);
  const rows = newest.map((alarm) =>
    row(alarm.id, HEADS, [
      shown(alarm.alarm),
      shown(alarm.device),
      shown(alarm.metric ?? "all"),
      clock(new Date(alarm.raised_ms).toISOString()),
      alarm.reason === "silence" ? "silent" : String(alarm.value ?? ""),
    ]),
  );
  const links = answer.elsewhere.flatMap((address) => {
    const [href, node] = [pageAt(address), status.nodes.find((node) => node.http_address === address)];
    return href ? [" ", h("a", { href }, shown(node?.slot ?? address))] : [];
  });
  const others = h("p", { class: "quiet" }, `Other nodes have partition ${listed(answer.missing)}:`, ...links);
  return [total, ...(rows.length > 0 ? [table("Open alarms", HEADS, rows)] : []), ...(answer.complete ? [] : [others])];
}
