// @ts-check
// Actions that change managed users and access rules.

import { LATER_MESSAGES, action } from "./actions.js";
import { callOperation, get, query } from "./api.js";
import { caller } from "./caller.js";
import { h } from "./dom.js";
import { field, select, textInput } from "./forms.js";
import { notesOn } from "./loading.js";
import { commands } from "./parts.js";
import { asShown, overlapField, profileFields } from "./user-profile.js";
import { RequestError, shortened, some } from "./words.js";

/**
 * Response to `GET access`.
 * @typedef {object} Access
 * @property {string[]} user_listeners
 * @property {string[]} rule_listeners
 * @property {string | null} cannot_create_users
 * @property {string | null} cannot_create_rules
 * @property {string[]} first_user_effects
 */
/**
 * @typedef {{ id: number | null, managed: boolean, locked?: boolean, file: string | null, line: number | null, clients: string,
 *   user: string | null, access: "read" | "write" | "readwrite" | "deny" | "deny-read" | "deny-write", topic: string }} Rule
 */

/** Largest page of clients. */
const MAX_CLIENTS = 1000;

/** @param {Rule} rule */
export const describeClients = ({ clients, user }) =>
  (user ? shortened(user) : clients === "all" ? "All clients" : "Clients without a user name");

/** @param {Access} access */
export const addUser = (access) => action({
  operation: "create_user", label: "Add user", look: "main", isPossible: !access.cannot_create_users, done: withPassword("User added."),
  ask() {
    const password = passwordFields("Password"), profile = profileFields();
    return {
      verb: "Add", fields: [field("User name", userInput("name")), password.nodes, profile.nodes], effects: access.first_user_effects,
      send: ({ call, values }) => call({ body: { name: values.name, ...password.body(), ...profile.changes() } }),
    };
  },
});

/** @param {import("./user-profile.js").User} user */
export const changePassword = (user) => action({
  operation: "set_password", label: "Set password", target: user.name, parameters: asShown(user), done: withPassword("Password changed."),
  async ask() {
    const clients = await get("clients" + query({ user: user.name, limit: 1 }));
    const password = passwordFields("New password"), overlap = overlapField("The old password ends");
    return {
      // Password managers expect a user name next to a password.
      fields: [h("input", { autocomplete: "username", value: user.name, hidden: true }), password.nodes, overlap.node, notesOn(clients)],
      effects: [`The user has ${some(clients.connected, "connected client")}. When the old password ends, those that have used it `
        + "are disconnected, and keep their sessions."],
      send: ({ call }) => call({ body: { ...password.body(), ...overlap.body() } }),
    };
  },
});

/** @param {import("./user-profile.js").User} user */
export const deleteUser = (user) => action({
  operation: "delete_user", label: "Delete", target: user.name, look: "danger", parameters: asShown(user), done: () => "User deleted.",
  async ask() {
    const [page, preview] = await Promise.all([get("clients" + query({ user: user.name, limit: MAX_CLIENTS })),
      callOperation("delete_users", { dry_run: true }, { names: [user.name] })]);
    /** @type {{ queued_messages: number }[]} */
    const clients = page.clients;
    const queued = clients.reduce((sum, client) => sum + client.queued_messages, 0);
    return { effects: [`Disconnects ${some(page.connected, "client")}, without publishing wills.`,
      `Deletes ${some(page.total, "session")} with ${page.next ? "at least " : ""}${some(queued, "queued message")}, and `
        + `${some(preview.deleted_rules.length, "managed rule")}.`, LATER_MESSAGES, ...notesOn(page)] };
  },
});

/** @param {Access} access @param {string} userName Initial value of the field. */
export const addRule = (access, userName) => action({
  operation: "create_rule", label: "Add rule", look: "main", isPossible: !access.cannot_create_rules, done: () => "Rule added.",
  async ask() {
    const name = userInput("user", userName), user = field("User name", name);
    const hint = h("small", { hidden: true }, "%u stands for the user name, and %c for the client ID.");
    const clients = select("clients", { user: "One user", ...(!caller.tenant && { all: "All clients", anonymous: "Clients without a user name" }) });
    clients.onchange = () => {
      user.hidden = name.disabled = clients.value !== "user";
      hint.hidden = clients.value !== "all";
    };
    const rights = select("access", { readwrite: "Read and write", read: "Read", write: "Write", deny: "Deny" });
    const { effect, send } = await ruleChange("first_rule_effect");
    const fields = [field("Clients", clients), user, field("Access", rights), field("Topic filter", textInput("topic")), hint];
    return { verb: "Add", fields, effects: [effect], send };
  },
});

/** @param {Rule} rule */
export const deleteRule = (rule) => action({
  operation: "delete_rule", label: "Delete", target: `rule ${rule.id}`, look: "danger", parameters: { rule: rule.id },
  isPossible: rule.managed && !rule.locked, done: () => "Rule deleted.",
  async ask() {
    const { effect, send } = await ruleChange("last_rule_effect");
    return { effects: [h("span", `${describeClients(rule)}: ${rule.access} ${shortened(rule.topic)}`), effect], send };
  },
});

/**
 * Prepares a change of the rules. The first and the last rule affect all clients, which it confirms only after showing it.
 * @param {"first_rule_effect" | "last_rule_effect"} name Field of `GET access`.
 */
async function ruleChange(name) {
  let effect = (await get("access"))[name];
  /** @param {import("./actions.js").Step} step */
  const send = ({ call, values }) => call({ parameters: { confirm: Boolean(effect) }, body: values }).catch(async (error) => {
    if (error.status !== 428) throw error;
    effect = (await get("access"))[name];
    throw new RequestError(`Someone else has changed the rules. ${effect ?? ""} Confirm again to continue.`, error.status);
  });
  return { effect, send };
}

/** @param {string} name */
const userInput = (name, value = "") => textInput(name, { value, placeholder: caller.tenant && "ada@" + caller.tenant });

/** @param {string} label */
function passwordFields(label) {
  const input = textInput("password", { type: "password", autocomplete: "new-password" });
  const onchange = () => input.toggleAttribute("disabled");
  return {
    nodes: [field(label, input), h("label.check", h("input", { type: "checkbox", onchange }), "Generate a password")],
    body: () => (input.disabled ? { generate: true } : { password: input.value }),
  };
}

/** Reports a result, with the password if the broker has generated one. @param {string} text */
const withPassword = (text) => (/** @type {{ password?: string }} */ { password }) =>
  (password ? [h("p", text, " Copy the password now. The broker only keeps its hash."), commands(password)] : text);
