// @ts-check
// Presence page: the retained state of each client, which outlives its session.

import { get, poll, query } from "./api.js";
import { caller } from "./caller.js";
import { fill, h } from "./dom.js";
import { select } from "./forms.js";
import { commands, facts, heading, icon, search } from "./parts.js";
import { clientLink } from "./rates.js";
import { moment, shortened, since, some, splitTenant } from "./words.js";

/**
 * Payload of `$SYS/clients/ID/state`.
 * @typedef {{ clientid: string, connected: boolean, ts: number, reason?: string, username: string | null,
 *   ipaddress: string | null, node: string | null }} State
 */
/** @typedef {import("./tree.js").Level & { next: string | null }} Page */

const ROWS = 50;
/** Delay in milliseconds before a search starts after typing. */
const SEARCH_DELAY = 200;
/** @type {Record<string, string>} */
const REASONS = {
  normal: "Disconnected normally", tcp_closed: "Connection lost", keepalive_timeout: "Keep-alive timeout",
  takenover: "Client ID taken over", kicked: "Disconnected by an operator", not_authorized: "Access removed",
  protocol_error: "Protocol error", quota_exceeded: "Limit exceeded", server_shutting_down: "Node stopped or session moved",
  discarded: "Client ID taken over, session discarded", node_down: "Node failed", internal_error: "Internal error",
};

/** @param {AbortSignal} signal */
export async function presence(signal) {
  // The settings are closed to the callers of a tenant.
  const { isOff, tenants } = caller.tenant ? { isOff: false, tenants: [] } : await readSettings(signal);
  const tenant = select("tenant", Object.fromEntries([["", "Without tenant"], ...tenants.map(({ name }) => [name, name])]), "");
  const rows = h("tbody"), pager = h("footer.pager");
  /** Cursors of the pages up to the current one. */
  let cursors = [""], typing = 0;
  const text = search("Client ID", () => {
    clearTimeout(typing);
    typing = setTimeout(() => turnTo([""]), SEARCH_DELAY);
  });
  tenant.ariaLabel = "Tenant";
  tenant.onchange = () => turnTo([""]);

  const path = () => "topics/list" + query({ filter: stateTopic(caller.tenant ?? tenant.value, "+"), search: topicLevel(text.value),
    limit: ROWS, after: cursors.at(-1) });
  const update = poll(signal, 5, path, (/** @type {Page} */ { topics, total, next }) => {
    fill(rows, topics.map(row));
    const mayBeOff = caller.tenant && !total && !text.value;
    fill(pager, h("p", mayBeOff ? "No clients. They appear here if the broker's operator has turned presence on." : some(total, "client")),
      h("button", { disabled: cursors.length < 2, onclick: () => turnTo(cursors.slice(0, -1)) }, "Back"),
      h("button", { disabled: !next, onclick: () => turnTo([...cursors, next ?? ""]) }, "Next"));
  });
  /** @param {string[]} wanted */
  function turnTo(wanted) {
    cursors = wanted;
    return update();
  }
  await update();
  const head = h("tr", h("th", "Client"), h("th", "State"), h("th.medium", "Since"), ["User", "Address", "Node"].map((name) => h("th.wide", name)));
  return { body: [heading("Presence", "Latest connect or disconnect of each client, also after its session has ended"),
    isOff && h("section.alone", h("p", "Presence is off. Turn it on with:"), commands("dunlin config set presence.enabled=true")),
    h("div.filters", text, tenants.length > 0 && tenant), h("div.split", h("section", h("table.clients", h("thead", head), rows), pager))] };
}

/** Describes when and why a client has left, if presence has recorded it. @param {string} id @param {AbortSignal} signal */
export async function lastSeen(id, signal) {
  const { tenant, local } = splitTenant(id);
  // The panel of a client also works without this part.
  const response = await get("topics/values" + query({ topic: stateTopic(tenant, topicLevel(local)), limit: 1 }), signal).catch(() => null);
  const state = parseState(response?.retained);
  return state && !state.connected && [h("p", icon("away"), `Offline for ${since(state.ts)}, without a session`), facts([
    ["Last seen", moment(state.ts)], ["Reason", reason(state)], ["User", shortened(state.username ?? "none")],
    ["Address", state.ipaddress], ["Node", state.node]])];
}

/** @param {AbortSignal} signal */
async function readSettings(signal) {
  /** @type {[{ settings: { key: string, value: string }[] }, { tenants: { name: string }[] }]} */
  const [{ settings }, { tenants }] = await Promise.all([get("config", signal), get("tenants", signal)]);
  return { tenants, isOff: !settings.some(({ key, value }) => key === "presence.enabled" && value === "true") };
}

/** @param {import("./tree.js").Entry} entry */
function row({ topic, value }) {
  const { tenant, local } = splitTenant(topic), state = parseState(value);
  // A long ID ends with `%%` and a checksum.
  const id = state?.clientid ?? decodeURIComponent(local.split("/")[2].split("%%")[0]);
  const client = clientLink(tenant ? `$tenant/${tenant}/${id}` : id);
  if (!state) return h("tr", { "data-id": topic }, h("td.name.marked", client), h("td.name", "Open the client to see its state"));
  return h("tr", { "data-id": topic }, h("td.name.marked", icon(state.connected ? "on" : "away"), client),
    h("td.name", state.connected ? "Online" : ["Offline ", h("small", reason(state))]), h("td.medium", moment(state.ts)),
    h("td.wide", shortened(state.username ?? "–", 30)), h("td.wide", state.ipaddress ?? "–"), h("td.name.wide", state.node));
}

/** Returns null if there is no state, or the API has cut it off. @type {(value: { payload?: string } | null) => State | null} */
function parseState(value) {
  try {
    return JSON.parse(value?.payload ?? "null");
  } catch {
    return null;
  }
}

/** @param {State} state */
const reason = (state) => REASONS[state.reason ?? ""] ?? state.reason;
/** @param {string} tenant @param {string} level */
const stateTopic = (tenant, level) => `${tenant && `$tenant/${tenant}:`}$SYS/clients/${level}/state`;
/** Encodes a client ID as the broker does in topics. @param {string} id */
const topicLevel = (id) => id.replace(/[/+#%\p{Cc}\p{Noncharacter_Code_Point}]/gu, encodeURIComponent);
