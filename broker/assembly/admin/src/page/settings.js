// Settings page: configuration in effect, the origin of each value, and pending changes. `managed.js` has its other tabs.

import { action } from "./actions.js";
import { callOperation, query } from "./api.js";
import { fill, h } from "./dom.js";
import { errorLines } from "./forms.js";
import { searchField, table } from "./lists.js";
import { nodeNames } from "./live.js";
import { notesOn, view } from "./loading.js";
import { managedViews } from "./managed.js";
import { choice, chosen, heading, icon, withCode } from "./parts.js";
import { nodeResults } from "./settings-dialogs.js";
import { link } from "./words.js";

const TABS = { "": "In effect", managed: "Managed", history: "History" };

export function settings(signal) {
  const draw = () => views.forEach((one) => one.draw()), search = searchField("Key, value, text or author", draw);
  const tabs = h("div.access-tabs"), originFilter = choice("Show", "origin", ["All", "Changed"], draw), nodes = nodeNames();
  const node = h("select", { "aria-label": "Node", onchange: () => inEffect.update() }, nodes.map((name) => h("option", { value: name }, name)));
  let tab = "";
  const inEffect = view(signal, { seconds: 5, question: () => !tab && "config" + query({ node: nodes.length > 1 && node.value }), show });
  const views = [inEffect, ...managedViews(signal, () => tab, search)];

  function show(config) {
    const found = config.settings.filter(({ key, value, meaning, origin }) =>
      search.matches(key, value, meaning) && (chosen(originFilter) === "All" || origin !== "default"));
    const none = search.text() ? `No setting matches "${search.text()}".` : "All settings have their default values.";
    return [pendingChanges(config), table(".settings", ["Key", "Value", "Origin"], found.map(row), none)];
  }
  function select(wanted) {
    tab = Object.hasOwn(TABS, wanted) ? wanted : "";
    fill(tabs, Object.entries(TABS).map(([name, label]) => h("a", { href: link("settings", name), "aria-current": String(name === tab) }, label)));
    originFilter.hidden = node.hidden = tab !== "";
    views.forEach((one) => one.update());
  }
  const reload = action({ operation: "reload", label: "Reload files", ask: askReload, done: (result) => reloadResults(result, "reloaded") });
  return { select, body: [heading("Settings", "Current settings, and where each is set", reload),
    h("div.filters", tabs, search.node, originFilter, nodes.length > 1 && node), ...views.map((one) => one.node)] };
}

/** Shows what a reload would change on each node. */
async function askReload() {
  const check = await callOperation("check_reload").catch(resultOfEachNode);
  return { isWide: true, verb: "Reload", send: ({ call }) => call().catch(resultOfEachNode),
    fields: [reloadResults(check, "valid"), notesOn(check)], effects: ["Clients stay connected, unless the files end their access."] };
}

/** Returns the results in the error of a reload that has failed on some nodes. */
function resultOfEachNode(error) {
  if (!error.details?.nodes) throw error;
  return error.details;
}

const reloadResults = ({ nodes }, success) => nodeResults(
  nodes.map(({ node, error, changed, plugins = [], changes_at_restart: atRestart, pending_restart: pending = atRestart }) =>
    ({ node, error, state: error ? "failed" : success, notes: [...changed, ...plugins], pending_restart: pending })));

const row = ({ key, value, origin, meaning }) => h("tr", { "data-id": key, "data-default": origin === "default" },
  h("td", h("code", key), h("p", withCode(meaning))), h("td", h("code", value)), h("td", origin));

function pendingChanges({ file, error, settings }) {
  const waiting = settings.filter(({ next }) => next !== null && next !== undefined), name = file ?? "The configuration";
  // The keys of entries shift when an earlier entry is removed, so only the reload names them.
  const lists = new Set(waiting.filter(({ key }) => key.includes("[")).map(({ key }) => key.split("[")[0]));
  if (error) return h("section.changes", h("h2", icon("bad"), name + " has an error; the previous settings stay in effect"), errorLines(error));
  return waiting.length > 0 && h("section.changes", h("h2", name + " has changed and can be reloaded"),
    h("ul", waiting.filter(({ key }) => !key.includes("[")).map(change), [...lists].map((list) => h("li", h("code", list), "has changed entries"))));
}

const change = ({ key, value, next, when }) => h("li", h("code", key), h("del", value), "→", h("ins", next), h("small", when));
