// Documents that no small cluster gives, made from one that it gave.

/**
 * @typedef {import("hotspare-api").StatusDoc} Status
 * @typedef {import("playwright-core").Page} Page
 */

/** What a name may be, as far as whoever gives names is concerned. */
export const NASTY = '<img src=x onerror="alert(1)">\n\u202e&amp;';

/**
 * The same cluster with so many partitions, of which the last has no active.
 * @param {Status} status
 * @param {number} count
 * @returns {Status}
 */
export function withPartitions(status, count) {
  const partitions = Array.from({ length: count }, (_, partition) => {
    const like = /** @type {Status["partitions"][number]} */ (status.partitions[partition % status.partitions.length]);
    return { ...like, partition, state: partition === count - 1 ? /** @type {const} */ ("no_active") : like.state };
  });
  const text = `no active for ${count - 1}`;
  const findings = [{ health: /** @type {const} */ ("outage"), code: null, text, runbook_url: null }];
  return { ...status, partitions, health: "outage", problems: [text], findings };
}

/**
 * The same cluster with nasty names, reasons and problems.
 * @param {Status} status
 * @returns {Status}
 */
export function withNastyNames(status) {
  const nasty = JSON.stringify(status).replaceAll('"hotspare-2"', JSON.stringify(NASTY));
  const pause = { by: NASTY, reason: NASTY, at: status.at, until: status.at };
  const text = `paused by ${NASTY}`;
  const findings = [{ health: /** @type {const} */ ("degraded"), code: null, text, runbook_url: null }];
  return { ...JSON.parse(nasty), cluster: NASTY, pause, health: "degraded", problems: [text], findings };
}

/**
 * Has the page get this document in the place of the node's.
 * @param {Page} page
 * @param {Status} status
 */
export async function serve(page, status) {
  const body = JSON.stringify(status);
  await page.route("**/v1/status", (route) => route.fulfill({ contentType: "application/json", body }));
  const events = `event: status\ndata: ${body}\n\n`;
  await page.route("**/v1/events*", (route) => route.fulfill({ contentType: "text/event-stream", body: events }));
}
