// The recent alarm events of the device that is looked up.

import { get } from "./api.js";
import { h, row, table } from "./dom.js";
import { framed, panel } from "./panel.js";
import { quiet } from "./sign.js";
import { cellsOf, clock, shown, valuesOf, words } from "./text.js";

/** @typedef {{ events: import("hotspare-api").AlarmDoc[], sinceMs: number, cursor: string, isAtEnd: boolean }} Events */

const HEADS = ["Time", "Alarm", "Metric", "Event", "Value"];
const SHOWN_MAX = 20;
const DAY_MS = 86_400_000;

/**
 * Reads the next part of the alarm topic.
 * @param {string} path
 * @param {AbortSignal} signal
 * @param {Events | null} earlier
 * @returns {Promise<Events>}
 */
async function load(path, signal, earlier) {
  const sinceMs = earlier?.sinceMs ?? Date.now() - DAY_MS;
  const page = await get(`${path}&${earlier ? `cursor=${earlier.cursor}` : `since_ms=${sinceMs}`}`, signal);
  const events = [...(earlier?.events ?? []), ...page.records.map((/** @type {any} */ record) => record.value)];
  return { events: events.slice(-SHOWN_MAX), sinceMs, cursor: page.next, isAtEnd: page.is_at_end };
}

/** @param {string} device */
export function deviceEvents(device) {
  const found = panel(`/v1/alarm-events?${new URLSearchParams({ device })}`, { load });
  return [h("h3", null, "Alarm events"), framed(found, "the alarm events", eventTable)];
}

/** @param {Events} found */
function eventTable({ events, sinceMs, isAtEnd }) {
  const rows = events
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
  const complete = rows.length > 0 ? `The newest since ${clock(sinceMs)}:` : `None since ${clock(sinceMs)}.`;
  return [
    quiet(isAtEnd ? complete : "Still reading: newer events may follow."),
    rows.length > 0 && table("Recent alarm events", HEADS, rows),
  ];
}
