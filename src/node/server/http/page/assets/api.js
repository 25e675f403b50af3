// Asks the node that served this page.

import { flawOf, session, signOut } from "./session.js";

/** The node wants a token, or a better one. */
export class Refused extends Error {}

/** The node answered that it cannot do this. */
export class Problem extends Error {
  /**
   * @param {number} status
   * @param {any} body
   */
  constructor(status, body) {
    super(typeof body?.detail === "string" ? body.detail : `HTTP ${status}`);
    this.status = status;
    this.body = body;
  }
}

/** The result of a query counts as current up to this age. */
export const FRESH_MS = 5000;
const TIMEOUT_MS = 10_000;

/** @param {unknown} error of a request */
export function reasonOf(error) {
  return error instanceof Problem || error instanceof Refused ? error.message : "no answer from the node";
}

/**
 * The answer to a request; throws where it is none.
 * @param {string} path
 * @param {string} token
 * @param {RequestInit} options
 */
async function ask(path, token, options) {
  if (flawOf(token)) throw new Refused(flawOf(token));
  const headers = new Headers(options.headers);
  if (token) headers.set("Authorization", `Bearer ${token}`);
  const answer = await fetch(path, { ...options, headers });
  if (answer.ok) return answer;
  const problem = new Problem(answer.status, await answer.json().catch(() => null));
  if (answer.status === 401 || answer.status === 403) throw new Refused(problem.message, { cause: problem.body?.type });
  throw problem;
}

/**
 * Asks with the token of the sign-in. A refusal ends the sign-in, whichever request meets it.
 * @param {string} path
 * @param {RequestInit} options
 */
async function read(path, options) {
  const token = session.readToken;
  try {
    return await ask(path, token, options);
  } catch (error) {
    const isNews = error instanceof Refused && token === session.readToken && session.refusal === null;
    // That a token is needed is no mistake of somebody who has not given one yet.
    if (isNews) signOut(token || error.cause === "auth_not_configured" ? error.message : "");
    throw error;
  }
}

/**
 * Keeps the token if the node accepts it.
 * @param {string} token
 */
export async function signIn(token) {
  try {
    await ask("/v1/status", token, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    Object.assign(session, { readToken: token, refusal: null });
  } catch (error) {
    if (!session.readToken) signOut(reasonOf(error));
  }
}

/**
 * A document; throws if none came in time.
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @returns {Promise<any>}
 */
export async function get(path, signal) {
  const timeout = AbortSignal.timeout(TIMEOUT_MS);
  return (await read(path, { signal: signal ? AbortSignal.any([signal, timeout]) : timeout })).json();
}

/**
 * A document from the replicas. If some of them are not up to date, as without Kafka, it has their last known state.
 * @param {string} path with parameters, but without `max_age`
 * @param {AbortSignal} [signal]
 * @returns {Promise<any>}
 */
export async function query(path, signal) {
  try {
    const answer = await get(`${path}&max_age=${FRESH_MS}ms`, signal);
    if (answer.complete) return answer;
  } catch (error) {
    if (!(error instanceof Problem)) throw error;
  }
  return get(`${path}&max_age=365d`, signal);
}

/**
 * Reads every page of the history.
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @returns {Promise<any>}
 */
export async function allPages(path, signal) {
  const all = await get(path, signal);
  while (all.next) {
    const page = await get(`${path}&${new URLSearchParams({ cursor: all.next })}`, signal);
    for (const list of ["events", "outages", "incidents", "operations", "device_changes"])
      all[list] = [...(all[list] ?? []), ...(page[list] ?? [])];
    all.next = page.next;
  }
  return all;
}

/**
 * @param {string} cluster any other cluster refuses the request
 * @param {string} path
 * @param {object} body
 * @param {string} id the same request, sent again, is done once
 * @param {string} token
 * @returns {Promise<any>}
 */
export async function post(cluster, path, body, id, token) {
  const headers = { "Content-Type": "application/json", "Idempotency-Key": id, "Hotspare-Cluster": cluster };
  return (
    await ask(path, token, {
      method: "POST",
      headers,
      body: JSON.stringify(body),
      signal: AbortSignal.timeout(30_000),
    })
  ).json();
}

/**
 * Reads `/v1/events` until it ends, or until nothing came for so long.
 * @param {number} silenceMs
 * @param {(kind: string, data: any) => void} take
 */
export async function events(silenceMs, take) {
  const silence = new AbortController();
  let timer = setTimeout(() => silence.abort(), silenceMs);
  try {
    const headers = { Accept: "text/event-stream" };
    const answer = await read("/v1/events?gzip", { headers, signal: silence.signal });
    const reader = answer.body?.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let part = await reader?.read(); part && !part.done; part = await reader?.read()) {
      clearTimeout(timer);
      timer = setTimeout(() => silence.abort(), silenceMs);
      // A document may be large and come in many parts: only the new one is searched for its end.
      const from = Math.max(0, rest.length - 1);
      rest += part.value;
      for (let end = rest.indexOf("\n\n", from); end >= 0; end = rest.indexOf("\n\n")) {
        const lines = rest.slice(0, end).split("\n");
        rest = rest.slice(end + 2);
        const field = (/** @type {string} */ name) =>
          lines
            .filter((line) => line.startsWith(`${name}:`))
            .map((line) => line.slice(name.length + 1).trimStart())
            .join("\n");
        if (field("data")) take(field("event"), JSON.parse(field("data")));
      }
    }
  } finally {
    clearTimeout(timer);
    silence.abort();
  }
}
