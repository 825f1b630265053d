// @ts-check
// Attributes, expiry, dates and old passwords of managed users: their columns, filters, fields and actions.

import { action } from "./actions.js";
import { get, query } from "./api.js";
import { h } from "./dom.js";
import { field, select, textInput } from "./forms.js";
import { searchField } from "./lists.js";
import { notesOn } from "./loading.js";
import { icon } from "./parts.js";
import { RequestError, joinNames, shortened, some } from "./words.js";

/** @typedef {{ attributes?: Record<string, string>, expires_at?: number }} Profile */
/**
 * @typedef {Profile & { name: string, full_name?: string, managed: boolean, file: string | null, overridden_by: string | null,
 *   created_at?: number, changed_at?: number, expired?: boolean, old_password_ends_at?: number, uses_old_password?: boolean }} User
 */

/** Labels by the number of seconds. */
const OVERLAPS = { 0: "At once", 3600: "In 1 hour", 86400: "In 1 day", 604800: "In 7 days", 2592000: "In 30 days", 7776000: "In 90 days" };

/** Formats a time with its year, because expiries are often far away. @param {number} at */
export const fullDate = (at) => new Date(at).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "short" });

/** @param {{ expires_at?: number | null, expired?: boolean }} owner A user or a token. */
export const expiryText = ({ expires_at: end, expired }) =>
  (end ? h("p", expired ? [icon("bad"), "Expired "] : "Expires ", fullDate(end)) : null);

/** @param {User} user */
export function profileCells(user) {
  const { attributes = {}, created_at: created, changed_at: changed, old_password_ends_at: oldEnd, uses_old_password: usesOld } = user;
  return [h("td.details", Object.entries(attributes).map(([name, value]) => h("p", h("code", shortened(`${name}=${value}`))))),
    h("td.details", expiryText(user), usesOld && h("p", icon("warn"), "Has not used the new password yet"),
      oldEnd && h("p", "Old password works until ", fullDate(oldEnd)), created && h("p", "Created ", fullDate(created)),
      changed !== created && changed && h("p", "Changed ", fullDate(changed)))];
}

/** @param {() => unknown} changed */
export function profileFilters(changed) {
  const attribute = searchField("Attribute, such as fw=1.*", changed, "attribute");
  const password = select("password", { "": "Any password", true: "Still on the old password" });
  password.ariaLabel = "Password in use";
  password.onchange = changed;
  return { nodes: [attribute.node, password], parameters: () => ({ attribute: attribute.text(), uses_old_password: password.value }) };
}

/** Creates the choice of how long a replaced password keeps working. @param {string} label */
export function overlapField(label) {
  const seconds = select("overlap", OVERLAPS);
  return { node: field(label, seconds), body: () => ({ keep_old_seconds: Number(seconds.value) }) };
}

/** Creates a field for an end in local time. `change` returns undefined if it was not edited, and null for never. @param {number} [end] */
export function expiryField(end) {
  const local = end && new Date(end - new Date(end).getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
  const input = textInput("expires", { type: "datetime-local", required: false, max: "9999-12-30T00:00", value: local });
  const initial = input.value;
  const entered = () => (input.value ? new Date(input.value).getTime() : null);
  return { node: field("Expires (optional, local time)", input), change: () => (input.value === initial ? undefined : entered()) };
}

/** Creates the fields for attributes and expiry. `changes` returns only what the user has edited. @param {Profile} profile */
export function profileFields({ attributes = {}, expires_at: end } = {}) {
  const before = new Map(Object.entries(attributes)), expiry = expiryField(end), list = h("div.pairs");
  /** Inputs for the name and the value of each attribute. @type {HTMLInputElement[][]} */
  const pairs = [];
  function addPair(name = "", value = "") {
    const input = (/** @type {string} */ label, /** @type {string} */ text) =>
      textInput("", { required: false, value: text, placeholder: label, "aria-label": `${label} of attribute ${pairs.length + 1}` });
    const pair = [input("Name", name), input("Value", value)];
    pairs.push(pair);
    list.append(...pair);
    return pair[0];
  }
  function changes() {
    const entered = new Map();
    for (const [nameInput, { value }] of pairs) {
      const name = nameInput.value.trim();
      if (name && !value && !before.has(name)) throw new RequestError(`The attribute \`${name}\` needs a value.`, 400);
      if (value && entered.has(name)) throw new RequestError(`The attribute \`${name}\` can only have one value.`, 400);
      if (value || before.get(name) === "" && !entered.has(name)) entered.set(name, value);
    }
    const edited = [...before.keys(), ...entered.keys()].filter((name) => before.get(name) !== entered.get(name));
    return { attributes: Object.fromEntries(edited.map((name) => [name, entered.get(name) ?? null])), expires_at: expiry.change() };
  }
  before.forEach((value, name) => addPair(name, value));
  const add = h("button", { type: "button", onclick: () => addPair().focus() }, "Add attribute");
  return { nodes: [expiry.node, list, before.size > 0 && h("small", "An empty value removes the attribute."), h("div", add)], changes };
}

/** Returns parameters with which the broker refuses to change a user that someone else has changed. @param {User} user */
export const asShown = ({ name, changed_at: at = 0 }) => ({ name, if_changed_at: at });

/** @param {string} name */
export const editProfile = (name) => action({
  operation: "update_user", label: "Edit", target: name, parameters: { name },
  done: ({ version }) => (version ? "User changed." : "Nothing was changed."),
  async ask() {
    const path = "users/" + encodeURIComponent(name);
    let seen = await get(path);
    const profile = profileFields(seen);
    /** @param {import("./actions.js").Step} step */
    async function send({ call }) {
      const body = profile.changes();
      if (!Object.keys(body.attributes).length && body.expires_at === undefined) return {};
      const current = await get(path), overwritten = conflicts(body, seen, current);
      seen = current;
      if (!overwritten.length) return call({ parameters: asShown(current), body });
      throw new RequestError(`Someone else has changed this user: ${joinNames(overwritten)}. Save again to overwrite that.`, 409);
    }
    return { verb: "Save", fields: profile.nodes, effects: ["When the user expires, its clients are disconnected, and keep their sessions."], send };
  },
});

/** @param {User} user */
export const endOldPassword = (user) => action({
  operation: "update_user", label: "End old password", target: user.name, parameters: asShown(user), body: { end_old_password: true },
  isPossible: Boolean(user.old_password_ends_at), done: () => "The old password has ended.",
  async ask() {
    const clients = await get("clients" + query({ user: user.name, uses_old_password: true, limit: 1 }));
    return { effects: [`Disconnects ${some(clients.connected, "client")} with the old password. Sessions are kept.`, ...notesOn(clients)] };
  },
});

/**
 * Describes the changes between two versions of a user that a request would overwrite.
 * @param {{ attributes: object, expires_at?: number | null }} body
 * @param {Profile} seen
 * @param {Profile} current
 */
function conflicts(body, seen, current) {
  const names = Object.keys(body.attributes).filter((name) => seen.attributes?.[name] !== current.attributes?.[name]);
  const texts = names.map((name) => `${name} is now ${JSON.stringify(current.attributes?.[name]) ?? "removed"}`);
  if (body.expires_at !== undefined && seen.expires_at !== current.expires_at) {
    texts.push(`the expiry is now ${current.expires_at ? fullDate(current.expires_at) : "removed"}`);
  }
  return texts;
}
