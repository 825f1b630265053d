// @ts-check
// Tabs of the Settings page for managed settings: their objects with the state of each node, and their history.

import { get, poll } from "./api.js";
import { fill, h } from "./dom.js";
import { commands, icon, showDialog, withCode } from "./parts.js";
import { deleteObject, differences, editObject, nodeResults, obstacle, owner, rollBack } from "./settings-dialogs.js";
import { moment, some } from "./words.js";

/** @typedef {import("./settings-dialogs.js").Editor} Editor */
/** @typedef {import("./settings-dialogs.js").Settings} Settings */
/** @typedef {{ version: number, at: number, by: string | null, changes: string[] }} Version */

const UPDATE_SECONDS = 5;
/** Maximum number of differences in a row of the history. */
const MAX_DIFFERENCES = 5;

/** @param {AbortSignal} signal @param {HTMLInputElement} search */
export async function managedSettings(signal, search) {
  const { role } = await get("access", signal);
  const table = h("table.access"), note = h("p"), nodes = h("section.review"), node = h("section.access-list", table, note, nodes);
  const add = h("button.main", { disabled: true, onclick: () => editObject(editor) }, "Add settings …");
  /** @type {Settings} */
  let settings;
  /** @type {Version[]} */
  let versions = [];
  let tab = "";

  const updates = [
    poll(signal, UPDATE_SECONDS, () => "settings", (/** @type {Settings} */ response) => {
      settings = response;
      draw();
    }),
    poll(signal, UPDATE_SECONDS, () => tab === "history" && "settings/history", (/** @type {{ versions: Version[] }} */ response) => {
      ({ versions } = response);
      draw();
    }),
    poll(signal, UPDATE_SECONDS, () => tab === "managed" && "settings/status",
      (/** @type {import("./settings-dialogs.js").Changed} */ status) => fill(nodes, h("h2", "Nodes"), nodeResults(status.nodes))),
  ];
  /** @type {Editor} */
  const editor = { settings: () => settings, refresh: () => Promise.all(updates.map((update) => update())) };

  function draw() {
    if (!settings) return;
    const reason = obstacle(settings, role), disabled = Boolean(reason), isHistory = tab === "history";
    const matches = (/** @type {unknown[]} */ ...texts) => texts.join(" ").toLowerCase().includes(search.value.toLowerCase());
    const rows = isHistory ? versions.filter(({ by, changes }) => matches(by, changes)).map((one) => versionRow(one, editor, disabled))
      : settings.objects.filter(({ key, toml }) => matches(key, toml)).map((one) => objectRow(one, editor, disabled));
    const none = search.value ? `Nothing matches "${search.value}".` : isHistory ? "No changes yet." : "No managed settings yet.";
    const titles = isHistory ? ["Version", "Changes"] : ["Object", "Owner"];
    fill(table, h("thead", h("tr", titles.map((title) => h("th", title)), h("th.actions", "Actions"))),
      h("tbody", rows.length ? rows : h("tr", h("td.nothing", { colspan: 3 }, none))));
    fill(note, reason && [icon("warn"), withCode(reason), " "], `Managed settings apply to all nodes. Version\u00a0${settings.version}.`);
    add.toggleAttribute("disabled", disabled);
    nodes.hidden = isHistory;
  }
  /** Shows the tab `managed` or `history`, or neither. @param {string} name */
  function open(name) {
    tab = name;
    node.hidden = !tab;
    return editor.refresh();
  }
  return { node, add, draw, open };
}

/** @param {import("./settings-dialogs.js").SettingsObject} object @param {Editor} editor @param {boolean} disabled */
function objectRow(object, editor, disabled) {
  const { key, managed, value, toml } = object;
  const view = () => showDialog(key, h("p", owner(object)), commands(toml.trim()));
  return h("tr", { "data-id": `${managed}/${key}` },
    h("td.topic", h("code", key, typeof value !== "object" && " = " + JSON.stringify(value))), h("td.source", owner(object)),
    h("td.actions", !managed || disabled ? h("button", { onclick: view, "data-row": "", "aria-label": `View ${key}` }, "View") : [
      h("button", { onclick: () => editObject(editor, object), "data-row": "", "aria-label": `Edit ${key}` }, "Edit …"),
      h("button.danger", { onclick: () => deleteObject(editor, key), "aria-label": `Delete ${key}` }, "Delete …")]));
}

/** @param {Version} entry @param {Editor} editor @param {boolean} disabled */
function versionRow({ version, at, by, changes }, editor, disabled) {
  const isCurrent = version === editor.settings().version, to = isCurrent ? version - 1 : version;
  const showAll = () => showDialog(`Version ${version}`, differences(changes));
  return h("tr", { "data-id": `version/${version}` },
    h("td.version", h("b", version), isCurrent && " (current)", h("small", at > 0 && moment(at), by && ` by ${by}`)),
    h("td.topic", differences(changes.slice(0, MAX_DIFFERENCES)),
      changes.length > MAX_DIFFERENCES && h("button.raw", { onclick: showAll }, `Show all ${some(changes.length, "change")}`)),
    h("td.actions", to >= 0 && h("button", { disabled, onclick: () => rollBack(editor, to), "data-row": "" },
      isCurrent ? "Undo …" : `Roll back to ${version} …`)));
}
