// @ts-check
// Tenants page: usage and quotas of each tenant. The callers of a tenant get their own as the overview.

import { get, query } from "./api.js";
import { caller, may, ownPrefix } from "./caller.js";
import { fill, h } from "./dom.js";
import { table } from "./lists.js";
import { view } from "./loading.js";
import { bar, facts, heading, icon, panelHeader } from "./parts.js";
import { addObjects, obstacle } from "./settings-dialogs.js";
import { bytes, count, link } from "./words.js";

/**
 * @typedef {{ name: string, configured: boolean }
 *   & Record<"connections" | "sessions" | "queued_bytes" | "retained_messages" | "retained_bytes" | "received" | "sent"
 *     | "received_bytes" | "sent_bytes" | "throttled" | "refused_connections" | "refused_messages"
 *     | "stream_bytes" | "buffered_bytes" | "states" | "state_bytes", number>
 *   & Record<"max_connections" | "max_sessions" | "max_stored_bytes" | "messages_per_second" | "bytes_per_second", number | null>} Tenant
 * @typedef {(counter: "received" | "sent" | "throttled") => number | undefined} Rates
 * @typedef {{ tenants: Tenant[], missing: string[], at: number, rates: (tenant: Tenant) => Rates }} Listing
 */

/** @param {AbortSignal} signal */
export function tenants(signal) {
  const add = h("span"), titles = ["Name", "Clients.number", "In/s.number.wide", "Out/s.number.wide", "Stored.number.medium", "State"];
  let selected = "";
  const list = tenantView(signal, ({ tenants, rates }) => h("div.split",
    h("div", table(".feeds", titles, tenants.map((tenant) => row(tenant, rates(tenant))), "No tenants yet.")),
    selected && panel(selected, tenants.find(({ name }) => name === selected))));
  /** @param {import("./settings-dialogs.js").Settings} settings */
  function show(settings) {
    fill(add, addObjects(settings, "Add tenant"));
    return obstacle(settings);
  }
  function select(name = "") {
    selected = name;
    list.draw();
  }
  return { select, body: [heading("Tenants", "Usage and quotas of each tenant", add), list.node,
    view(signal, { question: () => "settings", show }).node] };
}

/** @param {AbortSignal} signal */
export function tenantOverview(signal) {
  const figures = tenantView(signal, ({ tenants: [tenant], rates: ratesOf }) => {
    const rates = ratesOf(tenant), problem = problemOf(tenant, rates);
    const keys = [["Connected", count(tenant.connections)], ["In/s", rate(rates("received"))], ["Out/s", rate(rates("sent"))]];
    return h("section.tenant", h("p", icon(problem ? "warn" : "on"), problem || "Working"),
      h("div.legend", keys.map(([name, value]) => h("div.key", h("b", value), h("p", name)))), details(tenant));
  });
  return { body: [heading("Tenant " + caller.tenant, "Usage and quotas"), figures.node,
    h("p", "Here, your topics and client IDs start with ", h("code", ownPrefix()), ". Your clients use them without this prefix.")] };
}

/** Creates a view of the tenants, with the rates since the previous answer. @param {AbortSignal} signal @param {(listing: Listing) => unknown} show */
function tenantView(signal, show) {
  /** @type {Omit<Listing, "rates">} */
  let latest = { tenants: [], missing: [], at: 0 };
  /** @type {(path: string, ended: AbortSignal) => Promise<Listing>} */
  async function fetch(path, ended) {
    const answer = await get(path, ended), at = performance.now(), seconds = (at - latest.at) / 1000;
    // The sums jump when a node stops or starts to respond, and fall when it restarts.
    const earlier = new Map(String(answer.missing) === String(latest.missing) ? latest.tenants.map((one) => [one.name, one]) : []);
    latest = { ...answer, at };
    return { ...latest, rates: (tenant) => (counter) => {
      const before = earlier.get(tenant.name);
      return before && Math.max(tenant[counter] - before[counter], 0) / seconds;
    } };
  }
  return view(signal, { seconds: 2, question: () => "tenants", fetch, show });
}

/** @param {string} name @param {Tenant} [tenant] */
const panel = (name, tenant) => h("aside.panel.feed", { "aria-label": "Selected tenant" },
  panelHeader(name, "tenants"), tenant ? details(tenant) : h("p.nothing", "No tenant has this name."));

/** @param {number} [value] */
const rate = (value) => (value === undefined ? "–" : count(value));

/** @param {Tenant} tenant */
const stored = (tenant) => tenant.queued_bytes + tenant.retained_bytes;

/** @type {(used: number, quota: number | null, format: (value: number) => string) => unknown} */
const usage = (used, quota, format) => (quota === null ? format(used) : [`${format(used)} of ${format(quota)}`, bar(quota ? used / quota : 1)]);

/** @param {Tenant} tenant @param {Rates} rates */
function row(tenant, rates) {
  const problem = problemOf(tenant, rates);
  return h("tr", { "data-id": tenant.name }, h("td.name", h("a", { href: link("tenants", tenant.name) }, tenant.name)),
    h("td.number", usage(tenant.connections, tenant.max_connections, count)),
    h("td.number.wide", rate(rates("received"))), h("td.number.wide", rate(rates("sent"))),
    h("td.number.medium", usage(stored(tenant), tenant.max_stored_bytes, bytes)),
    h("td", problem ? [icon("warn"), problem] : "Working"));
}

/** @param {Tenant} tenant @param {Rates} rates */
function problemOf(tenant, rates) {
  if (!tenant.configured) return "Not configured";
  if (stored(tenant) >= (tenant.max_stored_bytes ?? Infinity)) return "Storage full";
  if (tenant.connections >= (tenant.max_connections ?? Infinity)) return "Client limit";
  if (tenant.sessions >= (tenant.max_sessions ?? Infinity)) return "Session limit";
  return rates("throttled") ? "Throttled" : "";
}

/** @param {Tenant} tenant */
const details = (tenant) => [
  facts([
    ["Clients", usage(tenant.connections, tenant.max_connections, count)],
    ["Persistent sessions", usage(tenant.sessions, tenant.max_sessions, count)],
    ["Stored", usage(stored(tenant), tenant.max_stored_bytes, bytes)],
    ["Queued", bytes(tenant.queued_bytes)],
    ["Retained", `${count(tenant.retained_messages)} (${bytes(tenant.retained_bytes)})`],
    ["In streams", bytes(tenant.stream_bytes)],
    ["Buffered for clean sessions", bytes(tenant.buffered_bytes)],
    ["Client states", `${count(tenant.states)} (${bytes(tenant.state_bytes)})`],
    ["Messages in", `${count(tenant.received)} (${bytes(tenant.received_bytes)})`],
    ["Messages out", `${count(tenant.sent)} (${bytes(tenant.sent_bytes)})`],
    ["Message limit", tenant.messages_per_second && `${count(tenant.messages_per_second)}/s per node`],
    ["Byte limit", tenant.bytes_per_second && `${bytes(tenant.bytes_per_second)}/s per node`],
    ["Refused clients", count(tenant.refused_connections)],
    ["Refused messages", count(tenant.refused_messages)],
  ]),
  h("div.tools", h("a", { href: link("clients") + query({ search: `$tenant/${tenant.name}/` }) }, "Show clients"),
    h("a", { href: link("topics") + query({ search: `$tenant/${tenant.name}/#` }) }, "Show topics"),
    may("get_settings") && h("a", { href: link("settings", "managed") + query({ search: `tenants.${tenant.name}` }) }, "Show settings")),
];
