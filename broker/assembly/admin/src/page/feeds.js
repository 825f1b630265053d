// @ts-check
// Shared parts of the pages Queues and Streams: a list, and a panel for the selected entry. "Feed" means either.

import { get } from "./api.js";
import { caller } from "./caller.js";
import { chart } from "./chart.js";
import { fill, h } from "./dom.js";
import { declareButton, deleteButton } from "./feed-dialogs.js";
import { table } from "./lists.js";
import { view } from "./loading.js";
import { bar, commands, facts, heading, icon, panelHeader, topicText, warning, withCode } from "./parts.js";
import { clientLink } from "./rates.js";
import { bytes, count, link, sentence, shortened, since, some } from "./words.js";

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
 * @property {(feed: T) => unknown} tools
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
export function feedPage(kind, signal) {
  const page = kind.name + "s", tools = h("div.tools"), rows = h("div.feed-list");
  const head = ["Name", "Messages.number", "Size.number.wide", "Oldest.number.medium", kind.consumersTitle + ".number.medium", "State"];
  const panel = h("aside.panel.feed", { "aria-label": `Selected ${kind.name}` }), split = h("div.split", rows, panel);
  let selected = "";
  /** Numbers of messages by feed since the page was opened, oldest first. @type {{ at: number, counts: Map<string, number> }[]} */
  let samples = [];
  const plot = chart("Messages", [{ get values() { return samples.map(({ counts }) => counts.get(selected) ?? null); } }],
    { age: (back) => (Date.now() - samples[samples.length - 1 - back].at) / 1000 });
  // With an ID, `fill` moves the chart instead of copying it into another element.
  plot.node.dataset.id = "chart";

  /** @param {string} path @param {AbortSignal} ended */
  async function fetch(path, ended) {
    /** @type {Record<string, T[]> & { obstacle?: string }} */
    const answer = await get(path, ended);
    const counted = answer[page].filter(({ state }) => state !== "unavailable" && state !== "degraded");
    samples = [...samples, { at: Date.now(), counts: new Map(counted.map((feed) => [feed.name, feed.messages])) }].slice(-MAX_SAMPLES);
    return answer;
  }
  /** @param {Awaited<ReturnType<typeof fetch>>} answer */
  function show({ [page]: feeds, obstacle }) {
    const feed = feeds.find(({ name }) => name === selected);
    fill(tools, !obstacle && declareButton(kind));
    fill(rows, feeds.length ? table(".feeds", head, feeds.map((one) => row(kind, one, one === feed)), "")
      : [h("p.nothing", `No ${page}.`), obstacle ? warning(sentence(obstacle)) : !caller.tenant && commands(kind.example)]);
    panel.hidden = !selected;
    if (feed) plot.draw();
    fill(panel, selected && [panelHeader(shortened(selected), page),
      feed ? details(kind, feed, plot.node) : h("p.nothing", `No ${kind.name} has this name.`)]);
    return split;
  }
  const list = view(signal, { question: () => page, seconds: UPDATE_SECONDS, fetch, show });
  return {
    body: [heading(kind.title, kind.about, tools), list.node],
    select(name = "") {
      selected = name;
      list.draw();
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

/** @template {Feed} T @param {Kind<T>} kind @param {T} feed @param {Element} plot */
function details(kind, feed, plot) {
  const { definition, source, node } = feed, isAvailable = feed.state !== "unavailable";
  return [
    h("div.notes", node && h("p", `Stored on ${node}`),
      source === "configuration" && h("p", withCode(`Read-only: declared in \`[[${kind.name}s]]\` of the configuration.`)),
      problems(kind, feed).map(({ shape, title, text }) => h("p", icon(shape), h("b", title + ". "), withCode(text)))),
    h("div.tools", declareButton(kind, feed), deleteButton(kind, feed)),
    isAvailable && [figures(kind, feed), kind.tools(feed), plot, h("h3", kind.consumersTitle), consumers(kind, feed)],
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
  if (!all.length) return h("p.nothing", "None connected. They subscribe to ", h("code", `$${kind.name}/${feed.name}`), ".");
  return h("ul.plain", all.slice(0, MAX_CONSUMERS).map(({ client_id: id, filter, note }) => h("li",
    h("span", id === "$admin" ? "admin API" : clientLink(id), filter !== null && [" ", h("code", topicText(filter))]),
    h("small", note))), rest > 0 && h("li", `${count(rest)} more`));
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
