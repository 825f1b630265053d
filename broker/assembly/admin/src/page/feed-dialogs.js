// @ts-check
// Dialogs that declare, edit and delete queues and streams.

import { patch, put, query, remove } from "./api.js";
import { caller, fullTopic } from "./caller.js";
import { fill, h } from "./dom.js";
import { field, formDialog, select, textInput } from "./forms.js";
import { withCode } from "./parts.js";
import { joinNames, link, RequestError, some } from "./words.js";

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
/** @typedef {{ name: "queue" | "stream", contents: string, settings: Setting[] }} Kind */
/**
 * The page that opens a dialog, and what the role of the user's token allows.
 * @typedef {{ kind: Kind, has: (name: string) => boolean, refresh: () => Promise<unknown>, mayDeclare: boolean,
 *   mayOperate: boolean }} Editor
 */

// Browsers would remove the names `.` and `..` from the path before the broker can refuse them.
const NAME_RULE = { pattern: "[\\w\\-][\\w.\\-]*", title: "Letters, digits, _, - and dots, but no dot at the start" };

/**
 * Asks for the settings of a new queue or stream, or for other settings of `feed`.
 * @param {Editor} editor
 * @param {Feed} [feed]
 */
export function declare({ kind, has, refresh }, feed) {
  const definition = feed?.definition, page = kind.name + "s";
  const verb = definition ? "Save" : feed ? "Declare" : "Add";
  const topics = h("textarea", { name: "topics", rows: 3, required: true, autocapitalize: "off", spellcheck: "false" },
    new Text(definition?.topics.join("\n") ?? ""));
  const settings = kind.settings.filter(({ key }) => key !== "partitions" || !caller.tenant);
  const question = h("div");
  /** Shows the changes that the broker wants to have confirmed. @param {RequestError} error */
  function ask(error) {
    const { changes, confirm } = error.details ?? {};
    fill(question, confirm && [
      h("ul", changes.map((/** @type {Record<string, string>} */ change) =>
        h("li", `${change.name}: ${change.old} → ${change.new}`))),
      h("label.check", { "data-id": confirm }, h("input", { type: "checkbox", name: "confirm", value: confirm }),
        "Delete messages beyond the new limits"),
    ]);
    throw error;
  }
  formDialog({
    title: `${definition ? "Edit" : verb} ${kind.name} ${feed?.name ?? ""}`.trim(), verb, refresh,
    content: [
      !feed && field("Name", textInput("name", NAME_RULE)), field("Topic filters, one per line", topics),
      h("div.pairs", settings.map((setting) => settingField(setting, definition?.[setting.key]))),
      feed && h("small", "The limits also apply to the stored messages."), question,
    ],
    async send(values) {
      const name = feed?.name ?? fullName(values.name);
      if (!feed && has(name)) throw new RequestError(`A ${kind.name} with this name exists already.`, 409);
      const given = settings.filter(({ key }) => values[key])
        .map(({ key, initial }) => [key, typeof initial === "number" ? Number(values[key]) : values[key]]);
      const entered = { topics: values.topics.split(/\r?\n/).filter(Boolean).map(fullTopic), ...Object.fromEntries(given) };
      const confirm = values.confirm ?? "ask";
      const sent = definition
        ? patch(`${page}/${name}${query({ confirm })}`, difference(settings, definition, entered))
        : put(`${page}/${name}${query({ replace: "false", confirm })}`, entered);
      const { missing } = await sent.catch(ask);
      // The panel would report a new name as unknown until the list has it.
      await refresh();
      location.hash = link(page, name);
      return `The ${kind.name} ${name} was ${definition ? "changed" : "declared"}.`
        + (missing.length ? ` Not yet in effect on ${joinNames(missing)}.` : "");
    },
  });
}

/** @param {Editor} editor @param {Feed} feed */
export const deleteFeed = ({ kind, refresh }, { name }) => formDialog({
  title: `Delete the ${kind.name} ${name}?`, verb: "Delete", refresh,
  content: [h("ul", h("li", `Its ${kind.contents} are deleted.`), h("li", "This cannot be undone."))],
  async send() {
    const { deleted, pending } = await remove(`${kind.name}s/${name}`);
    location.hash = link(kind.name + "s");
    if (pending) return `The ${kind.name} ${name} was deleted. Its messages are removed as soon as their node is up.`;
    return `The ${kind.name} ${name} was deleted with ${some(deleted, "message")}.`;
  },
});

/** Adds the start that the names of a tenant's queues and streams must have. @param {string} name */
const fullName = (name) => (!caller.tenant || name.startsWith(caller.tenant + ".") ? name : `${caller.tenant}.${name}`);

/**
 * Returns a patch with only the edited values, so that it keeps changes that others have made since the dialog opened.
 * @param {Setting[]} settings @param {Definition} shown @param {Definition} entered
 */
function difference(settings, shown, entered) {
  const edited = settings.map(({ key }) => key).filter((key) => entered[key] !== shown[key]);
  return {
    ...Object.fromEntries(edited.map((key) => [key, entered[key]])),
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
