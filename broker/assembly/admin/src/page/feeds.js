// @ts-check
// Shared parts of the pages Queues and Streams: a list, and a panel for the selected entry. "Feed" means either.

import { poll } from "./api.js";
import { caller } from "./caller.js";
import { chart } from "./chart.js";
import { fill, h } from "./dom.js";
import { declare, deleteFeed } from "./feed-dialogs.js";
import { bar, commands, facts, heading, icon, topicText, withCode } from "./parts.js";
import { clientLink } from "./rates.js";
import { bytes, count, joinNames, link, shortened, since, some } from "./words.js";

/** @typedef {import("./feed-dialogs.js").Editor} Editor */
/** @typedef {import("./feed-dialogs.js").Feed} Feed */
/** @typedef {{ shape: "warn" | "bad", title: string, text: string }} Problem */
/**
 * What differs between queues and streams.
 * @template {Feed} T
 * @typedef {import("./feed-dialogs.js").Kind & Display<T>} Kind
 */
/**
 * @template {Feed} T
 * @typedef {object} Display
 * @property {string} title
 * @property {string} about
 * @property {string} example Command that declares one.
 * @property {string} consumersTitle
 * @property {(feed: T) => { client_id: string, filter: string | null, note: unknown }[]} consumers
 * @property {(feed: T) => (Problem | false)[]} problems
 * @property {(feed: T) => [string, unknown][]} figures
 * @property {(feed: T, editor: Editor) => unknown} tools
 */

const UPDATE_SECONDS = 2;
/** Maximum number of workers or readers in the panel. */
const MAX_CONSUMERS = 100;
/** Maximum number of values in the chart. */
const MAX_SAMPLES = 300;

/**
 * Creates the page for queues or for streams.
 * @template {Feed} T
 * @param {Kind<T>} kind
 * @param {AbortSignal} signal
 */
export async function feedPage(kind, signal) {
  const page = kind.name + "s", rows = h("tbody"), notes = h("div.notes");
  const table = h("table.feeds", { "aria-label": kind.title }, h("thead", h("tr", h("th", "Name"), h("th.number", "Messages"),
    h("th.number.wide", "Size"), h("th.number.medium", "Oldest"), h("th.number.medium", kind.consumersTitle), h("th", "State"))), rows);
  const panel = h("aside.panel.feed", { hidden: true, "aria-label": `Selected ${kind.name}` });
  /** @type {T[]} */
  let feeds = [];
  let selected = "";
  /** Numbers of messages by feed since the page was opened, oldest first. @type {{ at: number, counts: Map<string, number> }[]} */
  let samples = [];
  const plot = chart("Messages", [{ get values() { return samples.map(({ counts }) => counts.get(selected) ?? null); } }],
    { age: (back) => (Date.now() - samples[samples.length - 1 - back].at) / 1000 });
  // With an ID, `fill` moves the chart instead of copying it into another element.
  plot.node.dataset.id = "chart";
  const { role } = caller;
  const refresh = poll(signal, UPDATE_SECONDS, () => page, (/** @type {Record<string, T[]> & { missing: string[] }} */ response) => {
    const { missing } = response;
    feeds = response[page];
    const counted = feeds.filter(({ state }) => state !== "unavailable" && state !== "degraded");
    samples = [...samples, { at: Date.now(), counts: new Map(counted.map((feed) => [feed.name, feed.messages])) }].slice(-MAX_SAMPLES);
    table.hidden = !feeds.length;
    fill(notes, !feeds.length && (caller.tenant ? h("p", `No ${page}.`)
      : [h("p", `No ${page}. Add one here, or with:`), commands(kind.example)]),
      missing.length > 0 && h("p", icon("warn"), `No response from ${joinNames(missing)}.`),
      !editor.mayDeclare && h("p", `Adding, editing and deleting ${page} needs the role admin. Your token has the role ${role}.`));
    draw();
  });
  /** @type {Editor} */
  const editor = {
    kind, refresh, has: (name) => feeds.some((feed) => feed.name === name),
    mayDeclare: role === "admin", mayOperate: role === "admin" || role === "operate",
  };

  function draw() {
    fill(rows, feeds.map((feed) => row(kind, feed, feed.name === selected)));
    const feed = feeds.find(({ name }) => name === selected);
    panel.hidden = !selected;
    if (feed) plot.draw();
    fill(panel, selected && [h("header", h("h2", selected), h("a.close", { href: link(page), "aria-label": "Close" }, "×")),
      feed ? details(kind, feed, editor, plot.node) : h("p", `No ${kind.name} has this name.`)]);
  }
  await refresh();
  const add = h("button.main", { disabled: !editor.mayDeclare, onclick: () => declare(editor) }, `Add ${kind.name} …`);
  return {
    editor,
    body: [heading(kind.title, kind.about, add), h("div.split", h("div", table, notes), panel)],
    select(name = "") {
      selected = name;
      draw();
    },
  };
}

