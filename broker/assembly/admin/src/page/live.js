// Connection to the broker: receives statistics every second and detects when the broker is unreachable.
//
//   opening ──response──▶ live ──no data or error──▶ lost ──response──▶ live
//      ├──401──▶ login ──token──▶ opening
//      ├──403──▶ forbidden ──retry──▶ opening
//      └──503──▶ starting ──▶ opening
//
// The statistics are closed to the callers of a tenant, so their dashboard repeats `GET me` instead.
//
// Hidden tabs close their stream, because browsers allow only six connections per host for all tabs together.

import { get, stream } from "./api.js";
import { caller, may } from "./caller.js";
import { RequestError } from "./words.js";

/** Time without data in milliseconds after which the connection counts as lost. Statistics arrive every second. */
const SILENCE_TIMEOUT = 6000;
/** Pause in milliseconds between the checks of a tenant's connection. */
const CHECK_PAUSE = 2000;
const RETRY_SECONDS = [1, 2, 4, 8];
const HIDDEN = "page hidden";

export const live = {
  state: "opening", problem: "",
  /** Time when the broker last sent data, and time of the next connection attempt. */
  lastContact: 0, nextAttempt: 0,
  /** Response to `GET overview`, kept up to date by events. It stays null for the callers of a tenant. */
  overview: null,
};

/** Returns the names of the nodes that respond. @returns {string[]} */
export const nodeNames = () => live.overview?.nodes.map(({ name }) => name) ?? [];

let wake = () => {};
/** Reconnects at once if the dashboard is not connected. If it is, the broker has rejected its token, and the login appears. */
export const reconnect = () => wake();

/** Keeps the connection to the broker open. Calls `tell` with "state", or with the name and data of an event. Never returns. */
export async function run(tell) {
  const setState = (state, problem = "") => {
    Object.assign(live, { state, problem });
    tell("state");
  };
  for (let failed = 0;;) {
    try {
      await listen(tell, setState);
      failed = 0;
    } catch (error) {
      if (!(error instanceof RequestError)) console.error(error);
      const pause = RETRY_SECONDS[Math.min(failed++, RETRY_SECONDS.length - 1)] * 1000;
      live.nextAttempt = Date.now() + pause;
      if (error.status === 401) setState("login", error.message);
      else if (error.status === 403) setState("forbidden", error.message);
      else if (error.details?.code === "starting" || (error.status === 503 && !live.lastContact)) setState("starting", error.message);
      else setState("lost", error.message);
      await sleep(["login", "forbidden"].includes(live.state) ? 2 ** 31 - 1 : pause);
    }
    if (document.hidden) await visible();
  }
}

const sleep = (pause) => new Promise((resolve) => { wake = resolve; setTimeout(resolve, pause); });
const visible = () => new Promise((resolve) => {
  document.addEventListener("visibilitychange", resolve, { once: true });
});

/** Reads events until their stream ends or the browser tab is hidden. Throws if the broker is unreachable or rejects the request. */
async function listen(tell, setState) {
  const stop = new AbortController(), { signal } = stop;
  const hide = () => document.hidden && stop.abort(HIDDEN);
  let silence;
  const resetTimeout = () => {
    clearTimeout(silence);
    silence = setTimeout(() => stop.abort(new RequestError("The broker stopped sending data.", 0)), SILENCE_TIMEOUT);
  };
  document.addEventListener("visibilitychange", hide);
  wake = () => stop.abort(new RequestError("The token is no longer valid.", 401));
  try {
    resetTimeout();
    await identify(signal);
    while (!may("watch_events")) {
      resetTimeout();
      live.lastContact = Date.now();
      if (live.state !== "live") setState("live");
      await new Promise((resolve) => setTimeout(resolve, CHECK_PAUSE));
      await identify(signal);
    }
    live.overview = await get("overview", signal);
    live.lastContact = Date.now();
    setState("live");
    for await (const [event, data] of stream("events", signal)) {
      resetTimeout();
      live.lastContact = Date.now();
      if (event === "overview") live.overview = data;
      tell(event, data);
    }
  } catch (error) {
    if (signal.reason !== HIDDEN) throw error;
  } finally {
    clearTimeout(silence);
    document.removeEventListener("visibilitychange", hide);
  }
}

/** Asks the broker who the caller is. */
async function identify(signal) {
  const me = await get("me", signal);
  if (caller.role && (me.role !== caller.role || me.tenant !== caller.tenant)) {
    // The pages and their data belong to the previous permissions.
    location.reload();
    throw new RequestError("Your permissions have changed.", 403);
  }
  Object.assign(caller, me);
  if (!may("list_tenants")) throw new RequestError(`The dashboard needs the role read. You have the role ${me.role}.`, 403);
}
