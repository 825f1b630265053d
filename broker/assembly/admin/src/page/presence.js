// @ts-check
// Presence page: who is online, and when and why the other clients have left.

import { get, query } from "./api.js";
import { caller } from "./caller.js";
import { h } from "./dom.js";
import { pagedView, searchField, table } from "./lists.js";
import { commands, facts, heading, icon } from "./parts.js";
import { clientLink } from "./rates.js";
import { count, moment, shortened, since, splitTenant } from "./words.js";

/**
 * @typedef {{ client_id: string, state: string, since_at: number | null, reason: string | null, user: string | null,
 *   address: string | null, node: string }} Entry
 * @typedef {{ clients: Entry[], connected: number, enabled: boolean, next: string | null }} Page
 */

const ROWS = 50;
const COLUMNS = ["Client", "State", "Since.medium", "User.wide", "Address.wide", "Node.wide"];
/** Icon and label of each state. @type {Record<string, string[]>} */
const STATES = { online: ["on", "Online"], offline: ["away", "Offline"], unknown: ["warn", "Unknown"] };
/** @type {Record<string, string>} */
const REASONS = {
  normal: "Disconnected normally", tcp_closed: "Connection lost", keepalive_timeout: "Keep-alive timeout",
  takenover: "Client ID taken over", kicked: "Disconnected by an operator", not_authorized: "Access removed",
  protocol_error: "Protocol error", quota_exceeded: "Limit exceeded", server_shutting_down: "Node stopped or session moved",
  discarded: "Client ID taken over, session discarded", node_down: "Node failed", internal_error: "Internal error",
};

/** @param {AbortSignal} signal */
export function presence(signal) {
  const search = searchField("Client ID", () => list.update());
  const list = pagedView(signal, { path: () => "presence", parameters: () => ({ search: search.text() }), limit: ROWS, seconds: 5,
    entries: (/** @type {Page} */ page) => page.clients,
    show: ({ clients, connected, enabled }) => [
      !enabled && h("section.alone", h("p", "Presence is off, so disconnects are not recorded."),
        !caller.tenant && commands("dunlin config set presence.enabled=true")),
      h("header.matches", h("p", `${count(connected)} online`)),
      table(".clients", COLUMNS, clients.map(row), search.text() ? "No matching clients." : "No clients.")] });
  return { body: [heading("Presence", "Connected clients, and the last disconnect of the others, also after their sessions have ended", search.node),
    h("div.split", h("section", list.node))] };
}

/** Returns the retained state of a client, or null. @param {string} id @param {AbortSignal} signal */
export function fetchState(id, signal) {
  const { tenant, local } = splitTenant(id), level = local.replace(/[/+#%\p{Cc}\p{Noncharacter_Code_Point}]/gu, encodeURIComponent);
  const topic = `${tenant && `$tenant/${tenant}:`}$SYS/clients/${level}/state`;
  // The panel of a client also works without this part.
  return get("topics/values" + query({ topic, limit: 1 }), signal).then(({ retained }) => JSON.parse(retained.payload)).catch(() => null);
}

/** Describes when and why a client has left. @param {Record<string, any> | null} state */
export const lastSeen = (state) => state && !state.connected && [
  h("p", icon("away"), `Offline for ${since(state.ts)}, without a session`),
  facts([["Last seen", moment(state.ts)], ["Reason", REASONS[state.reason] ?? state.reason],
    ["User", shortened(state.username ?? "none")], ["Address", state.ipaddress], ["Node", state.node]])];

/** @param {Entry} entry */
function row({ client_id: id, state, since_at: at, reason, user, address, node }) {
  const [mark, label] = STATES[state];
  return h("tr", { "data-id": id }, h("td.name.marked", icon(mark), clientLink(id)),
    h("td.name", label, reason && [" ", h("small", REASONS[reason] ?? reason)]), h("td.medium", at ? moment(at) : "–"),
    h("td.wide", shortened(user ?? "–", 30)), h("td.wide", address ?? "–"), h("td.name.wide", node));
}
