// @ts-check
// Tables, searches, and views with several pages.

import { query } from "./api.js";
import { fill, h } from "./dom.js";
import { view } from "./loading.js";
import { addressPath, addressQuery, count } from "./words.js";

/** Delay in milliseconds before a search starts after typing. */
const SEARCH_DELAY = 200;

/**
 * Creates a search field. The address has it as `?NAME=TEXT`. `text` has no outer spaces.
 * @param {string} hint Names the fields that are searched.
 * @param {() => unknown} changed
 */
export function searchField(hint, changed, name = "search") {
  let typing = 0, searched = "";
  function oninput() {
    clearTimeout(typing);
    typing = setTimeout(() => {
      typing = 0;
      if (node.isConnected) keepInAddress({ [name]: node.value });
      changed();
    }, SEARCH_DELAY);
  }
  const node = /** @type {HTMLInputElement} */ (h("input", { type: "search", name, placeholder: hint, "aria-label": hint, oninput,
    "aria-keyshortcuts": "/", value: addressQuery().get(name) ?? "" }));
  // Until `changed` is called, the page still shows the answer to the previous text.
  function text() {
    // In a pattern, a backslash keeps the space after it.
    if (!typing) searched = node.value.trimStart().replace(/(?<!\\)\s+$/, "");
    return searched;
  }
  /** Returns whether one of the values contains the text, ignoring case. @param {...unknown} values */
  const matches = (...values) => values.some((value) => String(value ?? "").toLowerCase().includes(text().toLowerCase()));
  return { node, text, matches };
}

/** Updates filters in the address, so that a reload keeps them. @param {object} values */
export function keepInAddress(values, path = addressPath()) {
  history.replaceState(null, "", (path || "#") + query({ ...Object.fromEntries(addressQuery()), ...values }).replace(/^\?$/, ""));
}

/** Returns the rows that `j` and `k` visit, and the index of the one with the focus, or -1. */
export function rowPosition() {
  const all = /** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll("main [data-row]:not([data-row] *)"));
  const rows = [...all].filter((row) => row.offsetParent), focused = document.activeElement?.closest("[data-row]:not([data-row] *), tr, li");
  return { rows, at: rows.findIndex((row) => focused?.contains(row)) };
}

/**
 * Creates a table.
 * @param {string} classes Such as ".bans".
 * @param {Element | string[]} head Row of headers, or their labels. Classes follow a label, as in "Size.number.wide".
 * @param {unknown[]} rows
 * @param {unknown} nothing Text in place of the rows.
 */
export function table(classes, head, rows, nothing) {
  const header = (/** @type {string} */ text) => h("th" + text.replace(/^[^.]*/, ""), { scope: "col" }, text.split(".")[0]);
  const headers = Array.isArray(head) ? h("tr", head.map(header)) : head;
  return h("table" + classes, h("thead", headers),
    h("tbody", rows.length ? rows : h("tr.nothing", h("td", { colspan: headers.childElementCount }, nothing))));
}

/**
 * Creates a view of a list that the API returns in pages. Other `parameters` lead back to the first page.
 * @template {{ next: string | null, total?: number }} T
 * @param {AbortSignal} signal
 * @param {Omit<import("./loading.js").Source<T>, "question"> & { path: () => string | false, parameters?: () => Record<string, unknown>,
 *   limit: number, entries: (page: T) => unknown[] }} source
 */
export function pagedView(signal, { path, parameters = () => ({}), limit, entries, show, ...source }) {
  const position = h("p"), back = h("button", { type: "button", onclick: () => turnTo(starts.slice(0, -1)) }, "Previous");
  const next = h("button", { type: "button", onclick: turnToNext }, "Next");
  const pager = h("footer.pager", { hidden: true }, position, back, next);
  /** Starts of the shown page and of those before it, apart from the first. @type {{ after: string, skipped: number }[]} */
  let starts = [];
  let selection = "";
  // A page can have fewer entries than the limit, and still not be the last.
  const skipped = () => starts.at(-1)?.skipped ?? 0;

  /** @param {typeof starts} wanted */
  function turnTo(wanted) {
    starts = wanted;
    fill(position);
    list.update();
  }
  function turnToNext() {
    const page = list.answer();
    if (page?.next) turnTo([...starts, { after: page.next, skipped: skipped() + entries(page).length }]);
  }
  function question() {
    const base = path(), wanted = base + query(parameters());
    if (wanted !== selection) {
      starts = [];
      pager.toggleAttribute("hidden", true);
    }
    selection = wanted;
    return base && base + query({ ...parameters(), limit, after: starts.at(-1)?.after });
  }
  /** @param {T} page */
  function showPage(page) {
    const first = skipped(), shown = entries(page).length;
    // The last entries of this page are gone.
    if (!shown && starts.length && !page.next) {
      Promise.resolve(starts.slice(0, -1)).then(turnTo);
      return null;
    }
    fill(position, shown > 0 && `${count(first + 1)}–${count(first + shown)}`, typeof page.total === "number" && ` of ${count(page.total)}`);
    // Unlike `disabled`, this keeps the focus.
    back.setAttribute("aria-disabled", String(!starts.length));
    next.setAttribute("aria-disabled", String(!page.next));
    pager.toggleAttribute("hidden", !starts.length && !page.next);
    return show(page);
  }
  const list = view(signal, { ...source, question, show: showPage });
  list.node.append(pager);
  return list;
}
