// How names, numbers and times are written.

/**
 * Text from others, with everything that would not show, or would reorder what stands around it, written as an escape.
 * @param {string | null | undefined} text
 */
export function shown(text) {
  const escape = (/** @type {string} */ character) => {
    const known = { "\n": "\\n", "\r": "\\r", "\t": "\\t" }[character];
    const code = (character.codePointAt(0) ?? 0).toString(16);
    return known ?? (code.length > 4 ? `\\u{${code}}` : `\\u${code.padStart(4, "0")}`);
  };
  return (text ?? "").replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Cs}]/gu, escape);
}

/**
 * A name, in quotes if spaces at its ends would not show.
 * @param {string} name
 */
export function named(name) {
  return name === name.trim() ? shown(name) : `"${shown(name)}"`;
}

/**
 * `1 partition`, `6 partitions`.
 * @param {number} count
 * @param {string} what
 */
export function counted(count, what) {
  return `${whole(count)} ${what}${count === 1 ? "" : "s"}`;
}

/**
 * A whole number with its thousands apart.
 * @param {number | null | undefined} count
 */
export function whole(count) {
  return count === null || count === undefined ? "?" : count.toLocaleString("en").replaceAll(",", "\u202f");
}

/**
 * A time that something took: `0.8 ms`, `38 ms`, `1.7 s`, `3 min 5 s`.
 * @param {number | null | undefined} ms
 */
export function took(ms) {
  if (ms === null || ms === undefined) return "?";
  if (ms < 9.95) return `${ms.toFixed(1)} ms`;
  if (ms < 999.5) return `${Math.round(ms)} ms`;
  if (ms < 9950) return `${(ms / 1000).toFixed(1)} s`;
  const seconds = Math.round(ms / 1000);
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min ${seconds % 60} s`;
  const minutes = Math.round(seconds / 60);
  return `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
}

/**
 * An age in one unit: `7 s`, `3 min`, `5 h`, `2 d`.
 * @param {number} ms
 */
export function span(ms) {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 172_800) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86_400)} d`;
}

/** So many numbers of a list are shown. */
const LISTED = 10;

/**
 * `1, 2, 3`, or the first ones of a long list and how many follow.
 * @param {(string | number)[]} numbers
 */
export function listed(numbers) {
  if (numbers.length <= LISTED + 1) return numbers.join(", ");
  return `${numbers.slice(0, LISTED).join(", ")} and ${whole(numbers.length - LISTED)} more`;
}

/**
 * A sentence of the node, with times and long lists of partitions made readable. Names and quoted text stay as they are.
 * @param {string} text
 * @param {import("hotspare-api").StatusDoc} status
 */
export function sentence(text, { nodes }) {
  const readable = shown(text).replace(
    /".*"|\b(\d{4,}) ms\b|\b(\d{4}-\d\d-\d\dT[\d:.]+Z)|\b\d+(, \d+)+\b/g,
    (all, ms, time, list) => (ms ? span(Number(ms)) : time ? clock(time) : list ? listed(all.split(", ")) : all),
  );
  const word = readable.match(/^[a-z]+(?=[,:;]?( |$))/)?.[0];
  if (!word || nodes.some((node) => node.slot === word)) return readable;
  return readable.charAt(0).toUpperCase() + readable.slice(1);
}

/**
 * The time of day here, with the date if it is not today.
 * @param {string | number} at
 */
export function clock(at) {
  const time = new Date(at);
  const day =
    time.toDateString() === new Date().toDateString()
      ? ""
      : `${time.toLocaleDateString("en", { year: "numeric", month: "short", day: "numeric" })} `;
  return `${day}${time.toLocaleTimeString("en", { hourCycle: "h23" })}`;
}

/**
 * A word of the API for people: `process_dead` is `process dead`.
 * @param {string} name
 */
export function words(name) {
  return shown(name).replaceAll("_", " ");
}

/**
 * The value below which a share of the samples lies; undefined without samples.
 * @param {number[]} samples
 * @param {number} share
 */
export function quantile(samples, share) {
  const sorted = [...samples].sort((a, b) => a - b);
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * share))];
}

/**
 * A measured value with seven significant digits, or with all digits before the point.
 * @param {number | null | undefined} number
 */
export function value(number) {
  if (number === null || number === undefined) return "–";
  return String(Number(Math.abs(number) >= 1e5 ? number.toFixed(2) : number.toPrecision(7)));
}

/**
 * The value of an alarm, or the latest values that its rule has read.
 * @param {import("hotspare-api").AlarmDoc} alarm
 */
export function valuesOf(alarm) {
  const latest = Object.entries(alarm.latest ?? {}).map(([metric, number]) => `${shown(metric)} ${value(number)}`);
  return latest.length > 0 ? latest.join(", ") : value(alarm.value);
}

/**
 * The cells of the device table that a rule has read, to follow the value of its alarm.
 * @param {import("hotspare-api").AlarmDoc} alarm
 */
export function cellsOf(alarm) {
  const cells = Object.entries(alarm.row ?? {}).map(([column, cell]) => `${column} ${shown(String(cell))}`);
  return cells.length > 0 ? ` (${cells.join(", ")})` : "";
}
