// @ts-check
// Rules page: the rules of all plugins with the path `builtin:rules`. Changes go through the managed settings.

import { get, poll } from "./api.js";
import { fill, h } from "./dom.js";
import { heading, icon, topicText, withCode } from "./parts.js";
import { ruleFields } from "./rule-editor.js";
import { changeDialog, obstacle, owner } from "./settings-dialogs.js";
import { RequestError } from "./words.js";

/** @typedef {import("./rule-editor.js").Rule} Rule */
/** @typedef {import("./settings-dialogs.js").Editor} Editor */
/** @typedef {import("./settings-dialogs.js").Settings} Settings */
/** @typedef {import("./settings-dialogs.js").SettingsObject} SettingsObject */

/** Settings of the plugin that the first rule creates. */
const NEW_PLUGIN = { path: "builtin:rules", grants: { broker: true }, limits: { deadline: "10ms" } };

/** @param {AbortSignal} signal */
export async function rules(signal) {
  const { role } = await get("access", signal), list = h("div.view");
  const add = h("button.main", { onclick: () => addRule(editor) }, "Add rule …");
  /** @type {Settings} */
  let settings;
  const refresh = poll(signal, 5, () => "settings", (/** @type {Settings} */ response) => {
    settings = response;
    const reason = obstacle(settings, role), all = plugins(settings);
    add.toggleAttribute("disabled", Boolean(reason));
    fill(list, all.map((plugin) => section(plugin, editor, plugin.managed && !reason)),
      !all.length && h("p", "No rules yet. A rule can raise an alert above a threshold, convert a payload, or split an array."),
      reason && h("p", icon("warn"), withCode(reason)));
  });
  /** @type {Editor} */
  const editor = { settings: () => settings, refresh };
  await refresh();
  return { body: [heading("Rules", "Messages that the broker derives from published ones", add), list] };
}

/** @param {Settings} settings */
const plugins = ({ objects }) => objects.filter(({ key, value }) => key.startsWith("plugins.") && value.path === NEW_PLUGIN.path);
/** @type {(plugin: SettingsObject | undefined) => Rule[]} */
const rulesOf = (plugin) => (Array.isArray(plugin?.value.config?.rules) ? plugin.value.config.rules : []);
/** Returns the keys of the remote systems whose `map` is a plugin. @param {Settings} settings @param {SettingsObject} plugin */
const mappedSystems = ({ objects }, plugin) => objects.filter(({ value }) => value?.map === plugin.value.name).map(({ key }) => key);

/** @param {SettingsObject} plugin @param {Editor} editor @param {boolean} isEditable */
function section(plugin, editor, isEditable) {
  const systems = mappedSystems(editor.settings(), plugin);
  const rows = rulesOf(plugin).map((rule, index) => {
    const name = `rule ${index + 1} of ${plugin.value.name}`;
    const conditions = (rule.when ?? []).map(({ at, is, value }) => [at, is, JSON.stringify(value)].join(" ").trim());
    return h("tr", h("td.topic", h("code", topicText(String(rule.filter))), rule.direction && h("small", ` (${rule.direction})`),
      rule.split && h("p", "for each of ", h("code", rule.split)), conditions.map((text, at) => h("p", at ? "and " : "if ", h("code", text)))),
    h("td.topic", h("code", "→ ", topicText(String(rule.topic))), rule.retain && h("small", " (retained)"), h("p", h("code", rule.payload))),
    h("td.actions", isEditable && [
      h("button", { onclick: () => editRule(editor, plugin.key, rule), "data-row": "", "aria-label": `Edit ${name}` }, "Edit …"),
      h("button.danger", { onclick: () => deleteRule(editor, plugin.key, rule), "aria-label": `Delete ${name}` }, "Delete …")]));
  });
  return h("section.rules", { "data-id": `${plugin.managed}/${plugin.key}` }, h("h2", plugin.key),
    h("p", owner(plugin), systems.length > 0 && `. Its results replace the messages of ${systems.join(", ")}.`),
    h("table.access", h("thead", h("tr", h("th", "Source"), h("th", "Result"), h("th.actions", "Actions"))),
      h("tbody", rows.length ? rows : h("tr", h("td.nothing", { colspan: 3 }, "No rules.")))));
}

/** Adds a rule to the first managed plugin that sees all published messages, or to a new one. @param {Editor} editor */
function addRule(editor) {
  const { fields, read } = ruleFields({ filter: "", topic: "" });
  /** @param {Settings} base */
  function request(base) {
    const plugin = plugins(base).find((one) => one.managed && !one.ignored && !one.value.listeners?.length && !mappedSystems(base, one).length);
    if (plugin) return { set: { [`${plugin.key}.config.rules.${rulesOf(plugin).length}`]: read() } };
    const taken = new Set(base.objects.map(({ key }) => key));
    let key = "plugins.rules";
    for (let number = 2; taken.has(key); number++) key = "plugins.rules-" + number;
    return { set: { [key]: { ...NEW_PLUGIN, config: { rules: [read()] } } } };
  }
  changeDialog(editor, { title: "Add rule", fields, request });
}

/** @param {Editor} editor @param {string} plugin @param {Rule} rule */
function editRule(editor, plugin, rule) {
  const { fields, read } = ruleFields(rule);
  changeDialog(editor, { title: "Edit rule", fields, request: (base) => ({ set: { [keyOf(base, plugin, rule)]: read() } }) });
}

/** @param {Editor} editor @param {string} plugin @param {Rule} rule */
const deleteRule = (editor, plugin, rule) =>
  changeDialog(editor, { title: `Delete the rule for ${rule.filter}?`, request: (base) => ({ unset: [keyOf(base, plugin, rule)] }) });

/**
 * Finds a rule by its content, because its index changes when another operator deletes an earlier rule.
 * @param {Settings} base @param {string} plugin @param {Rule} rule
 */
function keyOf(base, plugin, rule) {
  const all = rulesOf(plugins(base).find(({ key, managed }) => managed && key === plugin));
  const index = all.includes(rule) ? all.indexOf(rule) : all.findIndex((other) => JSON.stringify(other) === JSON.stringify(rule));
  if (index < 0) throw new RequestError("Someone else has changed or deleted this rule.", 404);
  return `${plugin}.config.rules.${index}`;
}
