// The recent alarm events of the device that is looked up.

import { get } from "./api.js";
import { h, row, table } from "./dom.js";
import { cellsOf, clock, shown, valuesOf, words } from "./text.js";

const HEADS = ["Time", "Alarm", "Metric", "Event", "Value"];
const SHOWN_MAX = 20;
const DAY_MS = 86_400_000;

/** @param {string} device */
const unread = (device) => ({
  device,
  events: /** @type {import("hotspare-api").AlarmDoc[]} */ ([]),
  cursor: "",
  isAtEnd: false,
  isFetching: false,
  problem: "",
});
let seen = unread("");

/**
 * Reads the next part of the alarm topic.
 * @param {string} device
 */
export async function fetchEvents(device) {
  if (device !== seen.device) seen = unread(device);
  const own = seen;
  if (!device || own.isFetching) return;
  own.isFetching = true;
  try {
    const from = own.cursor ? `cursor=${own.cursor}` : `since_ms=${Date.now() - DAY_MS}`;
    const page = await get(`/v1/alarm-events?${from}&${new URLSearchParams({ device })}`);
    for (const record of page.records) own.events.push(record.value);
    Object.assign(own, {
      events: own.events.slice(-SHOWN_MAX),
      cursor: page.next,
      isAtEnd: page.is_at_end,
      problem: "",
    });
  } catch (error) {
    own.problem = error instanceof Error ? error.message : String(error);
  }
  own.isFetching = false;
}

/** @returns {import("./dom.js").Drawn[]} */
export function deviceEvents() {
  if (!seen.device) return [];
  const rows = seen.events
    .toReversed()
    .map((event) =>
      row(event.id + event.state, HEADS, [
        clock(event.time_ms),
        shown(event.alarm),
        shown(event.metric ?? "all"),
        [shown(event.state), h("small", null, words(event.reason) + (event.history ? ", from history" : ""))],
        valuesOf(event) + cellsOf(event),
      ]),
    );
  const complete =
    rows.length > 0 ? "The newest alarm events of the last 24 hours:" : "No alarm event in the last 24 hours.";
  const text = seen.problem
    ? `Alarm events may be missing: ${shown(seen.problem)}`
    : seen.isAtEnd
      ? complete
      : "Reading alarm events…";
  return [h("p", { class: "quiet" }, text), ...(rows.length > 0 ? [table("Recent alarm events", HEADS, rows)] : [])];
}
