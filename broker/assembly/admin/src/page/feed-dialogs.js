// @ts-check
// Actions that declare, edit and delete queues and streams.

import { LATER_MESSAGES, action } from "./actions.js";
import { get } from "./api.js";
import { caller, fullTopic } from "./caller.js";
import { fill, h } from "./dom.js";
import { field, select, textArea, textInput } from "./forms.js";
import { reloadViews } from "./loading.js";
import { withCode } from "./parts.js";
import { RequestError, link, sentence, some } from "./words.js";

/** @typedef {{ topics: string[], [key: string]: unknown }} Definition */
/**
 * Fields that queues and streams have in common.
 * @typedef {object} Feed
 * @property {string} name
 * @property {"running" | "degraded" | "undeclared" | "unavailable"} state
 * @property {"configuration" | "managed" | null} source
 * @property {string | null} node
 * @property {Definition | null} definition
 * @property {number} messages
 * @property {number} bytes
 * @property {number | null} limit_bytes
 * @property {number | null} oldest_at
 * @property {number} delivered
 * @property {number} dropped
 * @property {{ index: number, node: string | null, messages: number }[]} [partitions]
 */
/**
 * Key of a definition, other than `topics`.
 * @typedef {object} Setting
 * @property {string} key
 * @property {string} label
 * @property {string | number} [initial] Default of the broker, which an empty field shows. Its type is that of the setting.
 * @property {Record<string, string>} [options] Labels by value, beginning with the default.
 * @property {string} [hint]
 */
/** @typedef {{ name: "queue" | "stream", settings: Setting[] } & Record<"declare" | "update" | "remove", { operation: string }>} Kind */

// Browsers would remove the names `.` and `..` from the path before the broker can refuse them.
const NAME_RULE = { pattern: "[\\w\\-][\\w.\\-]*", title: "Letters, digits, _, - and dots, but no dot at the start" };

/** Creates the button that adds a queue or stream, or changes `feed`. @param {Kind} kind @param {Feed} [feed] */
export const declareButton = (kind, feed) => action({
  ...(feed?.definition ? kind.update : kind.declare),
  ...(feed ? { label: feed.definition ? "Edit" : "Declare", target: feed.name } : { label: `Add ${kind.name}`, look: "main" }),
  isPossible: feed?.source !== "configuration",
  ask: () => askForSettings(kind, feed),
  done({ name, changes }) {
    showInPanel(kind, name);
    return `The ${kind.name} ${name} ${!changes ? "was declared" : changes.length ? "was changed" : "has these settings already"}.`;
  },
});

/** @param {Kind} kind @param {Feed} feed */
export const deleteButton = (kind, { name, source }) => action({
  ...kind.remove, label: "Delete", target: name, look: "danger", parameters: { name }, isPossible: source !== "configuration",
  async ask() {
    const read = () => get(`${kind.name}s/${name}`), { state, messages, dead_letters: dead, definition } = await read();
    /** @param {import("./actions.js").Step} step */
    async function send({ call }) {
      if (JSON.stringify((await read()).definition) === JSON.stringify(definition)) return call();
      throw new RequestError(`Someone else has changed or replaced ${name}: check it and start again`, 409);
    }
    return { send, effects: [
      state !== "unavailable" && `This deletes ${some(messages, "message")}${dead ? " and " + some(dead, "dead letter") : ""}.`,
      ["unavailable", "degraded"].includes(state) && "Messages on unavailable nodes cannot be counted, and are deleted too.",
      LATER_MESSAGES, "This cannot be undone.",
    ] };
  },
  done({ deleted, pending }) {
    showInPanel(kind);
    if (pending) return `The ${kind.name} ${name} was deleted. Its messages are removed as soon as their node is up.`;
    return `The ${kind.name} ${name} was deleted with ${some(deleted, "message")}.`;
  },
});

/** @param {Kind} kind @param {Feed} [feed] @returns {import("./actions.js").Question} */
function askForSettings(kind, feed) {
  const definition = feed?.definition, settings = kind.settings.filter(({ key }) => key !== "partitions" || !caller.tenant);
  const pairs = h("div.pairs", settings.map((setting) => settingField(setting, definition?.[setting.key]))), question = h("div");
  /** Shows the changes that the broker wants to have confirmed. @param {RequestError} error */
  function askAgain(error) {
    const { changes, confirm } = error.details ?? {};
    fill(question, confirm && [
      h("ul", changes.map((/** @type {Record<string, string>} */ change) => h("li", `${change.name}: ${change.old} → ${change.new}`))),
      h("label.check", { "data-id": confirm }, h("input", { type: "checkbox", name: "confirm", value: confirm }),
        "Delete messages beyond the new limits"),
    ]);
    throw error;
  }
  return {
    verb: definition ? "Save" : feed ? "Declare" : "Add",
    fields: [
      !feed && field("Name", textInput("name", NAME_RULE)),
      field("Topic filters, one per line", textArea("topics", definition?.topics.join("\n") ?? "", { rows: 3, required: true })),
      pairs, feed && h("small", "The limits also apply to the stored messages."), question,
    ],
    async send({ values, call }) {
      const name = feed?.name ?? fullName(values.name);
      const given = [...pairs.querySelectorAll("[name]")].filter((input) => input.value)
        .map((input) => [input.name, input.type === "number" ? input.valueAsNumber : input.value]);
      const entered = { topics: values.topics.split(/\r?\n/).filter(Boolean).map(fullTopic), ...Object.fromEntries(given) };
      const parameters = { name, confirm: values.confirm ?? "ask", replace: !definition && "false" };
      const result = await call({ parameters, body: definition ? difference(settings, definition, entered) : entered }).catch(askAgain);
      // The panel would report a new name as unknown until the list has it.
      await reloadViews();
      return { ...result, name, warnings: result.warning && [sentence(result.warning)] };
    },
  };
}

/** Selects a queue or stream, or none, unless the user has left the page. @param {Kind} kind @param {...string} name */
function showInPanel(kind, ...name) {
  if (location.hash.startsWith(link(kind.name + "s"))) location.hash = link(kind.name + "s", ...name);
}

/** Adds the start that the names of a tenant's queues and streams must have. @param {string} name */
const fullName = (name) => (!caller.tenant || name.startsWith(caller.tenant + ".") ? name : `${caller.tenant}.${name}`);

/**
 * Returns a patch with only the edited values, which the broker refuses if someone else has changed one of them.
 * @param {Setting[]} settings @param {Definition} shown @param {Definition} entered
 */
function difference(settings, shown, entered) {
  const edited = settings.map(({ key }) => key).filter((key) => entered[key] !== shown[key]);
  return {
    ...Object.fromEntries(edited.map((key) => [key, entered[key]])),
    expect: Object.fromEntries(edited.map((key) => [key, shown[key] ?? null])),
    unset: edited.filter((key) => !(key in entered)),
    add_topics: entered.topics.filter((topic) => !shown.topics.includes(topic)),
    remove_topics: shown.topics.filter((topic) => !entered.topics.includes(topic)),
  };
}

/** @param {Setting} setting @param {unknown} value */
function settingField({ key, label, initial = "none", options, hint }, value) {
  if (options) return field(label, select(key, options, String(value)));
  const input = textInput(key, { required: false, placeholder: initial, value,
    "aria-describedby": hint && "hint-" + key, ...(typeof initial === "number" && { type: "number", min: 1 }) });
  return [field(label, input), hint && h("small", { id: "hint-" + key }, withCode(hint))];
}
