// @ts-check
// Filter of the list of clients, the attributes and properties that it selects by, and the actions on all that match.

import { action } from "./actions.js";
import { callOperation, query } from "./api.js";
import { banEffects, banFields, banTerms, matchCount } from "./ban-dialogs.js";
import { h } from "./dom.js";
import { select } from "./forms.js";
import { keepInAddress, searchField } from "./lists.js";
import { nodeNames } from "./live.js";
import { choice, chosen, icon } from "./parts.js";
import { RequestError, addressQuery, shortened, some } from "./words.js";

/** @typedef {Record<string, string>} Filter Parameters of the API, without empty ones. */
/** @typedef {{ attributes?: Record<string, string>, properties?: Record<string, string>, uses_old_password?: boolean }} Labels */

/** Hints of the text fields, by their parameters. */
const HINTS = {
  search: "Client ID or user", client_id: "Client ID pattern, such as cp-*", user: "Exact user name", user_pattern: "User pattern",
  address: "Address or range", attribute: "Attribute, such as site=north", property: "Property, such as fw=1.2.*",
};
/** Value of the parameter `state` for each choice. @type {Record<string, string>} */
const STATES = { All: "", Connected: "connected", Offline: "away", Queued: "queued" };
/** Maximum number of characters of all labels of a client in the list. */
const LABELS_LENGTH = 80;

/** Creates the fields of the filter. @param {() => unknown} changed */
export function clientFilter(changed) {
  const texts = Object.entries(HINTS).map(([name, hint]) => ({ name, ...searchField(hint, changed, name) }));
  const [search, ...conditions] = texts.map((text) => text.node), state = choice("State", "state", Object.keys(STATES), changed);
  const nodes = nodeNames();
  const node = select("node", { "": "All nodes", ...Object.fromEntries(nodes.map((name) => [name, name])) }, "");
  const password = select("uses_old_password", { "": "Any password", true: "Old password", false: "No old password" });
  Object.assign(node, { ariaLabel: "Node", onchange: changed, hidden: nodes.length < 2 });
  Object.assign(password, { ariaLabel: "Password", onchange: changed });
  const more = h("details", h("summary", "More filters"), h("div.tools", conditions, password));

  /** Reads the fields, and updates the address. @returns {Filter} */
  function read() {
    const entries = [...texts.map(({ name, text }) => [name, text()]),
      ["uses_old_password", password.value], ["state", STATES[chosen(state)]], ["node", node.value]];
    if (node.isConnected) keepInAddress(Object.fromEntries(entries));
    return Object.fromEntries(entries.filter(([, value]) => value));
  }
  /** Replaces the filter with the one in the address, if there is any. */
  function followAddress() {
    const given = addressQuery();
    if (!given.size) return;
    for (const text of texts) text.node.value = given.get(text.name) ?? "";
    for (const field of [node, password]) field.value = given.get(field.name) ?? "";
    for (const input of state.querySelectorAll("input")) input.checked = ["", given.get("state")].includes(STATES[input.value]);
    more.toggleAttribute("open", [...conditions, password].some(({ value }) => value));
  }
  return { node: h("div.filters", search, state, node, more), read, followAddress };
}

/** Creates the buttons for all clients that match a filter. @param {Filter} filter @param {number} connected */
export function bulkActions(filter, connected) {
  if (Object.keys(filter).every((name) => name === "node")) return null;
  const target = Object.entries(filter).map((entry) => entry.join("=")).join(", "), parameters = { ...filter, confirm: true };
  const selection = `Filter: ${target}`;
  return h("div.tools",
    action({
      operation: "disconnect_clients", label: "Disconnect all matching", target, parameters, look: "danger", isPossible: connected > 0,
      ask: async () => ({ verb: "Disconnect", effects: [h("span", selection), matchCount(await preview("disconnect_clients", filter)),
        "They may reconnect at once. Only persistent sessions keep their subscriptions and queued messages."],
        // The question has shown the warnings.
        send: async ({ call }) => ({ ...await call(), warnings: [] }) }),
      done: ({ disconnected }) => `${some(disconnected, "client")} disconnected.`,
    }),
    action({
      // A ban also applies to later logins, so it cannot depend on the state, node or password of a session.
      operation: "ban_clients", label: "Ban all matching", target, parameters, look: "danger",
      isPossible: Object.keys(filter).every((name) => name in HINTS),
      ask: async () => ({ verb: "Ban", fields: banFields(), effects: [h("span", selection), ...banEffects(await preview("ban_clients", filter))],
        send: ({ values, call }) => call({ body: banTerms(values) }) }),
      done: ({ value }) => `${shortened(value)} was banned.`,
    }));
}

/** Returns the question with which the API answers a bulk action without `confirm`. @param {string} operation @param {Filter} filter */
const preview = (operation, filter) => callOperation(operation, filter).catch((error) => {
  if (error instanceof RequestError && error.status === 428) return error.details;
  throw error;
});

/** Returns the line below a client's ID in the list. @param {Labels} client */
export function labelsOf({ attributes = {}, properties = {}, uses_old_password: isOld }) {
  const text = [attributes, properties].flatMap(Object.entries).map((entry) => entry.join("=")).join(", ");
  return (isOld || text) && h("p.labels", isOld && [icon("warn"), "Old password", text && " · "], shortened(text, LABELS_LENGTH));
}

/** Lists the attributes and properties of a client. Each leads to all clients that have it. @param {Labels} client */
export const labelLists = ({ attributes = {}, properties = {} }) =>
  [labelList("Attributes", "attribute", attributes), labelList("Properties", "property", properties)];

/** @param {string} title @param {string} parameter @param {Record<string, string>} labels */
function labelList(title, parameter, labels) {
  const items = Object.entries(labels).map(([name, value]) => {
    const href = "#clients" + query({ [parameter]: `${name}=${value.replace(/[*?\\]|^\s|\s$/g, "\\$&")}` });
    return h("li", h("a", { href }, h("code", shortened(`${name}=${value}`))));
  });
  return items.length > 0 && [h("h3", title), h("ul.plain", items)];
}
