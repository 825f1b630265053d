// Entry point of the dashboard: the list of pages, routing, keyboard shortcuts and connection errors.
//
// Each page is a function in its own file. It receives a signal that is aborted when the page is left, and returns its
// `body`, whose data comes from `loading.js` and whose changes go through `actions.js`. It may also return functions that
// handle changes: `select` (the rest of the address changed), `state` (the connection state changed), and events from the
// broker, such as `overview`.

import { $, fill, h } from "./dom.js";
import { takeToken } from "./api.js";
import { caller, may } from "./caller.js";
import { keepInAddress, rowPosition } from "./lists.js";
import { reconnect, live, run } from "./live.js";
import { blank, icon, notify, skeleton } from "./parts.js";
import { account, finishSignIn, handleRejectedToken, linkSecret, signInForm } from "./sign-in.js";
import { RequestError, addressPath, addressQuery, clock, decoded, sentence } from "./words.js";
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
import { tokens } from "./tokens.js";
import { topics } from "./topics.js";
import { users } from "./users.js";

/** All pages, in the order of the navigation. A caller gets those for which it may use all operations in `needs`. */
const PAGES = [
  { name: "overview", create: (signal) => (may("get_overview") ? overview : tenantOverview)(signal), needs: [] },
  { name: "clients", create: clients, needs: ["list_clients"] },
  { name: "topics", create: topics, needs: ["get_topic_tree", "list_topics"] },
  { name: "messages", create: messages, needs: ["watch_topics"] },
  { name: "queues", create: queues, needs: ["list_queues"] },
  { name: "streams", create: streams, needs: ["list_streams"] },
  { name: "rules", create: rules, needs: ["get_settings"] },
  { name: "presence", create: presence, needs: ["list_presence"] },
  { name: "refused", create: refused, needs: ["list_drops"], startsGroup: true },
  { name: "alarms", create: alarms, needs: ["list_alarms"] },
  { name: "explain", create: explain, needs: ["explain"] },
  { name: "cluster", create: cluster, needs: ["list_nodes"], startsGroup: true },
  { name: "bridges", create: bridges, needs: ["list_bridges", "list_plugins"], label: "Bridges, plugins" },
  { name: "users", create: users, needs: ["list_users", "list_rules"] },
  { name: "tokens", create: tokens, needs: ["list_tokens"] },
  { name: "bans", create: bans, needs: ["list_bans"] },
  { name: "tenants", create: tenants, needs: ["list_tenants", "get_settings"] },
  { name: "audit", create: audit, needs: ["list_audit_entries"] },
  { name: "settings", create: settings, needs: ["get_config", "get_settings"] },
];
/** Number of links that a narrow screen shows before the button "More". */
const FIRST_LINKS = 4;

let current = {}, left = new AbortController();

const ownPages = () => PAGES.filter(({ needs }) => needs.every(may));
const title = (name) => name[0].toUpperCase() + name.slice(1);
const symbol = (name) => h("svg", h("use", { href: "#i-" + name }));

/** Shows the page that the address names, or else the first one. */
function route() {
  const address = () => addressPath().slice(1).split("/").map(decoded);
  const { name, create } = ownPages().find((page) => page.name === address()[0]) ?? PAGES[0];
  if (current.name === name) {
    tell("select", ...address().slice(1));
    return document.querySelectorAll("main [type=search]").forEach(followAddress);
  }
  const isFirst = !current.name;
  replacePage(skeleton());
  current = { name };
  document.title = title(name) + " · Dunlin";
  showNavigation();
  try {
    current = { name, ...create(left.signal) };
    $("main").replaceChildren(...current.body.filter(Boolean));
    if (!isFirst) $("main").focus({ preventScroll: true });
    tell("select", ...address().slice(1));
  } catch (error) {
    showFailure(error);
  }
}

/** Gives a search field the text in the address, or else the address the field's text. */
function followAddress(field) {
  const text = addressQuery().get(field.name) ?? field.value;
  if (text === field.value) return keepInAddress({ [field.name]: text });
  field.value = text;
  field.oninput();
}

/** Calls a function of the open page, if it has one with this name. */
function tell(name, ...values) {
  try {
    current[name]?.(...values);
  } catch (error) {
    showFailure(error);
  }
}

function endPage() {
  left.abort();
  left = new AbortController();
  current = {};
}

function replacePage(content) {
  endPage();
  $("main").replaceChildren(content);
  scrollTo(0, 0);
}

function showFailure(error) {
  console.error(error);
  replacePage(blank("Cannot show this page", sentence(error.message), h("button", { onclick: route }, "Retry")));
}

function showNavigation() {
  const links = ownPages().map(({ name, label = title(name), startsGroup }) =>
    h(startsGroup ? "a.group" : "a", { href: "#" + name, "aria-current": name === current.name ? "page" : "false" }, symbol(name), label));
  const onclick = ({ currentTarget: more }) => more.setAttribute("aria-expanded", more.ariaExpanded !== "true");
  fill($("nav"), $(".brand"), links.toSpliced(FIRST_LINKS, 0, h("button", { "aria-expanded": "false", onclick }, symbol("more"), "More")));
}

/** Handles events from the broker, and changes of the connection. A page opens as soon as the dashboard has connected. */
function handleEvent(what, data) {
  if (what !== "state") return tell(what, data);
  const { state, problem } = live;
  function showProblem(heading) {
    endPage();
    // This repeats with each attempt, and keeps the focus.
    fill($("main"), blank(heading, sentence(problem), h("button", { onclick: reconnect }, "Retry now")));
  }
  document.body.dataset.link = state;
  status();
  if (caller.role) fill($("#account"), account());
  if (state === "live") document.body.dataset.role = caller.role;
  if (state === "login") login();
  else if (state === "forbidden") showProblem("No access");
  else if (state === "starting") showProblem("Broker is starting");
  else if (state === "lost" && !live.lastContact) showProblem("Broker unreachable");
  else if (state === "live" && !current.name) route();
  else tell("state");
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

function login() {
  replacePage(caller.role ? skeleton() : signInForm(reconnect));
  if (caller.role) handleRejectedToken();
  else $("input[name=token]").focus();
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
  const { rows, at } = rowPosition();
  rows[at < 0 ? 0 : Math.min(Math.max(at + step, 0), rows.length - 1)]?.focus();
}

// The fragment of the address selects the page, so the skip link must not change it.
$(".skip").onclick = (event) => {
  event.preventDefault();
  $("main").focus();
};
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
