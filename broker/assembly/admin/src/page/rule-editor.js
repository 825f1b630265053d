// @ts-check
// Fields of a rule, with a preview of its results.

import { h } from "./dom.js";
import { field, select, textArea, textInput } from "./forms.js";
import { withCode } from "./parts.js";
import { rulePreview } from "./rule-preview.js";

/** @typedef {{ at: string, is: string, value_text?: string }} Condition Only the broker reads the value. */
/**
 * Entry of `config.rules` of the plugin.
 * @typedef {{ filter: string, topic: string, when?: Condition[], split?: string, payload?: string, format?: string,
 *   qos?: number, retain?: boolean, direction?: string }} Rule
 */

const WITHOUT_VALUE = ["present", "absent"];
const OPERATORS = Object.fromEntries([">", ">=", "<", "<=", "=", "!=", ...WITHOUT_VALUE].map((name) => [name, name]));
const PLACEHOLDERS = "`{1}` is the first wildcard of the filter, `{payload.name}` a JSON field, and `{item}` an element of a split.";

/** Creates the fields for a rule. `read` returns the rule with the entered values. @param {Rule} rule */
export function ruleFields(rule) {
  const filter = textInput("filter", { value: rule.filter, placeholder: "sensors/+" });
  const split = textInput("split", { value: rule.split, required: false, placeholder: "{payload.readings}" });
  const topic = textInput("topic", { value: rule.topic, placeholder: "alerts/{1}" });
  const payload = textArea("payload", rule.payload ?? "", { rows: 2, placeholder: rule.payload === "" ? "Empty" : "Unchanged" });
  const format = select("format", { json: "JSON", text: "Text" }, rule.format);
  const qos = select("qos", { "": "Unchanged", 0: "0", 1: "1", 2: "2" }, String(rule.qos ?? ""));
  const retain = select("retain", { "": "Default", true: "Yes", false: "No" }, String(rule.retain ?? ""));
  const conditions = conditionFields(rule.when ?? []);

  /** Undefined values are left out of the request. @returns {Rule} */
  const read = () => ({
    ...rule, filter: filter.value, topic: topic.value, split: split.value || undefined, when: conditions.read(),
    payload: payload.value || (rule.payload === "" ? "" : undefined),
    format: rule.format || format.value !== "json" ? format.value : undefined,
    qos: [0, 1, 2].find((level) => String(level) === qos.value), retain: retain.value ? retain.value === "true" : undefined,
  });
  const preview = rulePreview(read);
  const form = h("div.fields", { oninput: preview.clear },
    h("div.pairs", field("Topic filter", filter), field("Split (optional)", split)), conditions.nodes,
    field("Result topic", topic), field("Result payload", payload), h("small", withCode(PLACEHOLDERS)),
    h("div.triple", field("Format", format), field("QoS", qos), field("Retain", retain)));
  filter.onchange = preview.findMessages;
  if (rule.filter) preview.findMessages();
  return { read, fields: [h("div.rule-editor", form, preview.node)] };
}

/** @param {Condition[]} initial */
function conditionFields(initial) {
  const list = h("div.fields");
  /** @type {Set<() => Condition>} */
  const readers = new Set();
  const changed = () => list.dispatchEvent(new Event("input", { bubbles: true }));

  /** @param {Condition} condition */
  function addRow(condition) {
    const at = textInput("at", { value: condition.at, placeholder: "{payload.celsius}" }), is = select("is", OPERATORS, condition.is);
    const value = textInput("value", { value: condition.value_text, placeholder: '30.5 or "text"', disabled: WITHOUT_VALUE.includes(condition.is) });
    is.onchange = () => { value.disabled = WITHOUT_VALUE.includes(is.value); };
    const read = () => ({ at: at.value, is: is.value, value_text: value.disabled ? undefined : value.value });
    function onclick() {
      readers.delete(read);
      row.remove();
      add.focus();
      changed();
    }
    const row = h("div.condition", field("If", at), field("Is", is), field("Value", value),
      h("button", { type: "button", onclick, "aria-label": "Remove condition" }, "×"));
    readers.add(read);
    list.append(row);
    return at;
  }
  const add = h("button", { type: "button" }, "Add condition");
  add.onclick = () => {
    addRow({ at: "", is: ">" }).focus();
    changed();
  };
  initial.forEach(addRow);
  return { nodes: [list, h("div", add)], read: () => (readers.size ? [...readers].map((read) => read()) : undefined) };
}
