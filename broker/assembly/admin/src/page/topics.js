// @ts-check
// Topics page: a tree or a list of topics with their latest values and their rates.

import { query } from "./api.js";
import { caller } from "./caller.js";
import { h } from "./dom.js";
import { searchField, table } from "./lists.js";
import { view } from "./loading.js";
import { choice, chosen, commands, heading, icon } from "./parts.js";
import { fromApi, preview, rawButton } from "./payload.js";
import { sortableHeaders } from "./sorting.js";
import { rate, topicPanel } from "./topic.js";
import { MAX_ROWS, Tree, selection } from "./tree.js";
import { bytes, count, link, shortened, some } from "./words.js";

/** @typedef {import("./tree.js").Entry} Entry */
/** @typedef {import("./tree.js").Level} Level */

/** Maximum depth up to which rows are indented. */
const MAX_INDENT = 10;
const ESTIMATE = "Estimate for the last 10 seconds, including the topics below";
const COLUMNS = [
  { label: "Topic", sort: "topic" },
  { label: "Sampled value" },
  { label: "Messages/s", sort: "messages", classes: ".number", hint: ESTIMATE },
  { label: "Bytes/s", sort: "bytes", classes: ".number.wide", hint: ESTIMATE },
];

/** @param {AbortSignal} signal */
export function topics(signal) {
  const tree = new Tree(), panel = h("aside.panel.topic", { hidden: true, "aria-label": "Topic" });
  const search = searchField("Search topics", () => {
    tree.extended.delete("");
    return list.update();
  });
  const isTree = () => !search.text() && chosen(mode) === "Tree";
  /** @type {import("./sorting.js").Order} */
  const order = { sort: "topic", order: "asc" };
  const question = () => (isTree() ? "topics/tree" : "topics/list") + query({ ...selection(search.text()), sort: order.sort });
  const list = view(signal, { seconds: 1, isCostly: true, question, fetch: tree.load.bind(tree), show });
  const mode = choice("View", "view", ["Tree", "List"], list.update);
  let open = "", closed = new AbortController();

  /** @type {(answer: { levels: Map<string, Level> }) => unknown} */
  function show({ levels }) {
    const searched = search.text(), first = /** @type {Level} */ (levels.get("")), total = first.total_topics;
    // Each column has one order: names ascend, and rates descend.
    order.order = order.sort === "topic" ? "asc" : "desc";
    const head = sortableHeaders(COLUMNS, order, list.update);
    const about = searched ? `${total === 1 ? "matches" : "match"} "${searched}"` : "with retained or recent messages";
    const firstStep = !caller.tenant && [h("p", "Publish one with:"), commands("dunlin pub -t greeting -m hello")];
    return [total ? [h("p", some(total, "topic"), " ", about), table(".topics", head, rowsOf(levels, "", 0), "")]
      : h("div.nothing.remarks", searched ? h("p", `No topic matches "${searched}".`) : [h("p", "No messages yet."), firstStep]),
    h("div.remarks", remarks(first))];
  }
  /** @type {(levels: Map<string, Level>, prefix: string, depth: number) => unknown[]} */
  function rowsOf(levels, prefix, depth) {
    const level = levels.get(prefix);
    if (!level) return [];
    const rows = level.topics.map((entry) => {
      const below = entry.subtopics > 0 ? rowsOf(levels, entry.topic + "/", depth + 1) : [];
      return [row(entry, prefix, depth, below.length > 0), below];
    });
    return [rows, level.topics.length < level.total && rest(level, prefix, isTree() ? depth + 1 : 0)];
  }

  /** @type {(entry: Entry, prefix: string, depth: number, isOpen: boolean) => unknown} */
  function row(entry, prefix, depth, isOpen) {
    const { topic: path, subtopics, value } = entry, name = shortened(path.slice(prefix.length), 120) || "(empty)";
    const payload = value && fromApi(value);
    const toggle = () => {
      tree.expanded.set(path + "/", !isOpen);
      return list.update();
    };
    // An entry with topics below it may also be a topic itself. Its name is then a link to that topic.
    const branch = subtopics > 0 && h("button.branch", { type: "button", onclick: toggle, "data-row": "",
      "aria-expanded": String(isOpen), "aria-label": entry.is_topic ? "Topics below " + name : null },
    !entry.is_topic && name);
    const label = entry.is_topic && h("a", { href: link("topics", path), "data-row": "", title: shortened(path, 500) }, name);
    return h("tr", { "data-id": "topic " + path, "data-chosen": entry.is_topic && path === open },
      h("td", { colspan: payload ? null : "2" }, h("div", indent(depth),
        branch || (isTree() && h("span.leaf")), label, subtopics > 0 && h("small", some(subtopics, "topic")))),
      payload && h("td", h("div",
        entry.retained && h("span", { role: "img", "aria-label": "Retained", title: "Retained" }, icon("retained")),
        preview(payload), rawButton(path, () => payload))),
      h("td.number", entry.messages_per_second > 0 && rate(entry.messages_per_second)),
      h("td.number.wide", entry.bytes_per_second >= 0.5 && bytes(entry.bytes_per_second)));
  }
  /** @type {(level: Level, prefix: string, depth: number) => unknown} */
  function rest({ topics: entries, total }, prefix, depth) {
    const more = () => {
      tree.extended.add(prefix);
      return list.update();
    };
    return h("tr.rest", { "data-id": "rest " + prefix }, h("td", { colspan: "3" },
      h("div", indent(depth), h("p", `${count(entries.length)} of ${count(total)} shown. `,
        entries.length < MAX_ROWS ? h("button", { type: "button", onclick: more }, "Show more")
          : "Search to find the others."))));
  }

  /** Shows a topic in the panel, or hides the panel. The address may also name the stream with its history. */
  function select(name = "", stream = "") {
    open = name;
    closed.abort();
    closed = new AbortController();
    panel.toggleAttribute("hidden", !name);
    panel.replaceChildren(...(name ? topicPanel(name, stream, AbortSignal.any([signal, closed.signal])) : []));
    list.draw();
  }
  return { select, body: [heading("Topics", "Latest values and rates", mode, search.node), h("div.split", list.node, panel)] };
}

/** @param {number} depth */
const indent = (depth) => Array.from({ length: Math.min(depth, MAX_INDENT) }, () => h("span.indent"));

/**
 * Explains why the page may be incomplete.
 * @param {Level} level
 */
const remarks = ({ history_enabled: isEnabled, history_full: isFull, total }) => [
  isEnabled && total > 0 && h("p", "Values are sampled: after a burst, they may not be the latest, unless they are retained."),
  !isEnabled && h("p", "Rates and recent values are disabled, because admin.topic_history_bytes is 0."),
  isFull && h("p", "The least recently used topics without a retained message are no longer listed. ",
    "Increase admin.topic_history_bytes to keep more."),
];
