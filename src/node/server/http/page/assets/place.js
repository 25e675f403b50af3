// Where the reader is: the view, filters, the device, and how far down, kept in the part of the address after #, so that a reload or another node's
// page shows the same.

const names = /** @type {const} */ ([
  "view",
  "alarm",
  "labels",
  "after",
  "partitions",
  "history",
  "device",
  "metric",
  "from",
  "at",
  "ticket",
]);

/** @typedef {(typeof names)[number]} Name */

/** @param {Name} name */
export function place(name) {
  return new URLSearchParams(location.hash.slice(1)).get(name) ?? "";
}

/**
 * The part after # with a value changed.
 * @param {Partial<Record<Name, string>>} changes
 */
export function placeWith(changes) {
  const all = new URLSearchParams(location.hash.slice(1));
  for (const name of names) {
    const value = changes[name];
    if (value === "") all.delete(name);
    else if (value !== undefined) all.set(name, value);
  }
  const text = all.toString();
  return text ? `#${text}` : "";
}

/** @param {Partial<Record<Name, string>>} changes */
export function setPlace(changes) {
  history.replaceState(null, "", location.pathname + placeWith(changes));
}

export const VIEWS = { overview: "Overview", alarms: "Alarms", devices: "Devices", history: "History" };

/** The links in alerts name only a device. */
export function view() {
  if (Object.hasOwn(VIEWS, place("view"))) return place("view");
  if (place("device")) return "devices";
  return place("history") ? "history" : "overview";
}
