// @ts-check
// Dialogs that change managed users and access rules.

import { post, query, remove } from "./api.js";
import { caller } from "./caller.js";
import { fill, h } from "./dom.js";
import { field, formDialog, select, textInput } from "./forms.js";
import { commands, withCode } from "./parts.js";
import { generatePassword } from "./user-sheet.js";
import { joinNames } from "./words.js";

/**
 * Response to `GET access`.
 * @typedef {object} Access
 * @property {number} version
 * @property {string[]} user_listeners
 * @property {string[]} rule_listeners
 * @property {string | null} cannot_create_users
 * @property {string | null} cannot_create_rules
 * @property {string[]} first_user_effects
 * @property {string | null} first_rule_effect
 * @property {string | null} last_rule_effect
 */
/**
 * @typedef {object} Rule
 * @property {number | null} id
 * @property {string | null} file
 * @property {number | null} line
 * @property {string} clients
 * @property {string | null} user
 * @property {"read" | "write" | "readwrite" | "deny" | "deny-read" | "deny-write"} access
 * @property {string} topic
 */
/**
 * The page that opens a dialog.
 * @typedef {{ access: () => Access, version: () => number, refresh: () => Promise<unknown> }} Editor
 */
/**
 * @typedef {object} Change
 * @property {string} title
 * @property {Element[]} [fields]
 * @property {(access: Access) => (string | null)[]} effects Consequences that the operator confirms.
 * @property {string} verb Label of the button.
 * @property {(values: Record<string, string>, parameters: string) => Promise<Result>} send
 * @property {string} done Notice after the change.
 */
/** @typedef {{ missing: string[], warnings?: string[] }} Result */

/** @param {Rule} rule */
export const describeClients = ({ clients, user }) =>
  user ?? (clients === "all" ? "All clients" : "Clients without a user name");

/** @param {Editor} editor */
export const addUser = (editor) => open(editor, {
  title: "Add user", verb: "Add", done: "User added.",
  fields: [field("User name", userInput("name")), passwordField("Password")],
  effects: (access) => access.first_user_effects,
  send: ({ name, password }, parameters) => post("users" + parameters, { name, password }),
});

/** @param {Editor} editor @param {string} name */
export const changePassword = (editor, name) => open(editor, {
  title: `Change the password of ${name}`, verb: "Change", done: "Password changed.",
  // Password managers expect a user name next to a password.
  fields: [h("input", { autocomplete: "username", value: name, hidden: true }), passwordField("New password")],
  effects: () => ["Connected clients of this user are disconnected. They keep their sessions, and need the new password."],
  send: ({ password }, parameters) => post(`users/${encodeURIComponent(name)}${parameters}`, { password }),
});

/** @param {Editor} editor @param {string} name */
export const deleteUser = (editor, name) => open(editor, {
  title: `Delete ${name}?`, verb: "Delete", done: "User deleted.",
  effects: () => ["Clients of this user are disconnected on all nodes, and their wills are not published.",
    "The user's sessions, queued messages and managed rules are deleted."],
  send: (_, parameters) => remove(`users/${encodeURIComponent(name)}${parameters}`),
});

/** @param {Editor} editor */
export function addRule(editor) {
  const name = userInput("user"), user = field("User name", name);
  const hint = h("small", { hidden: true }, "%u stands for the user name, and %c for the client ID.");
  const clients = select("clients", { user: "One user",
    ...(!caller.tenant && { all: "All clients", anonymous: "Clients without a user name" }) });
  clients.onchange = () => {
    user.hidden = name.disabled = clients.value !== "user";
    hint.hidden = clients.value !== "all";
  };
  const access = select("access", { readwrite: "Read and write", read: "Read", write: "Write", deny: "Deny" });
  open(editor, {
    title: "Add rule", verb: "Add", done: "Rule added.",
    fields: [field("Clients", clients), user, field("Access", access), field("Topic filter", textInput("topic")), hint],
    effects: (access) => [access.first_rule_effect],
    send: (rule, parameters) => post(`acl${parameters}&confirm=true`, rule),
  });
}

/** @param {Editor} editor @param {Rule} rule */
export const deleteRule = (editor, rule) => open(editor, {
  title: `Delete rule ${rule.id}?`, verb: "Delete", done: "Rule deleted.",
  effects: (access) => [`${describeClients(rule)}: ${rule.access} ${rule.topic}`, access.last_rule_effect],
  send: (_, parameters) => remove(`acl/${rule.id}${parameters}&confirm=true`),
});

/**
 * Shows a dialog for a change, with its effects.
 * @param {Editor} editor
 * @param {Change} change
 */
function open(editor, { title, fields = [], effects, verb, send, done }) {
  const consequences = h("ul");
  let version = 0;
  // The dialog confirms only the effects that it shows, so it sends the version to which they belong.
  const showEffects = () => {
    version = Math.min(editor.version(), editor.access().version);
    fill(consequences, effects(editor.access()).map((text) => text && h("li", withCode(text))));
  };
  showEffects();
  formDialog({
    title, verb, content: [fields, consequences], refresh: () => editor.refresh().finally(showEffects),
    async send(values) {
      const { missing, warnings = [] } = await send(values, query({ version: String(version) }));
      const pending = missing.length ? [`Not yet in effect on ${joinNames(missing)}.`] : [];
      return [done, ...warnings, ...pending].join(" ");
    },
  });
}

/** @param {string} name */
const userInput = (name) => textInput(name, { placeholder: caller.tenant && "ada@" + caller.tenant });

/** @param {string} label */
function passwordField(label) {
  const shown = h("div");
  const input = h("input", { name: "password", type: "password", required: true, autocomplete: "new-password", oninput: () => fill(shown) });
  function onclick() {
    input.value = generatePassword();
    fill(shown, h("small", "Copy it now. The broker only keeps its hash."), commands(input.value));
  }
  return h("div.fields", field(label, input), h("div", h("button", { type: "button", onclick }, "Generate password")), shown);
}
