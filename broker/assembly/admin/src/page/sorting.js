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
 * Creates a row of table headers. A click updates `current`, and a second one reverses the order.
 * @param {Column[]} columns
 * @param {Order} current
 * @param {() => unknown} changed Draws the table again, with new headers.
 */
export function sortableHeaders(columns, current, changed) {
  /** @param {string} sort @param {boolean} isNumber */
  function choose(sort, isNumber) {
    const descends = sort === current.sort ? current.order === "asc" : isNumber;
    current.sort = sort;
    current.order = descends ? "desc" : "asc";
    return changed();
  }
  const direction = current.order === "asc" ? "ascending" : "descending";
  return h("tr", columns.map(({ label, sort, classes = "", hint }) =>
    h("th" + classes, { scope: "col", title: hint, "aria-sort": sort === current.sort ? direction : null },
      sort ? h("button.sort", { type: "button", onclick: () => choose(sort, classes.includes(".number")) }, label) : label)));
}
