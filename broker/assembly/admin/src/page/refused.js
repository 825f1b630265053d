// @ts-check
// Refused page: refused logins, and refused or dropped messages. Its address may contain filters:
// `#refused?client=pump&reason=denied&node=north`, or `#refused/CLIENT/REASON` in links of problems.

import { get, query } from "./api.js";
import { may } from "./caller.js";
import { fill, h } from "./dom.js";
import { keepInAddress, searchField, table } from "./lists.js";
import { nodeNames } from "./live.js";
import { view } from "./loading.js";
import { heading, topicText } from "./parts.js";
import { addressQuery, clock, count, link, shortened, since, some } from "./words.js";

/**
 * @typedef {{ at: number, client_id: string | null, user: string | null, address: string | null, topic: string | null,
 *   reason: string, text: string, count: number, node?: string }} Entry
 * @typedef {{ drops: Entry[], total: number, reasons: string[], omitted: number }} Listing
 */

/** Number of entries shown at first and added by each click on "Show more", and the most that the API returns. */
const ROWS = 100, MAX_ROWS = 1000;
const COLUMNS = ["Latest", "Client", "Reason", "Topic", "Count.number", "Node", ""];

/** @param {AbortSignal} signal */
export function refused(signal) {
  const client = searchField("Client ID, user or address", changed, "client");
  const reason = /** @type {HTMLSelectElement} */ (h("select", { "aria-label": "Reason", onchange: changed }));
  const node = /** @type {HTMLSelectElement} */ (h("select", { "aria-label": "Node", onchange: changed }));
  /** @type {Map<string, number>} */
  let positions = new Map();
  let limit = ROWS;

  const entered = () => ({ client: client.text(), reason: reason.value, node: node.value }), filters = () => query(entered());
  // The limit is no part of the question, so the rows stay while more are loaded.
  const list = view(signal, { question: () => "drops" + filters(), seconds: 2, show,
    fetch: (question, ended) => get(`${question}&limit=${limit}`, ended) });
  function changed() {
    if (signal.aborted) return;
    keepInAddress(entered(), "#refused");
    limit = ROWS;
    list.update();
  }
  function showMore() {
    limit = Math.min(limit + ROWS, MAX_ROWS);
    return list.update();
  }
  function select(text = "", wantedReason = "") {
    const given = addressQuery(), nodes = nodeNames();
    client.node.value = given.get("client") ?? text;
    offer(reason, "All reasons", [], given.get("reason") ?? wantedReason);
    offer(node, "All nodes", nodes, given.get("node") ?? "");
    node.toggleAttribute("hidden", nodes.length < 2 && !node.value);
    return list.update();
  }
  /** @param {Listing} listing */
  function show({ drops, total, reasons, omitted }) {
    offer(reason, "All reasons", reasons, reason.value);
    // Rows keep their order while the user points at them or has the focus in them.
    const position = (/** @type {Entry} */ entry) => positions.get(keyOf(entry)) ?? MAX_ROWS;
    if (document.querySelector(".refused tbody:is(:hover, :focus-within)")) drops.sort((one, other) => position(one) - position(other));
    positions = new Map(drops.map((entry, i) => [keyOf(entry), i]));
    const nothing = filters() === "?" ? "Nothing has been refused or dropped since the broker started." : "No matching entries.";
    return [table(".refused", COLUMNS, drops.map(row), nothing), h("footer.pager",
      h("p", total > 0 && `${count(drops.length)} of ${count(total)} shown. `,
        omitted > 0 && `The list is full, and lacks ${some(omitted, "occurrence")}. `,
        may("list_bridges") && ["Messages that bridges, webhooks and connectors drop are counted under ", h("a", { href: "#bridges" }, "Bridges"), "."]),
      drops.length < Math.min(total, MAX_ROWS) && h("button", { onclick: showMore }, "Show more"))];
  }
  return { select, body: [heading("Refused and dropped", "Logins, subscriptions and messages, with the reason"),
    h("div.filters", client.node, reason, node), list.node] };
}

/**
 * Sets the options of a filter. The chosen value is offered even if it is not among the `values`.
 * @param {HTMLSelectElement} select @param {string} all @param {string[]} values @param {string} chosen
 */
function offer(select, all, values, chosen) {
  const options = [...new Set([...values, chosen])].filter(Boolean);
  fill(select, h("option", { value: "" }, all), options.map((value) => h("option", { value }, value)));
  select.value = chosen;
}

/** @param {Entry} entry */
const keyOf = ({ client_id: id, address, topic, reason, node }) => JSON.stringify([id, address, topic, reason, node]);

const PUBLISH_REASONS = ["Publish denied", "Publish filtered", "Publish refused"];
const DROPPED_FOR_NODE = "Message for another node dropped";

/** @param {Entry} entry */
function row({ at, client_id: id, user, address, topic, reason, text, count: times, node }) {
  const action = PUBLISH_REASONS.includes(reason) ? "publish" : "receive";
  const canExplain = may("explain") && id && topic && !/[+#]/.test(topic) && reason !== DROPPED_FOR_NODE;
  return h("tr",
    h("td.latest", h("b", since(at) + "\u00a0ago"), h("p", clock(at))),
    h("td.who", id ? h("a", { href: "#refused" + query({ client: id }) }, h("code", shortened(id))) : "–",
      user && h("p", "user " + shortened(user)), address && h("p", address)),
    h("td.why", h("b", reason), h("p", text)),
    h("td.topic", topic && h("code", { title: topic }, topicText(shortened(topic)))),
    h("td.number", count(times)),
    h("td.node", node),
    h("td.action", canExplain && h("a", { href: link("explain", id, topic, action), "data-row": "" }, "Explain")));
}
