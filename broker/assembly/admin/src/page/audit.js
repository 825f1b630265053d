// @ts-check
// Audit page: changes, exports, refused requests and sign-ins of all nodes. Its address may contain the filters, as in
// `#audit?caller=Ada&kind=refused`.

import { get, query } from "./api.js";
import { caller } from "./caller.js";
import { fill, h } from "./dom.js";
import { field, select, textInput } from "./forms.js";
import { facts, heading, icon, notify, saveFile } from "./parts.js";
import { signedIn } from "./signed-in.js";
import { count, joinNames, moment, printableLines, shortened } from "./words.js";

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
/** Delay in milliseconds before a search starts after typing. */
const SEARCH_DELAY = 300;
const FILE = "audit.jsonl";
/** @type {Record<string, string>} */
const KINDS = { change: "Change", export: "Export", refused: "Refused", "sign-in": "Sign-in" };

/** @param {AbortSignal} signal */
export function audit(signal) {
  const form = filterForm(), rows = h("tbody"), pager = h("footer.pager", h("p", "Loading."));
  const head = h("tr", ["Time", "Caller", "Kind", "Request", "Status"].map((name) => h("th", name)), h("td"));
  const table = h("table.audit", { hidden: true, "aria-label": "Audit trail" }, h("thead", head), rows);
  const saveButton = h("button", { onclick: save, title: "Save all matching entries as JSON Lines" }, "Download");
  /** Cursors of the pages up to the current one. */
  let cursors = [""];
  let typing = 0, lastRequest = 0;

  const entered = () => /** @type {Record<string, string>} */ (Object.fromEntries(new FormData(form)));
  function filters() {
    const { since, until, ...others } = entered();
    return { ...others, since: Date.parse(since), until: Date.parse(until) };
  }
  /** The page doesn't poll, so that rows and open details stay in place. @param {string[]} wanted */
  async function turnTo(wanted) {
    const request = ++lastRequest;
    const page = await get("audit" + query({ ...filters(), limit: ROWS, before: wanted.at(-1) }), signal);
    if (request !== lastRequest) return;
    cursors = wanted;
    show(page);
  }
  /** @param {Page} page */
  function show({ entries, next, missing }) {
    const nothing = Object.values(entered()).some(Boolean) ? "No entry matches the filters." : "No entries yet.";
    table.hidden = !entries.length;
    rows.replaceChildren(...entries.flatMap(rowsOf));
    fill(pager,
      h("p", { role: "status" }, entries.length ? `Page ${cursors.length}, newest first.` : nothing,
        missing.length > 0 && [" ", icon("warn"), notIncluded(missing)]),
      h("button", { disabled: cursors.length < 2, onclick: () => turnTo(cursors.slice(0, -1)) }, "Newer"),
      h("button", { disabled: !next, onclick: () => turnTo([...cursors, next ?? ""]) }, "Older"));
  }
  function save() {
    saveButton.disabled = true;
    return download(filters(), signal).finally(() => { saveButton.disabled = false; });
  }
  form.oninput = () => {
    clearTimeout(typing);
    typing = setTimeout(() => {
      history.replaceState(null, "", ("#audit" + query(entered())).replace(/\?$/, ""));
      turnTo([""]);
    }, SEARCH_DELAY);
  };
  signal.addEventListener("abort", () => clearTimeout(typing));
  return {
    body: [heading("Audit", "Changes, exports, refusals and sign-ins", h("button", { onclick: () => turnTo([""]) }, "Refresh"), saveButton),
      !caller.tenant && signedIn(signal), form, h("section", table, pager)],
    select() {
      const given = new URLSearchParams(location.hash.split("?")[1]);
      for (const input of form.elements) input.value = given.get(input.name) ?? "";
      return turnTo([""]);
    },
  };
}

function filterForm() {
  const input = (/** @type {string} */ name, type = "text") => textInput(name, { type, required: false });
  return h("form.fields.audit-filters", { "aria-label": "Filters" },
    field("Search", input("search", "search")), field("Kind", select("kind", { "": "All kinds", ...KINDS })),
    field("Caller", input("caller")), !caller.tenant && field("Tenant", input("tenant")),
    field("From", input("since", "datetime-local")), field("Until", input("until", "datetime-local")));
}

/** Returns the row of an entry, and the hidden row with its details. @param {Entry} entry */
function rowsOf({ at, node, kind, caller: name, role, tenant, address, request, status, details, count: times }) {
  const time = new Date(at).toISOString();
  const more = h("tr.more", { hidden: true }, h("td", { colspan: 6 },
    facts([["Time (UTC)", time.replace("T", " ").slice(0, -1)], ["Role", role], ["Address", address], ["Node", node]]),
    h("pre", request, details && new Text("\n" + printableLines(details)))));
  const button = h("button.raw", { "aria-expanded": "false", "data-row": "", onclick: toggle }, "Details");
  function toggle() {
    more.hidden = !more.hidden;
    button.ariaExpanded = String(!more.hidden);
  }
  return [h("tr", h("td", h("time", { datetime: time }, moment(at))),
    h("td.who", shortened(name ?? "–"), tenant && !caller.tenant && h("small", " tenant " + tenant)),
    h("td.kind", KINDS[kind] ?? kind),
    h("td.request", h("code", shortened(request, REQUEST_LENGTH)),
      kind === "change" && details && h("small", " ", shortened(details.split("\n")[0], REQUEST_LENGTH))),
    h("td", status >= 400 && icon("bad"), status, times > 1 && h("small", ` × ${count(times)}`)), h("td.action", button)), more];
}

/**
 * Saves the entries that match the filters, newest first.
 * @param {Record<string, string | number>} filters @param {AbortSignal} signal
 */
async function download(filters, signal) {
  const lines = [], missing = new Set();
  /** @type {string | null} */
  let before = null;
  do {
    /** @type {Page} */
    const page = await get("audit" + query({ ...filters, limit: DOWNLOAD_ROWS, before }), signal);
    lines.push(...page.entries.map((entry) => JSON.stringify(entry) + "\n"));
    for (const node of page.missing) missing.add(node);
    before = page.next;
  } while (before && lines.length < MAX_DOWNLOAD);
  if (lines.length) saveFile(new Blob(lines), FILE);
  notify([lines.length ? `Saved as ${FILE}.` : "No entries to download.",
    before && `It has only the newest ${count(lines.length)} entries. Set Until to get older ones.`,
    missing.size > 0 && notIncluded([...missing])].filter(Boolean).join(" "));
}

/** @param {string[]} nodes */
const notIncluded = (nodes) => `Not included: ${joinNames(nodes)} (no response).`;
