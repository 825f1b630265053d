// @ts-check
// Tables, searches, and views with several pages.

import { query } from "./api.js";
import { fill, h } from "./dom.js";
import { view } from "./loading.js";
import { count } from "./words.js";

/** Delay in milliseconds before a search starts after typing. */
const SEARCH_DELAY = 200;

/**
 * Creates a search field. A link to the page can fill it with `?NAME=TEXT`. `text` has no outer spaces.
 * @param {string} hint Names the fields that are searched.
 * @param {() => unknown} changed
 */
export function searchField(hint, changed, name = "search") {
  let typing = 0;
  function oninput() {
    clearTimeout(typing);
    typing = setTimeout(changed, SEARCH_DELAY);
  }
  const node = /** @type {HTMLInputElement} */ (h("input", { type: "search", placeholder: hint, "aria-label": hint, oninput,
    "aria-keyshortcuts": "/", value: new URLSearchParams(location.hash.split("?")[1]).get(name) ?? "" }));
  const text = () => node.value.trim();
  /** Returns whether one of the values contains the text, ignoring case. @param {...unknown} values */
  const matches = (...values) => values.some((value) => String(value ?? "").toLowerCase().includes(text().toLowerCase()));
  return { node, text, matches };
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
  const position = h("p"), back = h("button", { onclick: () => turnTo(cursors.slice(0, -1)) }, "Previous");
  const next = h("button", { onclick: () => list.answer()?.next && turnTo([...cursors, list.answer()?.next ?? ""]) }, "Next");
  const pager = h("footer.pager", { hidden: true }, position, back, next);
  /** Cursors of the shown page and of those before it, apart from the first. @type {string[]} */
  let cursors = [];
  let selection = "";

  /** @param {string[]} wanted */
  function turnTo(wanted) {
    cursors = wanted;
    return list.update();
  }
  function question() {
    const base = path(), wanted = base + query(parameters());
    if (wanted !== selection) {
      cursors = [];
      pager.toggleAttribute("hidden", true);
    }
    selection = wanted;
    return base && base + query({ ...parameters(), limit, after: cursors.at(-1) });
  }
  /** @param {T} page */
  function showPage(page) {
    const first = cursors.length * limit, shown = entries(page).length;
    // The last entries of this page are gone.
    if (!shown && cursors.length && !page.next) setTimeout(turnTo, 0, cursors.slice(0, -1));
    fill(position, shown > 0 && `${count(first + 1)}–${count(first + shown)}`, page.total !== undefined && ` of ${count(page.total)}`);
    // Unlike `disabled`, this keeps the focus.
    back.setAttribute("aria-disabled", String(!cursors.length));
    next.setAttribute("aria-disabled", String(!page.next));
    pager.toggleAttribute("hidden", !cursors.length && !page.next);
    return show(page);
  }
  const list = view(signal, { ...source, question, show: showPage });
  list.node.append(pager);
  return list;
}