/** @template {Feed} T @param {Kind<T>} kind @param {T} feed @param {boolean} isSelected */
function row(kind, feed, isSelected) {
  const { name, definition, oldest_at: oldest } = feed, found = problems(kind, feed), topics = definition?.topics ?? [];
  // The counts of an unavailable feed are unknown, although the API reports 0.
  const known = (/** @type {string} */ text) => (feed.state === "unavailable" ? "–" : text);
  return h("tr", { "data-id": name, "data-chosen": isSelected },
    h("td.name", h("a", { href: link(kind.name + "s", name), "data-row": "" }, shortened(name)),
      h("small", topics.length > 1 ? some(topics.length, "topic filter") : topics.map((topic) => topicText(shortened(topic))))),
    h("td.number", known(count(feed.messages))), h("td.number.wide", known(bytes(feed.bytes))),
    h("td.number.medium", oldest === null ? "–" : since(oldest)),
    h("td.number.medium", known(count(kind.consumers(feed).length))),
    h("td", found.length ? found.map(({ shape, title }) => h("div", icon(shape), title)) : h("div", icon("on"), "Running")));
}

/** @template {Feed} T @param {Kind<T>} kind @param {T} feed @param {Editor} editor @param {Element} plot */
function details(kind, feed, editor, plot) {
  const { definition, source, node } = feed, isAvailable = feed.state !== "unavailable";
  const disabled = !editor.mayDeclare || source === "configuration";
  return [
    h("div.notes", node && h("p", `Stored on ${node}`),
      source === "configuration" && h("p", withCode(`Read-only: declared in \`[[${kind.name}s]]\` of the configuration.`)),
      problems(kind, feed).map(({ shape, title, text }) => h("p", icon(shape), h("b", title + ". "), withCode(text)))),
    h("div.tools", h("button", { disabled, onclick: () => declare(editor, feed) }, definition ? "Edit …" : "Declare …"),
      h("button.danger", { disabled, onclick: () => deleteFeed(editor, feed) }, "Delete …")),
    isAvailable && [figures(kind, feed), h("div.tools", kind.tools(feed, editor)), plot,
      h("h3", kind.consumersTitle), consumers(kind, feed)],
    feed.partitions && [h("h3", "Partitions"), h("ul.plain", feed.partitions.map((partition) => h("li",
      h("span", `${partition.index}: ${partition.node || "unavailable"}`),
      h("small", partition.node && count(partition.messages)))))],
    definition && [h("h3", "Topic filters"), h("ul.plain", definition.topics.map((topic) => h("li", h("code", topicText(topic))))),
      facts(kind.settings.map(({ key, label, options, initial }) =>
        [label, options?.[String(definition[key])] ?? definition[key] ?? initial ?? "none"]))],
  ];
}

/** @template {Feed} T @param {Kind<T>} kind @param {T} feed */
function figures(kind, feed) {
  const { limit_bytes: limit, oldest_at: oldest } = feed;
  return facts([
    ["Messages", h("b", count(feed.messages))],
    ["Size", [h("b", bytes(feed.bytes)), limit !== null && [" of " + bytes(limit), bar(feed.bytes / limit)]]],
    ["Oldest message", oldest === null ? null : since(oldest) + "\u00a0ago"],
    ...kind.figures(feed),
  ]);
}

/** @template {Feed} T @param {Kind<T>} kind @param {T} feed */
function consumers(kind, feed) {
  const all = kind.consumers(feed), rest = all.length - MAX_CONSUMERS;
  if (!all.length) return h("p", "None connected. They subscribe to ", h("code", `$${kind.name}/${feed.name}`), ".");
  return h("ul.plain", all.slice(0, MAX_CONSUMERS).map(({ client_id: id, filter, note }) => h("li",
    h("span", id === "$admin" ? "admin API" : clientLink(id), filter !== null && [" ", h("code", topicText(filter))]),
    h("small", note))), rest > 0 && h("li.nothing", `${count(rest)} more`));
}

/**
 * @template {Feed} T @param {Kind<T>} kind @param {T} feed
 * @returns {Problem[]}
 */
function problems(kind, feed) {
  switch (feed.state) {
    case "unavailable":
      return [{ shape: "bad", title: "Unavailable", text: "It is moving to another node, or its node is down or still starting." }];
    case "degraded":
      return [{ shape: "warn", title: "Degraded", text: "Some partitions are moving, or their node is down. The counts leave them out." }];
    case "undeclared":
      return [{ shape: "warn", title: "Not declared", text: "It takes no new messages. Declare it again, or delete it to free the disk." }];
    default:
      return kind.problems(feed).filter((problem) => problem !== false);
  }
}
