// @ts-check
// Audit page: changes, exports, refused requests and sign-ins of all nodes. Its address may contain the filters, as in
// `#audit?caller=Ada&kind=refused`.

import { action } from "./actions.js";
import { get } from "./api.js";
import { caller } from "./caller.js";
import { h } from "./dom.js";
import { field, select } from "./forms.js";
import { keepInAddress, pagedView, searchField, table } from "./lists.js";
import { facts, heading, icon, saveFile } from "./parts.js";
import { signedIn } from "./signed-in.js";
import { addressQuery, count, moment, printableLines, shortened } from "./words.js";

/**
 * @typedef {{ id: string, at: number, node: string, kind: string, request: string, status: number, count: number }
 *   & Record<"caller" | "role" | "tenant" | "address" | "details", string | null>} Entry
 * @typedef {{ entries: Entry[], next: string | null, missing: string[] }} Page
 */

/** Number of entries on a page, and in each request of a download. */
const ROWS = 50, DOWNLOAD_ROWS = 1000;
/** Maximum number of entries in a download, which the browser collects in memory. */
const MAX_DOWNLOAD = 100_000;
/** Maximum number of characters of a request, and of the summary of a change, in the table. */
const REQUEST_LENGTH = 80;
const FILE = "audit.jsonl";
/** @type {Record<string, string>} */
const KINDS = { change: "Change", export: "Export", refused: "Refused", "sign-in": "Sign-in" };

/** @param {AbortSignal} signal */
export function audit(signal) {
  const time = () => /** @type {HTMLInputElement} */ (h("input", { type: "datetime-local", onchange }));
  const inputs = {
    search: searchField("Request, details, caller, address or node", onchange).node,
    kind: Object.assign(select("kind", { "": "All kinds", ...KINDS }), { onchange }),
    caller: searchField("Caller name", onchange, "caller").node,
    ...(!caller.tenant && { tenant: searchField("Tenant name", onchange, "tenant").node }),
    since: time(), until: time(),
  };
  /** IDs of the entries whose details are shown. */
  const expanded = new Set();

  const entered = () => Object.fromEntries(Object.entries(inputs).map(([name, input]) => [name, input.value.trim()]));
  const filters = () => ({ ...entered(), since: Date.parse(inputs.since.value), until: Date.parse(inputs.until.value) });
  // The page doesn't poll, so that rows stay in place. The API calls its cursor `before`.
  const list = pagedView(signal, { path: () => "audit", parameters: filters, limit: ROWS, entries: (page) => page.entries, show,
    fetch: (question, ended) => get(question.replace("&after=", "&before="), ended) });

  /** @param {Page} page */
  function show({ entries }) {
    const rows = entries.flatMap((entry) => rowsOf(entry, expanded.has(entry.id), () => toggle(entry.id)));
    return table(".audit", ["Time", "Caller", "Kind", "Request", "Status", ""], rows,
      Object.values(entered()).some(Boolean) ? "No entry matches the filters." : "No entries yet.");
  }
  /** @param {string} id */
  function toggle(id) {
    if (!expanded.delete(id)) expanded.add(id);
    list.draw();
  }
  function onchange() {
    if (signal.aborted) return;
    keepInAddress(entered());
    list.update();
  }
  const form = h("search.fields.audit-filters", field("Search", inputs.search), field("Kind", inputs.kind), field("Caller", inputs.caller),
    inputs.tenant && field("Tenant", inputs.tenant), field("From", inputs.since), field("Until", inputs.until));
  const tools = [h("button", { onclick: list.update }, "Refresh"), download(filters)];
  return {
    body: [heading("Audit", "Changes, exports, refusals and sign-ins, newest first", ...tools),
      !caller.tenant && signedIn(signal), form, list.node],
    select() {
      const given = addressQuery();
      for (const [name, input] of Object.entries(inputs)) input.value = given.get(name) ?? "";
      list.update();
    },
  };
}

/** Returns the row of an entry, and one with its details. @param {Entry} entry @param {boolean} isOpen @param {() => void} onclick */
function rowsOf({ id, at, node, kind, caller: name, role, tenant, address, request, status, details, count: times }, isOpen, onclick) {
  const time = new Date(at).toISOString();
  const more = isOpen && h("tr.more", h("td", { colspan: 6 },
    facts([["Time (UTC)", time.replace("T", " ").slice(0, -1)], ["Role", role], ["Address", address], ["Node", node]]),
    h("pre", request, details && new Text("\n" + printableLines(details)))));
  return [h("tr", { "data-id": id }, h("td", h("time", { datetime: time }, moment(at))),
    h("td.who", shortened(name ?? "–"), tenant && !caller.tenant && h("small", " tenant " + tenant)),
    h("td", KINDS[kind] ?? kind),
    h("td.request", h("code", shortened(request, REQUEST_LENGTH)),
      kind === "change" && details && h("small", " ", shortened(details.split("\n")[0], REQUEST_LENGTH))),
    h("td", status >= 400 && icon("bad"), status, times > 1 && h("small", ` × ${count(times)}`)),
    h("td.number", h("button.raw", { "aria-expanded": String(isOpen), "data-row": "", onclick }, "Details"))), more];
}

/** @param {() => Record<string, unknown>} filters */
const download = (filters) => action({
  operation: "list_audit_entries", label: "Download",
  ask: () => ({ effects: ["Saves the entries that match the filters as JSON Lines."], send: ({ call }) => save(call, filters()) }),
  done: ({ isEmpty }) => (isEmpty ? "No entries to download." : `Saved as ${FILE}.`),
});

/** @param {import("./actions.js").Step["call"]} call @param {Record<string, unknown>} filters */
async function save(call, filters) {
  const lines = [], missing = new Set();
  let before = null;
  do {
    /** @type {Page} */
    const page = await call({ parameters: { ...filters, limit: DOWNLOAD_ROWS, before } });
    lines.push(...page.entries.map((entry) => JSON.stringify(entry) + "\n"));
    for (const node of page.missing) missing.add(node);
    before = page.next;
  } while (before && lines.length < MAX_DOWNLOAD);
  if (lines.length) saveFile(new Blob(lines), FILE);
  const warnings = before ? [`It has only the newest ${count(lines.length)} entries. Set Until to get older ones.`] : [];
  return { isEmpty: !lines.length, warnings, missing: [...missing] };
}
