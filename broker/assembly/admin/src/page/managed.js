// @ts-check
// Tabs of the Settings page for managed settings: their objects with the state of each node, and their history.

import { action } from "./actions.js";
import { get } from "./api.js";
import { h } from "./dom.js";
import { table } from "./lists.js";
import { view } from "./loading.js";
import { commands, showDialog } from "./parts.js";
import { addObjects, changing, differences, editAndDelete, nodeResults, obstacle, owner, reviewed, tomlEditor } from "./settings-dialogs.js";
import { moment, some } from "./words.js";

/** @typedef {import("./settings-dialogs.js").Settings} Settings */
/** @typedef {{ version: number, at: number, by: string | null, changes: string[] }} Version */

const UPDATE_SECONDS = 5;
/** Maximum number of differences in a row of the history. */
const MAX_DIFFERENCES = 5;

/** @param {AbortSignal} signal @param {() => string} tab @param {ReturnType<typeof import("./lists.js").searchField>} search */
export function managedViews(signal, tab, search) {
  /** @type {(settings: Settings, titles: string[], rows: unknown[], none: string) => unknown} */
  const list = (settings, titles, rows, none) => h("section.access-list",
    table(".access", [...titles, "Actions.actions"], rows, search.text() ? `Nothing matches "${search.text()}".` : none), obstacle(settings));
  /** @param {Settings} settings */
  const showObjects = (settings) => [h("div.tools", addObjects(settings, "Add settings")), list(settings, ["Object", "Owner"],
    settings.objects.filter(({ key, toml }) => search.matches(key, toml)).map((one) => objectRow(settings, one)), "No managed settings yet.")];
  /** @param {{ settings: Settings, versions: Version[] }} history */
  const showHistory = ({ settings, versions }) => list(settings, ["Version", "Changes"],
    versions.filter(({ by, changes }) => search.matches(by, ...changes)).map((one) => versionRow(settings, one)), "No changes yet.");
  return [
    view(signal, { seconds: UPDATE_SECONDS, question: () => tab() === "managed" && "settings", show: showObjects }),
    view(signal, { seconds: UPDATE_SECONDS, question: () => tab() === "managed" && "settings/status",
      show: (/** @type {{ nodes: [] }} */ { nodes }) => h("section.review", h("h2", "Nodes"), nodeResults(nodes)) }),
    view(signal, { seconds: UPDATE_SECONDS, question: () => tab() === "history" && "settings/history", show: showHistory,
      fetch: async (path, ended) => ({ ...await get(path, ended), settings: await get("settings", ended) }) }),
  ];
}

/** @param {Settings} settings @param {import("./settings-dialogs.js").SettingsObject} object */
function objectRow(settings, object) {
  const { key, managed, value, toml } = object;
  const show = () => showDialog(key, h("p", owner(object)), commands(toml.trim()));
  return h("tr", { "data-id": `${managed}/${key}` },
    h("td.topic", h("code", key, typeof value !== "object" && " = " + JSON.stringify(value))), h("td.source", owner(object)),
    h("td.actions", h("button", { onclick: show, "data-row": "", "aria-label": `View ${key}` }, "View"),
      editAndDelete(key, { ...changing(settings, managed), target: key, ask: () => tomlEditor(toml) })));
}

/** @param {Settings} settings @param {Version} entry */
function versionRow(settings, { version, at, by, changes }) {
  const isCurrent = version === settings.version, offer = { ...changing(settings), operation: "roll_back_settings", target: `version ${version}` };
  const showAll = () => showDialog(`Version ${version}`, differences(changes));
  const askUndo = () => reviewed({ effects: ["Later versions stay."] });
  const askRollBack = () => reviewed({ isPinned: true, effects: ["This undoes all later versions, whoever has made them."] });
  return h("tr", { "data-id": `version/${version}`, "data-row": "", tabindex: -1 },
    h("td.version", h("b", version), isCurrent && " (current)", h("small", at > 0 && moment(at), by && ` by ${by}`)),
    h("td.topic", differences(changes.slice(0, MAX_DIFFERENCES)),
      changes.length > MAX_DIFFERENCES && h("button.raw", { onclick: showAll }, `Show all ${some(changes.length, "change")}`)),
    h("td.actions", action({ ...offer, label: "Undo", body: { undo: version }, ask: askUndo }),
      !isCurrent && action({ ...offer, label: "Roll back to", body: { to: version }, ask: askRollBack })));
}
