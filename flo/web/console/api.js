// Requests to the REST API, and the hook that repeats them.
//
// Paths are relative, as the application may be mounted under a prefix. Browsers log each answer
// with a status of 400 or more, so the pages ask in ways that also succeed for what is missing.

import { encoded, queryOf } from "./bytes.js";
import { current } from "./route.js";
import { ownKey, refused } from "./session.js";
import { useLayoutEffect, useRef, useState } from "./vendor/standalone.module.js";

const EVERY_MS = 2000;
const LATE_MS = 5000;
const GIVE_UP_MS = 30_000;
const KEY_PROBLEMS = ["no_key", "wrong_key", "too_many_wrong_keys"];

/** A request that failed. `status` is 0 if no answer came. */
export class Problem extends Error {
  constructor(message, { status = 0, code = null, ran = "unknown" } = {}) {
    super(message);
    Object.assign(this, { status, code, ran });
  }
}

/** A tag for paths: path`queues/${name}/dead` is "v1/queues/a%2Fb/dead". */
export function path(parts, ...names) {
  if (names.some((name) => name === "." || name === "..")) {
    throw new Problem('A browser cannot put the name "." or ".." into a URL.', { ran: "no" });
  }
  return `v1/${String.raw({ raw: parts }, ...names.map(encoded))}`;
}

export function inNamespace(query = {}) {
  const { namespace } = current();
  return { namespace: namespace === "default" ? null : namespace, ...query };
}

/** Keeps the digits of a version or counter that is too large for a number. */
const exact = (_, value, context) =>
  Number.isInteger(value) && !Number.isSafeInteger(value) ? (context?.source ?? value) : value;

/** `fetch` with this tab's key, or with `key`. If the tab's is refused, the console asks for one. */
export async function fetchWithKey(url, { key = ownKey(), headers, ...options }) {
  const sent = key ? { ...headers, Authorization: `Bearer ${key}` } : headers;
  const response = await fetch(url, { ...options, headers: sent, cache: "no-store" });
  if (response.status === 401 || response.status === 429) {
    const { code, detail } = await response.clone().json().catch(() => ({}));
    if (KEY_PROBLEMS.includes(code)) refused(key, { code, message: detail });
  }
  return response;
}

/** Calls `onEvent` with id and data of each server-sent message, until the answer ends. */
export async function follow(url, { signal, onOpen, onEvent }) {
  const response = await fetchWithKey(url, { signal });
  if (!response.ok) return;
  onOpen();
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    const events = (rest + part.value).split("\n\n");
    rest = events.pop();
    for (const event of events) {
      // With format=json the data is one line.
      const [, id, data] = /^id: (\S+)\ndata: (.*)$/s.exec(event) ?? [];
      if (id) onEvent(id, data);
    }
  }
}

/** Sends a request and returns the JSON of its answer, or of HEAD the headers. Throws a Problem. */
export async function request(method, target, options = {}) {
  const { query, json, body, headers, signal, asText, key } = options;
  const limit = AbortSignal.timeout(GIVE_UP_MS);
  let response, text;
  try {
    response = await fetchWithKey(target + queryOf(query ?? {}), {
      key,
      method,
      headers: json ? { "Content-Type": "application/json", ...headers } : headers,
      body: json ? JSON.stringify(json) : body,
      signal: signal ? AbortSignal.any([signal, limit]) : limit,
    });
    text = await response.text();
  } catch {
    throw new Problem("The node is not responding.", { code: "no_answer" });
  }
  if (response.ok && asText) return text;
  if (response.ok) return method === "HEAD" ? response.headers : JSON.parse(text, exact);
  const isOurs = response.headers.get("Content-Type")?.startsWith("application/problem+json");
  const problem = isOurs && text ? JSON.parse(text) : {};
  throw new Problem(problem.detail ?? `The server returned ${response.status} ${response.statusText}.`, {
    ...problem,
    status: response.status,
  });
}

/** The answer, or null in place of a 404. */
export const unlessMissing = (answer) =>
  answer.catch((error) => (error.status === 404 ? null : Promise.reject(error)));

const watchers = new Set();

/** Reads everything on the page again. */
export const refresh = () => watchers.forEach(({ ask }) => ask());

/** A request that changes something. Everything on the page is read again afterwards. */
export async function change(method, target, options) {
  // A read that has begun could go on to ask for what this deletes.
  watchers.forEach(({ rest }) => rest());
  try {
    return await request(method, target, options);
  } finally {
    refresh();
  }
}

/** Like `change`, in the chosen namespace. */
export const write = (method, target, options = {}) =>
  change(method, target, { ...options, query: inNamespace(options.query) });

/**
 * Calls `load` now, and two seconds after each answer while the page is visible.
 *
 * `load` gets a function for GET requests in the chosen namespace, whose `plain` names none and
 * whose `with` is `request`. The result has the latest `data`, which stays when an `error`
 * comes, the time `at` which it came, and `late` while an answer is overdue.
 */
export function useLive(load, inputs = []) {
  const [state, setState] = useState({});
  useLayoutEffect(() => {
    let asking, next, overdue;
    const stop = () => {
      asking?.abort();
      clearTimeout(next);
      clearTimeout(overdue);
    };
    const ask = async () => {
      stop();
      const { signal } = (asking = new AbortController());
      const get = (target, query) => get.plain(target, inNamespace(query));
      get.plain = (target, query) => request("GET", target, { query, signal });
      get.with = (method, target, options) => request(method, target, { ...options, signal });
      overdue = setTimeout(() => setState((old) => ({ ...old, late: true })), LATE_MS);
      let update;
      try {
        const data = await load(get);
        update = () => ({ data, at: Date.now() });
      } catch (error) {
        if (!(error instanceof Problem)) reportError(error);
        update = ({ data, at }) => ({ data, at, error });
      }
      if (signal.aborted) return;
      setState(update);
      rest();
    };
    const rest = () => {
      stop();
      next = setTimeout(askIfVisible, EVERY_MS);
    };
    const askIfVisible = () => document.hidden || ask();
    ask();
    const watcher = { ask, rest };
    watchers.add(watcher);
    document.addEventListener("visibilitychange", askIfVisible);
    return () => {
      stop();
      watchers.delete(watcher);
      document.removeEventListener("visibilitychange", askIfVisible);
    };
  }, inputs);
  return state;
}

/** The queue or stream of this name from its list, where it is first among those that begin so. */
export async function find(get, kind, name, query) {
  const page = await get(`v1/${kind}s`, { prefix: name, limit: 1, ...query });
  return page[`${kind}s`].find((each) => each[kind] === name) ?? null;
}

const RATE_OVER_MS = 10_000;

/** Returns a function that tells how fast a named total has grown lately; null at first. */
export function useRates(at) {
  const seen = useRef(new Map()).current;
  return (name, total) => {
    if (total == null) return null;
    const points = seen.get(name) ?? [];
    seen.set(name, points);
    if (points.at(-1)?.at !== at) points.push({ at, total });
    while (points.length > 2 && at - points[0].at > RATE_OVER_MS) points.shift();
    const [first] = points;
    return at - first.at < EVERY_MS / 2 ? null : ((total - first.total) * 1000) / (at - first.at);
  };
}
