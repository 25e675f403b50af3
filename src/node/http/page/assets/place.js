// Where the reader is: filters, the device, and how far down, kept in the part of the address after #, so that a reload or another node's
// page shows the same.

const names = /** @type {const} */ (["partitions", "history", "device", "metric", "from", "at"]);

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
