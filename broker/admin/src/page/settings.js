// Settings page: configuration in effect, the origin of each value, and pending changes.

import { poll, post, query } from "./api.js";
import { fill, h } from "./dom.js";
import { live } from "./live.js";
import { confirmAction, choice, chosen, heading, icon, notify, search } from "./parts.js";
import { nodeLabel, nodeList, some } from "./words.js";

export async function settings(signal) {
  const rows = h("tbody"), changes = h("section.changes"), text = search("Search settings", show);
  const originFilter = choice("Show", "origin", ["All", "Changed"], show), { nodes } = live.overview;
  const node = h("select", { "aria-label": "Node", onchange: () => update() },
    nodes.map(({ name }) => h("option", { value: name }, nodeLabel(name))));
  let config;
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
    const waiting = config.settings.filter(({ next }) => next !== null && next !== undefined);
    changes.hidden = !waiting.length && !config.error;
    fill(changes, h("div", difference(config), h("ul", waiting.map(change))),
      h("button.main", { onclick: () => reload(waiting) }, "Reload …"));
  }
  const reload = (waiting) => confirmAction(nodes.length > 1 ? "Reload on all nodes?" : "Reload?", [
    ...waiting.map(({ key, next, when }) => `${key} becomes ${format(next)} ${when}.`),
    "Clients stay connected, except those whose user was deleted.",
  ], "Reload", async () => {
    const { changed, missing } = await post("reload");
    notify([changed.length ? `Reloaded, ${some(changed.length, "setting")} changed.` : "Reloaded.",
      missing.length > 0 && `No response from ${nodeList(missing)}.`].filter(Boolean).join(" "));
    await update();
  });
  await update();
  return { body: [
    heading("Settings", "Current settings, and where each is set"), changes,
    h("div.filters", text, originFilter, nodes.length > 1 && node),
    h("table.settings", h("thead", h("tr", h("th", "Key"), h("th", "Value"), h("th", "Origin"))), rows),
  ] };
}

const row = ({ key, value, origin, meaning }) => h("tr", { "data-id": key, "data-default": origin === "default" },
  h("td", h("code", key), h("p", withCode(meaning))), h("td", h("code", format(value))), h("td", origin));
/** Converts text to elements. Text between backticks is formatted as code. */
const withCode = (text) => text.split("`").map((part, i) => (i % 2 ? h("code", part) : part));
function difference({ file, error }) {
  const what = file ?? "The configuration";
  if (!error) return h("h2", what + " has changed and can be reloaded");
  return [h("h2", icon("bad"), what + " has an error; the previous settings stay in effect"), h("p.error", error)];
}
const change = ({ key, value, next, when }) =>
  h("li", h("code", key), h("del", format(value)), "→", h("ins", format(next)), h("small", when));

/** Returns the value of a setting for display. The API returns values as written in the configuration file. */
const format = (value) => value ?? "not set";
