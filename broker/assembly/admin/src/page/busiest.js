// @ts-check
// Section of the overview with the clients that publish the most.

import { sortByRate } from "./clients.js";
import { h } from "./dom.js";
import { table } from "./lists.js";
import { bar } from "./parts.js";
import { byteRate, clientLink, messageRate } from "./rates.js";

/**
 * @typedef {object} BusyClient
 * @property {string} client_id
 * @property {string} node
 * @property {number} received_per_second
 * @property {number} received_bytes_per_second
 */

/**
 * Returns the section, or nothing while no client publishes.
 * @param {BusyClient[]} clients Clients in descending order of their message rate.
 */
export const busiest = (clients = []) => clients.length > 0 && h("section.busiest", { "aria-label": "Busiest clients" },
  h("header", h("h2", "Busiest clients"), h("a", { href: "#clients", onclick: sortByRate }, "All clients by rate")),
  table(".clients", ["Client", "Node.wide", "", "Messages.number", "Bytes.number"],
    clients.map((client) => row(client, clients[0].received_per_second)), ""));

/**
 * @param {BusyClient} client
 * @param {number} highest Message rate that fills the bar.
 */
const row = ({ client_id: id, node, received_per_second: messages, received_bytes_per_second: bytes }, highest) =>
  h("tr", { "data-id": node + "/" + id }, h("td.name", clientLink(id)), h("td.wide", node),
    h("td.share", bar(messages / highest)), h("td.number", messageRate(messages)), h("td.number", byteRate(bytes)));
