// @ts-check
// Topics page: a tree or a list of topics with their latest values and their rates.

import { caller } from "./caller.js";
import { fill, h } from "./dom.js";
import { choice, chosen, commands, heading, icon, search } from "./parts.js";
import { fromApi, preview, rawButton } from "./payload.js";
import { sortableHeaders } from "./sorting.js";
import { rate, topic } from "./topic.js";
import { MAX_ROWS, Tree } from "./tree.js";
import { bytes, count, joinNames, link, RequestError, some, visibleName } from "./words.js";

/** @typedef {import("./tree.js").Entry} Entry */
/** @typedef {import("./tree.js").Level} Level */

/** Minimum pause between updates, and the delay of a search after a key press, in milliseconds. */
const UPDATE_PAUSE = 1000, SEARCH_DELAY = 200;
/** Minimum pause as a multiple of the duration of the last update, so that large trees cause little load. */
const PAUSE_FACTOR = 10;
/** Maximum pause in milliseconds. Updates are slow while a node does not respond. */
const MAX_PAUSE = 10_000;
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
export async function topics(signal) {
  const tree = new Tree(), panel = topic(signal);
  const about = h("span", { role: "status" }), head = h("thead"), body = h("tbody"), notes = h("div.notes");
  const table = h("table.topics", { "aria-label": "Topics" }, head, body);
  const text = search("Search topics", () => {
    tree.extended.delete("");
    schedule(SEARCH_DELAY);
  });
  const mode = choice("View", "view", ["Tree", "List"], update);
  /** @type {import("./sorting.js").Order} */
  const order = { sort: "topic", order: "asc" };
  /** The latest response: its levels by prefix, its search text, and whether it is a tree. */
  let shown = { levels: /** @type {Map<string, Level>} */ (new Map()), searched: "", isTree: true };
  let open = "", timer = 0, lastRequest = 0;

  /** @param {number} pause */
  function schedule(pause) {
    clearTimeout(timer);
    const isActive = () => !document.hidden && document.body.dataset.link !== "lost";
    // The status line of the dashboard shows connection errors, which have the status 0.
    /** @param {unknown} error */
    const ignoreUnreachable = (error) => { if (!(error instanceof RequestError) || error.status !== 0) throw error; };
    if (signal.aborted) return;
    timer = setTimeout(() => (isActive() ? update().catch(ignoreUnreachable) : schedule(UPDATE_PAUSE)), pause);
  }
  async function update() {
    clearTimeout(timer);
    const request = ++lastRequest, start = performance.now();
    const searched = text.value, isTree = !searched && chosen(mode) === "Tree";
    try {
      const levels = await (isTree ? tree.loadLevels(order.sort, signal) : tree.loadList(searched, order.sort, signal));
      if (request !== lastRequest) return;
      shown = { levels, searched, isTree };
      draw();
    } finally {
      const pause = Math.min(Math.max(UPDATE_PAUSE, PAUSE_FACTOR * (performance.now() - start)), MAX_PAUSE);
      if (request === lastRequest) schedule(text.value === searched ? pause : 0);
    }
  }
  function drawHeaders() {
    // Each column has one order: names ascend, and rates descend.
    order.order = order.sort === "topic" ? "asc" : "desc";
    fill(head, sortableHeaders(COLUMNS, order, () => {
      drawHeaders();
      return update();
    }));
  }
  function draw() {
    const { levels, searched } = shown, first = /** @type {Level} */ (levels.get("")), total = first.total_topics;
    fill(about, !searched ? some(total, "topic") + " with retained or recent messages"
      : total ? `${some(total, "topic")} ${total === 1 ? "matches" : "match"} "${searched}"`
        : `No topic matches "${searched}".`);
    table.hidden = !total;
    fill(body, rowsOf("", 0));
    fill(notes, !total && !searched && (caller.tenant ? h("p", "No messages yet.")
      : [h("p", "No messages yet. Publish one with:"), commands("dunlin pub -t greeting -m hello")]), remarks(first));
  }
  /** @type {(prefix: string, depth: number) => unknown[]} */
  function rowsOf(prefix, depth) {
    const level = shown.levels.get(prefix);
    if (!level) return [];
    const rows = level.topics.map((entry) =>
      [row(entry, prefix, depth), isOpen(entry) && rowsOf(entry.topic + "/", depth + 1)]);
    return [rows, level.topics.length < level.total && rest(level, prefix, depth)];
  }
  /** @param {Entry} entry */
  const isOpen = (entry) => entry.subtopics > 0 && shown.levels.has(entry.topic + "/");

  /** @type {(entry: Entry, prefix: string, depth: number) => unknown} */
  function row(entry, prefix, depth) {
    const { topic: path, subtopics, value } = entry, name = visibleName(path.slice(prefix.length)) || "(empty)";
    const payload = value && fromApi(value);
    const toggle = () => {
      tree.expanded.set(path + "/", !isOpen(entry));
      return update();
    };
    // An entry with topics below it may also be a topic itself. Its name is then a link to that topic.
    const branch = subtopics > 0 && h("button.branch", { type: "button", onclick: toggle, "data-row": "",
      "aria-expanded": String(isOpen(entry)), "aria-label": entry.is_topic ? "Topics below " + name : null },
    !entry.is_topic && name);
    const label = entry.is_topic && h("a", { href: link("topics", path), "data-row": "", title: path }, name);
    return h("tr", { "data-id": "topic " + path, "data-chosen": entry.is_topic && path === open },
      h("td", { colspan: payload ? null : "2" }, h("div", indent(depth),
        branch || (shown.isTree && h("span.leaf")), label, subtopics > 0 && h("small", some(subtopics, "topic")))),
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
      return update();
    };
    return h("tr.rest", { "data-id": "rest " + prefix }, h("td", { colspan: "3" },
      h("div", indent(shown.isTree ? depth + 1 : 0), h("p", `${count(entries.length)} of ${count(total)} shown. `,
        entries.length < MAX_ROWS ? h("button", { type: "button", onclick: more }, "Show more")
          : "Search to find the others."))));
  }

  /** @param {string} [name] */
  function select(name = "") {
    open = name;
    panel.open(name);
    draw();
  }
  signal.addEventListener("abort", () => clearTimeout(timer));
  drawHeaders();
  await update();
  return { select, body: [heading("Topics", about, mode, text), h("div.split", h("div", table, notes), panel.node)] };
}

/** @param {number} depth */
const indent = (depth) => Array.from({ length: Math.min(depth, MAX_INDENT) }, () => h("span.indent"));

/**
 * Explains why the page may be incomplete.
 * @param {Level} level
 */
const remarks = ({ history_enabled: isEnabled, history_full: isFull, total, missing }) => [
  isEnabled && total > 0 && h("p", "Values are sampled: after a burst, they may not be the latest, unless they are retained."),
  !isEnabled && h("p", "Rates and recent values are disabled, because admin.topic_history_bytes is 0."),
  isFull && h("p", "The least recently used topics without a retained message are no longer listed. ",
    "Increase admin.topic_history_bytes to keep more."),
  missing.length > 0 && h("p", `No rates and recent values from ${joinNames(missing)}.`),
];
