// @ts-check
// Formatting of the names and rates of clients in tables.

import { h } from "./dom.js";
import { bytes, count, link, shortened, visibleName } from "./words.js";

/** Maximum number of characters in the tooltip of a shortened name. */
const TOOLTIP_LENGTH = 1000;

/**
 * Creates a link to the details of a client.
 * @param {string} id
 */
export const clientLink = (id) => h("a", { href: link("clients", id), "data-row": "",
  title: shortened(id) === visibleName(id) ? null : shortened(id, TOOLTIP_LENGTH) }, shortened(id));

/**
 * Formats messages per second.
 * @param {number | undefined} rate
 */
export const messageRate = (rate) => (rate ? (rate < 10 ? rate.toFixed(1) : count(rate)) + "/s" : "–");

/**
 * Formats bytes per second.
 * @param {number | undefined} rate
 */
export const byteRate = (rate) => (rate ? bytes(Math.max(rate, 1)).replace(/bytes?/, "B") + "/s" : "–");
