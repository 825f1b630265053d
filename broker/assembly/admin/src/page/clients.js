// Clients page: searchable and sortable list of sessions, with a panel for the selected client.

import { clientPanel, refusalsLink } from "./client.js";
import { bulkActions, clientFilter, labelsOf } from "./client-filter.js";
import { h } from "./dom.js";
import { pagedView, table } from "./lists.js";
import { choice, chosen, heading, icon } from "./parts.js";
import { byteRate, clientLink, messageRate } from "./rates.js";
import { sortableHeaders } from "./sorting.js";
import { bytes, count, shortened, since, some } from "./words.js";

/** Number of clients on a page of the list, and maximum number of characters of a user name in it. */
const ROWS = 25, USER_LENGTH = 30;
/** Ending of the API's fields, and formats, for each choice of the traffic columns. */
const TRAFFIC = {
  Rates: { suffix: "_per_second", messages: messageRate, size: byteRate, legend: "Averages of the last 10 seconds." },
  Totals: { suffix: "", messages: count, size: bytes, legend: "Totals of the current connection." },
};

/** Returns the columns. `format` gets the value of the field `sort`, unless it is empty or 0, and the client. */
const columnsWith = ({ suffix, messages, size }) => [
  { label: "Client", sort: "client_id", classes: ".name.marked", format: nameWithState },
  { label: "Messages in", sort: "received" + suffix, classes: ".number", format: messages },
  { label: "Bytes in", sort: "received_bytes" + suffix, classes: ".number.wide", format: size },
  { label: "Messages out", sort: "sent" + suffix, classes: ".number.medium", format: messages },
  { label: "Bytes out", sort: "sent_bytes" + suffix, classes: ".number.widest", format: size },
  { label: "Queued", sort: "queued_messages", classes: ".number", format: count },
  { label: "Since", sort: "since_at", classes: ".number.wide", format: since },
  { label: "User", sort: "user", classes: ".widest", format: (user) => h("span.user", shortened(user, USER_LENGTH)) },
  { label: "Node", sort: "node", classes: ".name.wide", format: String },
  { label: "MQTT", sort: "version", classes: ".widest", format: String },
];

/** Order of the list, which is kept while other pages are shown. */
const order = { sort: "client_id", order: "asc" };
/** Makes the list start with the clients that publish the most when it is opened next. */
export function sortByRate() {
  Object.assign(order, { sort: "received_per_second", order: "desc" });
}

export function clients(signal) {
  const controls = clientFilter(changed), traffic = choice("Traffic", "traffic", Object.keys(TRAFFIC), changed);
  const panel = h("aside.panel", { hidden: true, "aria-label": "Client" });
  let filter = controls.read(), openId, closed = new AbortController();
  const list = pagedView(signal, { path: () => "clients", parameters: () => ({ ...filter, ...order }), limit: ROWS, seconds: 5,
    entries: (page) => page.clients, show });

  function changed() {
    filter = controls.read();
    // The order follows its column from rates to totals, and back.
    order.sort = order.sort.replace(/^((?:received|sent)(?:_bytes)?).*/, "$1" + TRAFFIC[chosen(traffic)].suffix);
    return list.update();
  }
  function show({ clients, total, connected }) {
    const shown = TRAFFIC[chosen(traffic)], columns = columnsWith(shown);
    // A session that moves can be listed by two nodes.
    const row = (one) => h("tr", { "data-id": one.node + "/" + one.client_id, "data-chosen": one.client_id === openId },
      columns.map(({ sort, classes = "", format }) => h("td" + classes, one[sort] ? format(one[sort], one) : "–")));
    return [
      h("header.matches", h("p", total > 0 && `${some(total, "client")}: ${count(connected)} connected, ${count(total - connected)} offline`),
        filter.search && h("a", { href: refusalsLink(filter.search) }, "Search refused clients"), bulkActions(filter, connected)),
      table(".clients", sortableHeaders(columns, order, changed), clients.map(row),
        Object.keys(filter).length ? "No matching clients." : "No clients."),
      h("p.legend-rates", "In: published by the client. Out: delivered to the client. " + shown.legend),
    ];
  }
  function select(id) {
    openId = id;
    closed.abort();
    closed = new AbortController();
    panel.hidden = !id;
    panel.replaceChildren(...(id ? clientPanel(AbortSignal.any([signal, closed.signal]), id) : []));
    controls.followAddress();
    list.draw();
    return changed();
  }
  return { select, body: [heading("Clients", "Connected clients, and offline clients that have a session", traffic),
    controls.node, h("div.split", h("section", list.node), panel)] };
}

const nameWithState = (id, one) =>
  [icon(one.connected ? "on" : "away"), clientLink(id), !one.connected && h("small", "offline"), labelsOf(one)];
