// @ts-check
// Formatting of the names and rates of clients in tables.

import { h } from "./dom.js";
import { bytes, count, link, visibleName } from "./words.js";

/** Maximum number of characters of a client ID or user name in a table. */
const NAME_LENGTH = 60;
/** Maximum number of characters in the tooltip of a shortened name. */
const TOOLTIP_LENGTH = 1000;

/**
 * Formats a client ID, user name or topic with a limited length.
 * @param {string} name
 */
export const shortened = (name, length = NAME_LENGTH) => withoutMiddle(visibleName(name), length);

/**
 * Shortens a text by removing its middle. Client IDs, user names and topics can have 65,535 bytes.
 * @param {string} text
 * @param {number} length
 */
export function withoutMiddle(text, length) {
  const characters = text.length > length ? [...text] : [];
  if (characters.length <= length) return text;
  const end = Math.floor((length - 1) / 2);
  return characters.slice(0, length - 1 - end).join("") + "…" + characters.slice(-end).join("");
}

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
