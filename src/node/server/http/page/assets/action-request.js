// The request of an operation: as a body, as a preview, and as commands.

/**
 * @typedef {object} Request
 * @property {string} cluster
 * @property {"switchover" | "drain" | "undrain" | "pause" | "resume" | "forget-device"} name
 * @property {string} on the partition, the slot, the device, or the cluster
 * @property {boolean} isOfPartition
 * @property {string} to
 * @property {string} lasts
 * @property {string} reason
 */

/** @param {Request} request */
function fields({ name, on, isOfPartition, to, lasts }) {
  const partition = isOfPartition ? { partition: Number(on) } : {};
  return {
    switchover: { partitions: [Number(on)], ...(to && { to }) },
    drain: { slot: on },
    undrain: { slot: on },
    pause: { for: lasts },
    resume: partition,
    "forget-device": { device: on },
  }[name];
}

/** @param {Request} request */
export function previewPath(request) {
  const parameters = Object.entries(fields(request)).map(([name, value]) => [
    name,
    Array.isArray(value) ? `[${value}]` : `${value}`,
  ]);
  return `/v1/preflight/${request.name}?${new URLSearchParams(parameters)}`;
}

/** @param {Request} request */
export const body = (request) => ({ ...fields(request), ...(request.reason && { reason: request.reason }) });

/**
 * A word of a shell.
 * @param {string} text
 */
const quoted = (text) => (/^[\w./:-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`);

/** @param {Request} act */
export function commands(act) {
  const reason = act.reason
    ? ` --reason ${quoted(act.reason)}`
    : act.name === "drain" || act.name === "pause"
      ? " --reason TEXT"
      : "";
  const on = {
    switchover: ` ${act.on}${act.to && ` --to ${quoted(act.to)}`}`,
    drain: ` ${quoted(act.on)}`,
    undrain: ` ${quoted(act.on)}`,
    pause: ` --for ${act.lasts}`,
    resume: act.isOfPartition ? ` --partition ${act.on}` : "",
    "forget-device": ` ${quoted(act.on)}`,
  }[act.name];
  const server = location.origin === "http://127.0.0.1:7401" ? "" : ` --server ${location.origin}`;
  const curl = `curl -X POST ${location.origin}/v1/${act.name} -H 'Content-Type: application/json' -H ${quoted(`Hotspare-Cluster: ${act.cluster}`)} -H "Authorization: Bearer $TOKEN" -d ${quoted(JSON.stringify(body(act)))}`;
  return [`hotspare ${act.name}${on}${reason}${server} --cluster ${quoted(act.cluster)} --token-file FILE`, curl];
}
