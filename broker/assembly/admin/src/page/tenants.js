// @ts-check
// Tenants page: usage and quotas of each tenant. The callers of a tenant get their own as the overview.

import { poll, query } from "./api.js";
import { caller, ownPrefix } from "./caller.js";
import { fill, h } from "./dom.js";
import { bar, commands, facts, heading, icon } from "./parts.js";
import { bytes, count, joinNames, link } from "./words.js";

/**
 * @typedef {{ name: string, configured: boolean }
 *   & Record<"connections" | "sessions" | "queued_bytes" | "retained_messages" | "retained_bytes" | "received" | "sent"
 *     | "received_bytes" | "sent_bytes" | "throttled" | "refused_connections" | "refused_messages"
 *     | "stream_bytes" | "buffered_bytes" | "states" | "state_bytes", number>
 *   & Record<"max_connections" | "max_sessions" | "max_stored_bytes" | "messages_per_second" | "bytes_per_second", number | null>} Tenant
 * @typedef {{ tenants: Tenant[], missing: string[] }} Listing
 * @typedef {(counter: "received" | "sent" | "throttled") => number | undefined} Rates
 */

const UPDATE_SECONDS = 2;

/** @param {AbortSignal} signal */
export async function tenants(signal) {
  const rows = h("tbody"), notes = h("div.notes"), panel = h("aside.panel.feed", { hidden: true, "aria-label": "Selected tenant" });
  const table = h("table.feeds", { "aria-label": "Tenants" }, h("thead", h("tr", h("th", "Name"), h("th.number", "Clients"),
    h("th.number.wide", "In/s"), h("th.number.wide", "Out/s"), h("th.number.medium", "Stored"), h("th", "State"))), rows);
  const samples = new Samples();
  let selected = "";

  function draw() {
    fill(rows, [...samples.latest.byName.values()].map((tenant) => row(tenant, samples.rates(tenant))));
    const tenant = samples.latest.byName.get(selected);
    panel.hidden = !selected;
    fill(panel, selected && [h("header", h("h2", selected), h("a.close", { href: link("tenants"), "aria-label": "Close" }, "×")),
      tenant ? details(tenant) : h("p", "No tenant has this name.")]);
  }
  await poll(signal, UPDATE_SECONDS, () => "tenants", (/** @type {Listing} */ { tenants, missing }) => {
    samples.add(tenants);
    table.hidden = !tenants.length;
    fill(notes, !tenants.length && [h("p", "No tenants. Add one to the configuration:"), commands("[[tenants]]", 'name = "acme"')],
      missing.length > 0 && h("p", icon("warn"), `No response from ${joinNames(missing)}.`));
    draw();
  })();
  return {
    body: [heading("Tenants", "Usage and quotas of each tenant"), h("div.split", h("div", table, notes), panel)],
    select(name = "") {
      selected = name;
      draw();
    },
  };
}

/** @param {AbortSignal} signal */
export async function tenantOverview(signal) {
  const state = h("span"), figures = h("section.tenant"), samples = new Samples();
  await poll(signal, UPDATE_SECONDS, () => "tenants", (/** @type {Listing} */ { tenants, missing }) => {
    samples.add(tenants);
    const [tenant] = tenants, rates = samples.rates(tenant), problem = problemOf(tenant, rates);
    fill(state, icon(problem ? "warn" : "on"), problem || "Working", missing.length > 0 && `. No response from ${joinNames(missing)}.`);
    fill(figures, h("div.legend", [["Connected", count(tenant.connections)], ["In/s", rate(rates("received"))], ["Out/s", rate(rates("sent"))]]
      .map(([name, value]) => h("div.key", h("b", value), h("p", name)))), details(tenant));
  })();
  return { body: [heading("Tenant " + caller.tenant, state), figures,
    h("p", "Here, your topics and client IDs start with ", h("code", ownPrefix()), ". Your clients use them without this prefix.")] };
}

/** The last two responses, whose differences give the rates. */
class Samples {
  /** @type {{ at: number, byName: Map<string, Tenant> }} */
  latest = { at: 0, byName: new Map() };
  #previous = this.latest;

  /** @param {Tenant[]} tenants */
  add(tenants) {
    this.#previous = this.latest;
    this.latest = { at: performance.now(), byName: new Map(tenants.map((tenant) => [tenant.name, tenant])) };
  }

  /** @param {Tenant} tenant @returns {Rates} */
  rates(tenant) {
    const before = this.#previous.byName.get(tenant.name), seconds = (this.latest.at - this.#previous.at) / 1000;
    // The sums fall when a node restarts.
    return (counter) => before && Math.max(tenant[counter] - before[counter], 0) / seconds;
  }
}

/** @param {number | undefined} value */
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
    h("a", { href: link("topics") + query({ search: `$tenant/${tenant.name}/#` }) }, "Show topics")),
];
