// Settings page: configuration in effect, the origin of each value, and pending changes. `managed.js` has its other tabs.

import { poll, post, query } from "./api.js";
import { fill, h } from "./dom.js";
import { errorLines } from "./forms.js";
import { live } from "./live.js";
import { managedSettings } from "./managed.js";
import { choice, chosen, confirmAction, heading, icon, search, showDialog, withCode } from "./parts.js";
import { nodeResults } from "./settings-dialogs.js";
import { link } from "./words.js";

const TABS = { "": "In effect", managed: "Managed", history: "History" };

export async function settings(signal) {
  const rows = h("tbody"), changes = h("section.changes"), text = search("Search settings", show);
  const originFilter = choice("Show", "origin", ["All", "Changed"], show), { nodes } = live.overview;
  const node = h("select", { "aria-label": "Node", onchange: () => update() },
    nodes.map(({ name }) => h("option", { value: name }, name)));
  const table = h("table.settings", h("thead", h("tr", h("th", "Key"), h("th", "Value"), h("th", "Origin"))), rows);
  const tabs = h("div.access-tabs"), managed = await managedSettings(signal, text);
  text.addEventListener("input", managed.draw);
  let config, waiting = [];
  const update = poll(signal, 5, () => "config" + query({ node: nodes.length > 1 && node.value }), (response) => {
    config = response;
    show();
  });

  function show() {
    const all = chosen(originFilter) === "All", searchText = text.value.toLowerCase();
    const found = config.settings.filter(({ key, meaning, origin }) =>
      (key + " " + meaning).toLowerCase().includes(searchText) && (all || origin !== "default"));
    const none = searchText ? `No setting matches "${text.value}".` : "All settings have their default values.";
    fill(rows, found.map(row), !found.length && h("tr", h("td", { colspan: 3 }, none)));
    waiting = config.settings.filter(({ next }) => next !== null && next !== undefined);
    changes.hidden = !waiting.length && !config.error;
    fill(changes, h("div", difference(config), h("ul", waiting.map(change))),
      h("button.main", { onclick: reload }, "Reload …"));
  }
  const reload = () => confirmAction(nodes.length > 1 ? "Reload on all nodes?" : "Reload?", [
    ...waiting.map(({ key, next, when }) => `${key} becomes ${format(next)} ${when}.`),
    "Clients stay connected, except those whose user was deleted or has a new password.",
  ], "Reload", async () => {
    // If the reload fails on some nodes, the error has the result of each node.
    const result = await post("reload").catch((error) => {
      if (!error.details?.nodes) throw error;
      return error.details;
    });
    showDialog("Result of the reload", reloadResults(result));
    await update();
  });
  function select(wanted) {
    const tab = Object.hasOwn(TABS, wanted) ? wanted : "";
    fill(tabs, Object.entries(TABS).map(([name, label]) => h("a", { href: link("settings", name), "aria-current": String(name === tab) }, label)));
    table.hidden = originFilter.hidden = node.hidden = tab !== "";
    return Promise.all([managed.open(tab), update()]);
  }
  await update();
  return { select, body: [
    heading("Settings", "Current settings, and where each is set", h("button.operates", { onclick: reload }, "Reload files …"), managed.add),
    changes, h("div.filters", tabs, text, originFilter, nodes.length > 1 && node), table, managed.node,
  ] };
}

const reloadResults = ({ nodes, missing = [] }) => nodeResults([
  ...nodes.map(({ node, error, changed, plugins = [], changes_at_restart: atRestart, pending_restart: pending = atRestart }) =>
    ({ node, error, state: error ? "failed" : "reloaded", notes: [...changed, ...plugins], pending_restart: pending })),
  ...missing.map((node) => ({ node, state: "unreachable" })),
]);

const row = ({ key, value, origin, meaning }) => h("tr", { "data-id": key, "data-default": origin === "default" },
  h("td", h("code", key), h("p", withCode(meaning))), h("td", h("code", format(value))), h("td", origin));
function difference({ file, error }) {
  const what = file ?? "The configuration";
  if (!error) return h("h2", what + " has changed and can be reloaded");
  return [h("h2", icon("bad"), what + " has an error; the previous settings stay in effect"), errorLines(error)];
}
const change = ({ key, value, next, when }) =>
  h("li", h("code", key), h("del", format(value)), "→", h("ins", format(next)), h("small", when));

/** Returns the value of a setting for display. The API returns values as written in the configuration file. */
const format = (value) => value ?? "not set";
