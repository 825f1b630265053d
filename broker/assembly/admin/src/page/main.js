// Entry point of the dashboard: page routing, keyboard shortcuts and connection errors.
//
// Each page is a function in its own file. It receives a signal that is aborted when the page is left, requests data
// from the API, and returns its `body`. It may also return functions that handle changes: `select` (the rest of the
// address changed), `figures` (new statistics, every second), `overview` and `drop` (events from the broker), and
// `state` (the connection state changed).

import { $, fill, h } from "./dom.js";
import { takeToken } from "./api.js";
import { caller, mayOpen } from "./caller.js";
import { reconnect, live, run } from "./live.js";
import { blank, icon, notify } from "./parts.js";
import { account, finishSignIn, handleRejectedToken, linkSecret, signInForm } from "./sign-in.js";
import { RequestError, clock } from "./words.js";
import { alarms } from "./alarms.js";
import { audit } from "./audit.js";
import { bans } from "./bans.js";
import { bridges } from "./bridges.js";
import { clients } from "./clients.js";
import { cluster } from "./cluster.js";
import { explain } from "./explain.js";
import { messages } from "./messages.js";
import { overview } from "./overview.js";
import { presence } from "./presence.js";
import { queues } from "./queues.js";
import { refused } from "./refused.js";
import { rules } from "./rules.js";
import { settings } from "./settings.js";
import { streams } from "./streams.js";
import { tenantOverview, tenants } from "./tenants.js";
import { topics } from "./topics.js";
import { users } from "./users.js";

const pages = {
  overview: (signal) => (caller.tenant ? tenantOverview(signal) : overview(signal)),
  clients, topics, messages, queues, streams, rules, presence,
  cluster, refused, alarms, explain, bridges, users, bans, tenants, audit, settings,
};
/** Delay in milliseconds before a loading indicator appears. */
const LOADING_DELAY = 300;

let view = {}, left = new AbortController();

async function route() {
  const [wanted, ...rest] = location.hash.slice(1).split("?")[0].split("/").map(decodeURIComponent);
  const name = pages[wanted] && mayOpen(wanted) ? wanted : "overview";
  if (view.name !== name && !await open(name)) return;
  view.select?.(...rest);
}

/**
 * Opens a page. Returns whether it is shown, which is false if the user left it in the meantime or if it failed to
 * load.
 */
async function open(name) {
  const first = !view.name;
  left.abort();
  left = new AbortController();
  const { signal } = left;
  view = { name };
  markCurrent(name);
  const late = setTimeout(() => show([h("div.skeleton", { role: "status", "aria-label": "Loading" },
    [1, 2, 3, 4, 5].map(() => h("i")))]), LOADING_DELAY);
  try {
    const made = await pages[name](signal);
    if (signal.aborted) return false;
    view = { name, ...made };
    show(view.body);
    if (!first) $("main").focus({ preventScroll: true });
    return true;
  } catch (error) {
    if (signal.aborted) return false;
    if (!(error instanceof RequestError)) console.error(error);
    view = {};
    show([blank("Cannot load this page", error.message, h("button", { onclick: route }, "Retry"))]);
    return false;
  } finally {
    clearTimeout(late);
  }
}

function show(body) {
  $("main").replaceChildren(...body.filter(Boolean));
  scrollTo(0, 0);
}

function markCurrent(name) {
  document.title = name[0].toUpperCase() + name.slice(1) + " · Dunlin";
  for (const a of document.querySelectorAll("nav a:not(.brand)")) {
    a.setAttribute("aria-current", a.hash === "#" + name ? "page" : "false");
  }
  $("nav button").setAttribute("aria-expanded", "false");
}

// The functions below handle events from the broker and connection errors.

function handleEvent(what, data) {
  if (what !== "state") return view[what]?.(data);
  const { state } = live;
  document.body.dataset.link = state;
  status();
  if (caller.role) showCaller();
  if (state === "login") login();
  else if (state === "forbidden") showUnavailable("No access", live.problem);
  else if (state === "starting") showUnavailable("Broker is starting", live.problem.charAt(0).toUpperCase() + live.problem.slice(1) + ".");
  else if (state === "lost" && !live.lastContact) showUnavailable("Broker unreachable", live.problem);
  else if (state === "live" && !view.name) route();
  else view.state?.();
}

function showCaller() {
  $("#account").hidden = false;
  fill($("#account"), account());
  if (live.state !== "live") return;
  document.body.dataset.role = caller.role;
  for (const a of document.querySelectorAll("nav a")) a.hidden = !mayOpen(a.hash.slice(1));
}

function status() {
  const { state, lastContact, nextAttempt } = live, wait = Math.ceil((nextAttempt - Date.now()) / 1000);
  const words = {
    live: () => [icon("on"), "Live"],
    lost: () => [icon("bad"), `No connection since ${clock(lastContact)}. `,
      wait > 0 ? `Retrying in ${wait}\u00a0s.` : "Retrying."],
  };
  fill($("#link"), words[state]?.());
}

/**
 * Shows a message in place of the page while the broker is unavailable. The page opens as soon as the dashboard has
 * connected to the broker.
 */
function showUnavailable(title, text) {
  left.abort();
  view = {};
  fill($("main"), blank(title, text, h("button", { onclick: reconnect }, "Retry now")));
}

function login() {
  left.abort();
  view = {};
  if (caller.role) return handleRejectedToken();
  show([signInForm(reconnect)]);
  $("input[name=token]").focus();
}

// Shortcuts: `/` focuses the search, `j` and `k` move between rows, and Escape leaves a field or closes the panel.
function keyboard(event) {
  if ($("dialog")) return;
  const typing = event.target.matches("input:not([type=radio], [type=checkbox]), textarea, select");
  if (event.key === "Escape") {
    // By default, browsers clear search fields on Escape. This keeps their text.
    event.preventDefault();
    typing ? event.target.blur() : $("main .close")?.click();
  }
  if (typing || event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.key === "/") {
    event.preventDefault();
    $("main input[type=search]")?.focus();
  }
  const step = { j: 1, k: -1 }[event.key];
  if (!step) return;
  const rows = [...document.querySelectorAll("main [data-row]")].filter((row) => row.offsetParent);
  const at = rows.indexOf(document.activeElement);
  rows[at < 0 ? 0 : Math.min(Math.max(at + step, 0), rows.length - 1)]?.focus();
}

// The fragment of the address selects the page, so the skip link must not change it.
$(".skip").onclick = (event) => {
  event.preventDefault();
  $("main").focus();
};
$("nav button").onclick = ({ currentTarget: more }) =>
  more.setAttribute("aria-expanded", more.getAttribute("aria-expanded") !== "true");
addEventListener("hashchange", () => {
  if (takeToken() || linkSecret()) location.reload();
  else if (live.lastContact && ["live", "lost"].includes(live.state)) route();
});
// The Back button can restore a page from before a sign-out.
addEventListener("pageshow", ({ persisted }) => persisted && location.reload());
addEventListener("keydown", keyboard);
// Shows rejected requests as a notice. Errors of aborted requests are ignored, because their page was left.
addEventListener("unhandledrejection", (event) => {
  const error = event.reason;
  if (!(error instanceof RequestError) && error?.name !== "AbortError") return;
  event.preventDefault();
  if (error.status === 401) reconnect();
  else if (error instanceof RequestError) notify(error.message);
});
setInterval(() => live.state === "lost" && status(), 1000);
takeToken();
finishSignIn().then(() => run(handleEvent));
