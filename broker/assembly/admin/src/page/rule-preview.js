// @ts-check
// Preview of a rule on a recent or entered message. The broker evaluates the rule.

import { callOperation } from "./api.js";
import { fill, h } from "./dom.js";
import { errorLines, field, select, textArea, textInput } from "./forms.js";
import { icon, topicText } from "./parts.js";
import { fromApi } from "./payload.js";
import { count, printableLines, shortened, some, splitTenant } from "./words.js";

/** @typedef {import("./tree.js").Entry} Entry */
/** @typedef {{ topic: string, qos: number, retain: boolean, payload?: string, payload_base64?: string }} Result */

/** Maximum number of recent messages to choose from, for the tenants and for other clients. */
const MAX_MESSAGES = 20;
/** Maximum number of characters that are shown of a result's payload. */
const PAYLOAD_LENGTH = 2000;

/** @param {() => { filter: string }} readRule */
export function rulePreview(readRule) {
  const recent = select("recent", { "": "None" }), note = h("p"), results = h("div.fields", { role: "status" });
  const topic = textInput("sample-topic", { required: false }), payload = textArea("sample-payload", "", { rows: 3 });
  /** @type {Entry[]} */
  let entries = [];
  /** Chosen message, which provides the QoS, the publisher and a binary payload. @type {Entry["value"]} */
  let sample = null;
  let lastRequest = 0, isEdited = false;

  function clear() {
    lastRequest++;
    fill(results);
  }
  async function findMessages() {
    const { filter } = readRule();
    // The preview reports an invalid filter.
    const load = (/** @type {string} */ wanted) => callOperation("list_topics", { filter: wanted, sort: "messages", limit: MAX_MESSAGES })
      .then(({ topics }) => topics, () => []);
    const found = filter ? await Promise.all([filter, "$tenant/+/" + filter].map(load)) : [];
    if (filter !== readRule().filter) return;
    entries = found.flat().filter(({ value }) => value);
    recent.replaceChildren(h("option", "None"), ...entries.map((entry) => h("option", shortened(entry.topic))));
    if (isEdited) return;
    recent.selectedIndex = entries.length ? 1 : 0;
    choose();
  }
  function choose() {
    const entry = entries[recent.selectedIndex - 1];
    sample = entry?.value ?? null;
    isEdited = false;
    topic.value = splitTenant(entry?.topic ?? "").local;
    payload.value = sample?.payload ?? "";
    payload.placeholder = sample?.payload_base64 ? "Binary payload" : "";
    const isCut = sample && fromApi(sample).data.length < sample.bytes;
    fill(note, !entries.length && "Found no recent message. Enter one.",
      isCut && [icon("warn"), "Only the start of this payload is available. Complete or replace it."]);
    clear();
  }
  async function run() {
    const request = ++lastRequest, base64 = !payload.value && sample?.payload_base64;
    const message = { topic: topic.value, payload: base64 ? { base64 } : payload.value, qos: sample?.qos, retain: sample?.retain };
    fill(results, h("p", "Running …"));
    const shown = await callOperation("preview_rule", {}, { rule: readRule(), message, client_id: splitTenant(sample?.client_id ?? "preview").local })
      .then(describe, (error) => errorLines(error.message));
    if (request === lastRequest) fill(results, shown);
  }
  recent.onchange = choose;
  topic.oninput = payload.oninput = () => {
    isEdited = true;
    clear();
  };
  const node = h("section.fields.preview", { "aria-label": "Preview" }, field("Recent message", recent), note,
    field("Message topic", topic), field("Message payload", payload), h("div", h("button", { type: "button", onclick: run }, "Preview")), results);
  return { node, clear, findMessages };
}

/** @param {{ messages: Result[], total: number, error: string | null }} preview */
const describe = ({ messages, total, error }) => [
  error && errorLines(error),
  !error && !total && h("p", "No result: a condition is false, or there is nothing to split."),
  total > 0 && h("h3", some(total, "result"), total > messages.length && `, ${count(messages.length)} shown`),
  messages.map(({ topic, qos, retain, payload, payload_base64: base64 = "" }) => {
    const text = payload ?? some(atob(base64).length, "byte") + ", binary";
    return h("div", h("code", topicText(topic)), h("small", ` QoS ${qos}`, retain && ", retained"),
      h("pre", new Text(printableLines(text.slice(0, PAYLOAD_LENGTH))), text.length > PAYLOAD_LENGTH && "…"));
  }),
];
