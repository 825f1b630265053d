// @ts-check
// Table headers that sort a list when they are clicked. The page passes the chosen order to the broker.

import { h } from "./dom.js";

/**
 * @typedef {object} Order
 * @property {string} sort Key of the column by which the list is sorted.
 * @property {"asc" | "desc"} order
 */

/**
 * @typedef {object} Column
 * @property {string} label
 * @property {string} [sort] Key of the column for the API. A column without a key cannot be sorted.
 * @property {string} [classes] Classes of the header, such as ".number.wide". Numbers start with the largest.
 * @property {string} [hint] Tooltip that explains the column.
 */

/**
 * Creates a row of table headers. A click on a header updates `current` and calls `changed`. A second click reverses
 * the order.
 * @param {Column[]} columns
 * @param {Order} current
 * @param {() => unknown} changed
 * @returns {Element}
 */
export function sortableHeaders(columns, current, changed) {
  const headers = columns.map(({ label, sort, classes = "", hint }) => h("th" + classes, { scope: "col", title: hint },
    sort ? h("button.sort", { type: "button", onclick: () => choose(sort, classes.includes(".number")) }, label) : label));

  /**
   * @param {string} sort
   * @param {boolean} isNumber
   */
  function choose(sort, isNumber) {
    const descends = sort === current.sort ? current.order === "asc" : isNumber;
    current.sort = sort;
    current.order = descends ? "desc" : "asc";
    mark();
    return changed();
  }
  function mark() {
    const direction = current.order === "asc" ? "ascending" : "descending";
    headers.forEach((header, i) => {
      if (columns[i].sort === current.sort) header.setAttribute("aria-sort", direction);
      else header.removeAttribute("aria-sort");
    });
  }
  mark();
  return h("tr", headers);
}
