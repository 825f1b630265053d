// Client of the broker's HTTP API. The admin token is stored for this browser tab only.

import { caller } from "./caller.js";
import { RequestError, decoded } from "./words.js";

let token = sessionStorage.getItem("token") ?? "";

export const password = () => token;
export function keepToken(text) {
  token = text.trim();
  sessionStorage.setItem("token", token);
}
/** Returns the token as UTF-8, because `fetch` takes one character for each byte. HTTP allows no control characters. */
const headerToken = () => String.fromCharCode(...new TextEncoder().encode(token.replace(/(?!\t)\p{Cc}/gu, "\ufffd")));

/** Stores the token from a link printed by `dunlin dashboard`, and removes it from the address bar and the history. */
export function takeToken() {
  const [, given] = location.hash.match(/^#token=(.+)$/) ?? [];
  if (!given) return false;
  keepToken(decoded(given));
  history.replaceState(null, "", location.pathname + location.search);
  return true;
}

let isReading = true;
/** Holds back all further GET requests of this document, because its token is about to end. */
export function stopReading() {
  isReading = false;
}
/** Never settles after `stopReading`. */
const mayRead = () => isReading || new Promise(() => {});

/** Returns a handler for the failure of a transfer, which the browser reports without a reason. */
const interrupted = (signal, message = "The connection was lost.") => () => {
  throw signal?.aborted ? signal.reason : new RequestError(message, 0);
};

async function request(method, path, { signal, body, base = "api/v1/" } = {}) {
  if (method === "GET") await mayRead();
  const sentToken = token;
  const headers = { "Content-Type": "application/json", ...(token && { Authorization: "Bearer " + headerToken() }) };
  const hasBody = ["POST", "PUT", "PATCH"].includes(method);
  const options = { method, headers, signal, body: hasBody ? JSON.stringify(body ?? {}) : undefined };
  const response = await fetch(base + path, options).catch(interrupted(signal, "The broker does not respond."));
  if (response.ok) return response;
  if (response.status === 401 && method === "GET") {
    await mayRead();
    if (token !== sentToken) return request(method, path, { signal, base });
  }
  const text = await response.text().catch(interrupted(signal));
  let error = text.trim(), details = {};
  try { ({ error, ...details } = JSON.parse(text)); } catch { /* A proxy may answer with plain text. */ }
  throw new RequestError(error || `HTTP status ${response.status}`, response.status, details);
}

const json = async (response, signal) => (response.status === 204 ? null : response.json().catch(interrupted(signal)));
export const get = async (path, signal) => json(await request("GET", path, { signal }), signal);
/**
 * Calls an operation that the caller may use. `parameters` fill the placeholders of its path, and the others become the
 * query. Changes go through `actions.js`, so call this only for checks and previews.
 */
export async function callOperation(id, parameters = {}, body = {}, signal = undefined) {
  const { method, path } = caller.operations[id], rest = { ...parameters };
  const filled = path.replace(/\{(\w+)\}/g, (_, name) => {
    delete rest[name];
    return encodeURIComponent(parameters[name]);
  });
  return json(await request(method, filled + query(rest), { body, signal }), signal);
}
/** Requests to the routes for signing in, which are outside the API and need no token. */
export const getPublic = async (path) => json(await request("GET", path, { base: "" }));
export const postPublic = async (path, body) => json(await request("POST", path, { body, base: "" }));
/** Requests a response of any length as a `Blob`. */
export const getFile = async (path) => (await request("GET", path)).blob().catch(interrupted(null, "The download was interrupted."));

/** Builds a query string. Leaves out empty values, and repeats a parameter for each value of an array. */
export const query = (parameters) => "?" + new URLSearchParams(Object.entries(parameters)
  .flatMap(([name, values]) => [values].flat().filter((value) => value || value === 0).map((value) => [name, value])));

/** Requests an event stream from the API. Yields its events as `[name, data]`, until the stream ends. */
export async function* stream(path, signal) {
  const { body } = await request("GET", path, { signal });
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  const read = () => reader.read().catch(interrupted(signal));
  for (let text = "", part; !(part = await read()).done;) {
    const events = (text + part.value).split("\n\n");
    text = events.pop();
    for (const event of events) {
      const fields = Object.fromEntries(event.split("\n").map((line) => line.split(/: ?(.*)/s, 2)));
      // The token was revoked. The next request fails, and asks for a new one.
      if (fields.event === "error") return;
      if (fields.data) yield [fields.event, JSON.parse(fields.data)];
    }
  }
}

/** Passes the events of an event stream to `take`. Reopens the stream when it ends, until the user leaves the page. */
export async function follow(signal, path, take) {
  while (!signal.aborted) {
    try {
      for await (const [event, data] of stream(path, signal)) take(data, event);
    } catch (error) {
      if (error.status !== 0) throw error;
      await new Promise((resolve) => setTimeout(resolve, 2000));
    }
  }
}
