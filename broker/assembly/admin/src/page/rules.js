// @ts-check
// Rules page: the rules of all plugins with the path `builtin:rules`. Changes go through the managed settings.

import { action } from "./actions.js";
import { fill, h } from "./dom.js";
import { table } from "./lists.js";
import { view } from "./loading.js";
import { heading, icon, topicText } from "./parts.js";
import { ruleFields } from "./rule-editor.js";
import { changing, editAndDelete, obstacle, owner, reviewed } from "./settings-dialogs.js";
import { count, some } from "./words.js";

/** @typedef {import("./settings-dialogs.js").Settings} Settings */
/** @typedef {import("./settings-dialogs.js").SettingsObject} SettingsObject */
/** @typedef {{ name: string, node: string, class: string, values: Record<string, number> }} LoadedPlugin */

/** Settings of the plugin that the first rule creates. */
const NEW_PLUGIN = { path: "builtin:rules", grants: { broker: true }, limits: { deadline: "10ms" } };

/** @param {AbortSignal} signal */
export function rules(signal) {
  const add = h("span"), list = view(signal, { seconds: 5, question: () => "settings", show });
  const failures = view(signal, { seconds: 5, question: () => "plugins", show: showFailures });
  /** @type {LoadedPlugin[]} */
  let loaded = [];
  /** @param {{ plugins: LoadedPlugin[] }} answer */
  function showFailures({ plugins }) {
    loaded = plugins;
    list.draw();
    return plugins.map(failuresOfPlugin);
  }
  /** @param {Settings} settings */
  function show(settings) {
    const all = settings.objects.filter((object) => object.rules);
    fill(add, action({ ...changing(settings), operation: "update_settings", label: "Add rule", look: "main", ask: () => addRule(settings) }));
    return [all.map((plugin) => section(settings, plugin, loaded)), obstacle(settings),
      !all.length && h("p.nothing", "No rules yet. A rule can raise an alert above a threshold, convert a payload, or split an array.")];
  }
  return { body: [heading("Rules", "Messages that the broker derives from published ones", add), failures.node, list.node] };
}

/** Returns the icon and the state of a plugin that has failed to derive messages. @param {LoadedPlugin} plugin */
export const failedResults = ({ class: kind, values: { failed = 0, derived = 0 } }) =>
  (kind === "filter" && failed > 0 ? [derived ? "warn" : "bad", `${count(failed)} of ${some(failed + derived, "result")} failed`] : null);

/** @param {LoadedPlugin} plugin */
function failuresOfPlugin(plugin) {
  const [shape, state] = failedResults(plugin) ?? [];
  return state && h("p", icon(shape), h("b", plugin.name), `: ${state} on ${plugin.node}. See its log.`);
}

/** @param {LoadedPlugin[]} copies The rule's plugin on each node. @param {number} index */
const failuresOfRule = (copies, index) => copies.map(({ node, values: { [`failed_rule_${index}`]: failed } }) =>
  failed > 0 && h("p", icon("warn"), `${some(failed, "result")} failed on ${node}. See rules[${index}] in its log.`));

/** Returns the keys of the remote systems whose `map` is a plugin. @param {Settings} settings @param {SettingsObject} plugin */
const mappedSystems = ({ objects }, plugin) => objects.filter(({ value }) => value?.map === plugin.value.name).map(({ key }) => key);

/** @param {Settings} settings @param {SettingsObject} plugin @param {LoadedPlugin[]} loaded */
function section(settings, plugin, loaded) {
  const systems = mappedSystems(settings, plugin), copies = loaded.filter(({ name }) => name === plugin.value.name && !plugin.ignored);
  const rows = (plugin.rules ?? []).map((rule, index) => {
    const key = `${plugin.key}.config.rules.${index}`, target = `rule ${index + 1} of ${plugin.value.name}`;
    const conditions = (rule.when ?? []).map(({ at, is, value_text: value }) => [at, is, value].join(" ").trim());
    return h("tr", { "data-row": "", tabindex: -1 },
      h("td.topic", h("code", topicText(String(rule.filter))), rule.direction && h("small", ` (${rule.direction})`),
        rule.split && h("p", "for each of ", h("code", rule.split)), conditions.map((text, at) => h("p", at ? "and " : "if ", h("code", text)))),
      h("td.topic", h("code", "→ ", topicText(String(rule.topic))), rule.retain && h("small", " (retained)"), h("p", h("code", rule.payload)),
        failuresOfRule(copies, index)),
      h("td.actions", editAndDelete(key, { ...changing(settings, plugin.managed), target, ask: () => editRule(key, rule) })));
  });
  return h("section.rules", { "data-id": `${plugin.managed}/${plugin.key}` }, h("h2", plugin.key),
    h("p", owner(plugin), systems.length > 0 && `. Its results replace the messages of ${systems.join(", ")}.`),
    table(".access", ["Source", "Result", "Actions.actions"], rows, "No rules."));
}

/** Adds a rule to the first managed plugin that sees all published messages, or to a new one. @param {Settings} settings */
function addRule(settings) {
  const plugin = settings.objects.find((one) =>
    one.rules && one.managed && !one.ignored && !one.value.listeners?.length && !mappedSystems(settings, one).length);
  if (plugin) return editRule(`${plugin.key}.config.rules.${plugin.rules?.length}`);
  const taken = new Set(settings.objects.map(({ key }) => key));
  let key = "plugins.rules";
  for (let number = 2; taken.has(key); number++) key = "plugins.rules-" + number;
  return editRule(`${key}.config.rules.0`, undefined, { [key]: NEW_PLUGIN });
}

/** @param {string} key @param {import("./rule-editor.js").Rule} [rule] @param {object} [set] Other values to set. */
function editRule(key, rule = { filter: "", topic: "" }, set = {}) {
  const { fields, read } = ruleFields(rule);
  return reviewed({ fields, read: () => ({ set, set_rules: { [key]: read() } }) });
}
