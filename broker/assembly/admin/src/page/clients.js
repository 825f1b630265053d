// Clients page: searchable and sortable list of sessions, with a panel for the selected client.

import { poll, query } from "./api.js";
import { caller } from "./caller.js";
import { client, refusalsLink } from "./client.js";
import { fill, h } from "./dom.js";
import { live } from "./live.js";
import { choice, chosen, heading, icon, search } from "./parts.js";
import { byteRate, clientLink, messageRate } from "./rates.js";
import { sortableHeaders } from "./sorting.js";
import { count, joinNames, shortened, since, some } from "./words.js";

/** Number of clients on a page of the list. */
const ROWS = 25;
/** Maximum number of characters of a user name in the list. */
const USER_LENGTH = 30;
/** Delay in milliseconds before a search starts after typing. */
const SEARCH_DELAY = 200;
/** Value of the parameter `state` for each choice. */
const STATES = { All: "", Connected: "connected", Offline: "away", Queued: "queued" };
const COLUMNS = [
  { label: "Client", sort: "client_id" },
  { label: "Messages in", sort: "received_per_second", classes: ".number" },
  { label: "Bytes in", sort: "received_bytes_per_second", classes: ".number.wide" },
  { label: "Messages out", sort: "sent_per_second", classes: ".number.medium" },
  { label: "Bytes out", sort: "sent_bytes_per_second", classes: ".number.widest" },
  { label: "Queued", sort: "queued_messages", classes: ".number" },
  { label: "Since", sort: "since_at", classes: ".number.wide" },
  { label: "User", sort: "user", classes: ".widest" },
  { label: "Node", sort: "node", classes: ".wide" },
  { label: "MQTT", sort: "version", classes: ".widest" },
];

/** Order of the list, which is kept while other pages are shown. */
const order = { sort: "client_id", order: "asc" };
/** Makes the list start with the clients that publish the most when it is opened next. */
export function sortByRate() {
  Object.assign(order, { sort: "received_per_second", order: "desc" });
}

export async function clients(signal) {
  const rows = h("tbody"), found = h("p"), summary = h("span"), panel = client(signal, () => update());
  const text = search("Client ID or user", typed), nodes = caller.tenant ? [] : live.overview.nodes;
  const state = choice("State", "state", Object.keys(STATES), restart);
  const node = h("select", { "aria-label": "Node", hidden: !nodes.length, onchange: restart }, h("option", { value: "" }, "All nodes"),
    nodes.map(({ name }) => h("option", { value: name }, name)));
  const back = h("button", { onclick: () => { cursors.pop(); update(); } }, "Back");
  const next = h("button", { onclick: () => { cursors.push(page.next); update(); } }, "Next");
  /**
   * Cursors of the shown page of clients and of the pages before it, except the first, which needs none.
   */
  let cursors = [], page = null, open, typing;
  /** Whether `page` counts all clients, because no filter is set. */
  let isComplete = false;

  const update = poll(signal, 5, () => {
    return "clients" + query({ limit: ROWS, after: cursors.at(-1), search: text.value, node: node.value,
      state: STATES[chosen(state)], ...order });
  }, show);
  function restart() {
    cursors = [];
    return update();
  }
  function typed() {
    clearTimeout(typing);
    typing = setTimeout(restart, SEARCH_DELAY);
  }
  function show(answer) {
    page = answer;
    const { clients, total, missing = [] } = page;
    fill(rows, clients.map(row));
    fill(found, total ? some(total, "client") : nothingFound(),
      missing.length > 0 && [" ", icon("warn"), `Not included: ${joinNames(missing)} (no response).`],
      text.value && [total ? " · " : " ", h("a", { href: refusalsLink(text.value) }, "Search refused clients")]);
    back.disabled = !cursors.length;
    next.disabled = !page.next;
    isComplete = !text.value && !node.value && chosen(state) === "All";
    updateSummary();
  }
  function nothingFound() {
    if (text.value) return `No client matches "${shortened(text.value)}".`;
    if (caller.tenant) return chosen(state) === "All" ? "No clients." : "No matching clients.";
    return live.overview.sessions ? "No matching clients." : "No client has connected yet.";
  }
  /** Shows the totals. Both come from one response, that of the list if possible, so that they agree with its rows. */
  function updateSummary() {
    // A tenant has no other source, and keeps its last totals while a filter is set.
    if (!isComplete && caller.tenant) return;
    const [total, connected] = isComplete ? [page.total, page.connected]
      : [live.overview.sessions, live.overview.nodes.reduce((sum, { clients }) => sum + (clients ?? 0), 0)];
    fill(summary, `${count(connected)} connected, ${count(total - connected)} offline`);
  }
  function row(one) {
    const { client_id: id, since_at: at, queued_messages: queued } = one;
    const [mark, note] = one.state === "away" ? ["away", h("small", "offline")] : ["on"];
    // A session that moves can be listed by two nodes.
    return h("tr", { "data-id": one.node + "/" + id, "data-chosen": id === open },
      h("td.name.marked", icon(mark), clientLink(id), note),
      h("td.number", messageRate(one.received_per_second)), h("td.number.wide", byteRate(one.received_bytes_per_second)),
      h("td.number.medium", messageRate(one.sent_per_second)),
      h("td.number.widest", byteRate(one.sent_bytes_per_second)),
      h("td.number", queued ? count(queued) : "–"), h("td.number.wide", at > 0 ? since(at) : "–"),
      h("td.widest", h("span.user", shortened(one.user ?? "–", USER_LENGTH))), h("td.name.wide", one.node),
      h("td.widest", one.version ?? "–"));
  }
  function select(id) {
    open = id;
    fill(rows, page.clients.map(row));
    return panel.open(id);
  }
  await update();
  const table = h("section", h("table.clients", h("thead", sortableHeaders(COLUMNS, order, restart)), rows),
    h("footer.pager", found, back, next),
    h("p.legend-rates", "In: published by the client. Out: delivered to the client. Averages of the last 10 seconds."));
  return { select, overview: updateSummary,
    body: [heading("Clients", summary), h("div.filters", text, state, node), h("div.split", table, panel.node)] };
}
