// @ts-check
// Refused page: refused logins, and refused or dropped messages. Its address may contain filters:
// `#refused?client=pump&reason=denied&node=north`, or `#refused/CLIENT/REASON` in links of problems.

import { poll, query } from "./api.js";
import { caller, mayOpen } from "./caller.js";
import { fill, h } from "./dom.js";
import { live } from "./live.js";
import { heading, search, topicText } from "./parts.js";
import { count, joinNames, link, shortened, since, some } from "./words.js";

/**
 * @typedef {{ at: number, client_id: string | null, user: string | null, address: string | null, topic: string | null,
 *   reason: string, text: string, count: number, node?: string }} Entry
 * @typedef {{ drops: Entry[], total?: number, reasons?: string[], omitted?: number, missing?: string[] }} Listing
 */

/** Number of entries shown at first and added by each click on "Show more", and the most that the API returns. */
const ROWS = 100, MAX_ROWS = 1000;
/** Seconds between updates, and delay in milliseconds before a search starts after typing. */
const UPDATE_SECONDS = 2, SEARCH_DELAY = 200;

/** @param {AbortSignal} signal */
export function refused(signal) {
  const rows = h("tbody"), found = h("p", "Loading.");
  const client = /** @type {HTMLInputElement} */ (search("Client ID, user or address", typed));
  const reason = /** @type {HTMLSelectElement} */ (h("select", { "aria-label": "Reason", onchange: changed }));
  const node = /** @type {HTMLSelectElement} */ (h("select", { "aria-label": "Node", onchange: changed }));
  const more = h("button", { onclick: showMore, hidden: true }, "Show more");
  const table = h("table.refused", h("thead", h("tr", h("th", "Latest"), h("th", "Client"), h("th", "Reason"),
    h("th", "Topic"), h("th.number", "Count"), h("th", "Node"), h("td"))), rows);
  /** @type {string[]} */
  let reasons = [];
  /** @type {Map<string, number>} */
  let positions = new Map();
  let limit = ROWS, typing = 0;

  const filters = () => ({ client: client.value.trim(), reason: reason.value, node: node.value });
  const update = poll(signal, UPDATE_SECONDS, () => "drops" + query({ limit, ...filters() }), show);
  function typed() {
    clearTimeout(typing);
    typing = setTimeout(() => signal.aborted || changed(), SEARCH_DELAY);
  }
  function changed() {
    history.replaceState(null, "", ("#refused" + query(filters())).replace(/\?$/, ""));
    limit = ROWS;
    return update();
  }
  function showMore() {
    limit += ROWS;
    return update();
  }
  function select(text = "", wantedReason = "") {
    const given = new URLSearchParams(location.hash.split("?")[1]), wantedNode = given.get("node") ?? "";
    /** @type {{ name: string }[]} */
    const nodes = caller.tenant ? [] : /** @type {any} */ (live.overview).nodes;
    client.value = given.get("client") ?? text;
    offer(reason, "All reasons", reasons, given.get("reason") ?? wantedReason);
    offer(node, "All nodes", nodes.map(({ name }) => name), wantedNode);
    node.toggleAttribute("hidden", nodes.length < 2 && !wantedNode);
    return update();
  }
  /** @param {Listing} listing */
  function show({ drops, total = drops.length, reasons: known = [], omitted = 0, missing = [] }) {
    reasons = known;
    offer(reason, "All reasons", reasons, reason.value);
    // Rows keep their order while the user points at them or has the focus in them.
    const position = (/** @type {Entry} */ entry) => positions.get(keyOf(entry)) ?? MAX_ROWS;
    if (rows.matches(":hover, :focus-within")) drops.sort((one, other) => position(one) - position(other));
    positions = new Map(drops.map((entry, i) => [keyOf(entry), i]));
    fill(rows, drops.map(row));
    table.toggleAttribute("hidden", !drops.length);
    more.toggleAttribute("hidden", drops.length >= total || limit >= MAX_ROWS);
    const name = client.value.trim();
    const nothing = name ? `No entry matches "${name}".` : reason.value || node.value ? "No entry matches the filters."
      : "Nothing has been refused or dropped since the broker started.";
    fill(found, total ? `${count(drops.length)} of ${count(total)} shown.` : nothing,
      omitted > 0 && ` The list is full, and lacks ${some(omitted, "occurrence")}.`,
      missing.length > 0 && ` No response from ${joinNames(missing)}.`,
      mayOpen("bridges") && [" Messages that bridges, webhooks and connectors drop are counted under ",
        h("a", { href: "#bridges" }, "Bridges"), "."]);
  }
  table.toggleAttribute("hidden", true);
  return { select, body: [heading("Refused and dropped", "Logins, subscriptions and messages, with the reason"),
    h("div.filters", client, reason, node), h("section", table, h("footer.pager", found, more))] };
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

/** Returns a topic as a client uses it: without the client's own tenant. @type {(id: string, topic: string) => string} */
function ownTopic(id, topic) {
  const tenant = /^\$tenant\/[\w-]+(?=\/)/.exec(id)?.[0];
  return tenant && ["/", ":"].some((separator) => topic.startsWith(tenant + separator)) ? topic.slice(tenant.length + 1) : topic;
}

const PUBLISH_REASONS = ["Publish denied", "Publish filtered", "Publish refused"];
const DROPPED_FOR_NODE = "Message for another node dropped";

/** @param {Entry} entry */
function row({ at, client_id: id, user, address, topic, reason, text, count: times, node }) {
  const action = PUBLISH_REASONS.includes(reason) ? "publish" : "receive";
  const canExplain = mayOpen("explain") && id && topic && !/[+#]/.test(topic) && reason !== DROPPED_FOR_NODE;
  const time = new Date(at);
  return h("tr",
    h("td.latest", h("b", since(at) + "\u00a0ago"),
      h("p", h("time", { datetime: time.toISOString() }, time.toLocaleTimeString("en-GB")))),
    h("td.who", id ? h("a", { href: "#refused" + query({ client: id }) }, h("code", shortened(id))) : "–",
      user && h("p", "user " + shortened(user)), address && h("p", address)),
    h("td.why", h("b", reason), h("p", text)),
    h("td.topic", topic && h("code", { title: topic }, topicText(shortened(topic)))),
    h("td.number", count(times)),
    h("td.node", node),
    h("td.action", canExplain && h("a", { href: link("explain", id, ownTopic(id, topic), action), "data-row": "" }, "Explain")));
}
