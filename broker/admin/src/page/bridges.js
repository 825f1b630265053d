// Bridges and plugins page: state, throughput and errors.

import { poll, post, query } from "./api.js";
import { fill, h } from "./dom.js";
import { confirmAction, facts, heading, icon, notify } from "./parts.js";
import { bytes, count, nodeLabel, queueForecast, since, some } from "./words.js";

/** Seconds between updates of the page, and the maximum number of message rates in a line chart. */
const UPDATE_SECONDS = 2, MAX_RATES = 40;

export async function bridges(signal) {
  const bridgeList = h("ul.works"), pluginList = h("ul.works"), bridgeRates = new Rates(), pluginRates = new Rates();
  // The plugin of a connector shows the state of its connector, so both lists are drawn after each answer.
  let systems = [], loaded = null;
  const showPlugins = () => loaded && fill(pluginList, loaded.length
    ? loaded.map(([one, rates]) => plugin(one, rates, systems.find((system) => idOf(system) === idOf(one))))
    : h("li.nothing", "No plugins. Configure them with [[plugins]]."));
  await Promise.all([
    poll(signal, UPDATE_SECONDS, () => "bridges", ({ bridges }) => {
      systems = bridges;
      fill(bridgeList, bridges.length
        ? bridges.map((one) => bridge(one, bridgeRates.of(one, one.out.messages + one.in.messages)))
        : h("li.nothing", "No bridges, webhooks or connectors. Configure them with [[bridges]], [[webhooks]] or [[connectors]]."));
      showPlugins();
    })(),
    poll(signal, UPDATE_SECONDS, () => "plugins", ({ plugins }) => {
      loaded = plugins.map((one) => [one, pluginRates.of(one, one.calls)]);
      showPlugins();
    })(),
  ]);
  return { body: [
    heading("Bridges and plugins", "State and throughput of bridges, webhooks, connectors and plugins"),
    h("section", h("h2", "Bridges, webhooks and connectors"), bridgeList), h("section", h("h2", "Plugins"), pluginList),
  ] };
}

/** Describes a remote system. Nodes of version 0.1 report no kind, state, queue or time of the last success. */
function bridge(one, rates) {
  const isWebhook = one.kind === "webhook", isConnector = one.kind === "connector", { name, last_success_at: success } = one;
  const [shape, state] = condition(one);
  const skipped = one.last_skipped_topic && `Last skipped: ${one.last_skipped_topic} (${one.last_skipped_reason})`;
  // The API replaces the path of a webhook's URL, because it may contain a secret.
  const hidePath = (text) => text?.replaceAll("/(secret)", "/…");
  return row(one, rates, {
    to: (isWebhook ? "Webhook to " : isConnector ? "Connector to " : "Bridge to ") + hidePath(one.address), shape,
    state: state + ": " + one.topics.join(", "), error: one.connected && !one.blocking_message ? skipped : hidePath(one.last_error),
    figures: facts([
      ["Queued", one.queue_limit && queueText(one)],
      ["Queue size", one.queue_limit_bytes ? `${bytes(one.queued_bytes)} of ${bytes(one.queue_limit_bytes)}`
        : one.queued_bytes >= 0 ? bytes(one.queued_bytes) : null],
      ...queueForecast(one),
      ["Dropped", count(one.dropped ?? one.out.dropped + one.in.dropped)],
      ["Last success", success ? since(success) + "\u00a0ago" : success === null ? "never" : null],
    ]),
    more: one.when_full && one.queued_messages > 0 && h("p", h("button", { onclick: () => purge(one) }, "Purge queue")),
    verb: isWebhook ? "Retry now" : "Reconnect", path: "reconnect", kind: "bridges",
    done: isWebhook ? `Retrying ${name} …` : `Reconnecting to ${name} …`,
  });
}

const purge = ({ name, node }) => confirmAction(`Purge the queue of ${name}?`, [
  "All messages that wait for the remote system are deleted.", "This cannot be undone.",
], "Purge", async () => {
  const { purged } = await post(`bridges/${encodeURIComponent(name)}/purge${query({ node })}`);
  notify(`${some(purged, "message")} deleted.`);
});

/** Returns the icon and the label for the state of a remote system. */
const condition = (one) => ({
  working: one.queue_full ? ["warn", "Queue full"] : one.blocking_message ? ["warn", "Retrying a message"] : ["on", "Working"],
  idle: ["away", "No request yet"], connecting: ["away", "Connecting"],
  failing: ["bad", { webhook: "Requests fail", connector: "Failing" }[one.kind] ?? "Not connected"],
})[one.state ?? (one.connected ? "working" : "failing")];

/**
 * Formats the number of queued messages, and their limit if it is reached before the limit in bytes. Messages that a
 * bridge has taken from its queue don't count towards the limit.
 */
function queueText({ queued_messages: queued, queue_limit: limit, queue_limited_by: limitedBy }) {
  if (limitedBy === "bytes" || !Number.isSafeInteger(limit)) return count(queued);
  return `${count(Math.min(queued, limit))} of ${count(limit)}` + (queued > limit ? `, and ${count(queued - limit)} in flight` : "");
}

/** Describes a plugin. `system` is the remote system with its name that runs on its node, if there is one. */
function plugin(one, rates, system) {
  const faults = Object.entries(one.faults).filter(([, times]) => times > 0), open = one.breaker === "open";
  const [shape, state] = one.class === "connector" ? (system ? condition(system) : ["away", "Standby"])
    : open ? ["bad", "Paused after repeated failures"] : [faults.length ? "warn" : "on", "Working"];
  return row(one, rates, {
    to: `${one.class} ${one.version}`, shape, state,
    error: faults.length > 0 && `Failed calls: ${faults.map(([kind, times]) => `${kind} ${count(times)}`).join(", ")}.`,
    verb: "Reload", path: "reload", done: `${one.name} was reloaded.`, kind: "plugins",
  });
}

function row({ name, node }, rates, { to, shape, state, error, figures, more, verb, path, done, kind }) {
  const most = Math.max(...rates, 1);
  const line = rates.map((rate, i) => `${(MAX_RATES - rates.length + i) * 3} ${(18 - (rate / most) * 16).toFixed(1)}`);
  const act = async () => {
    await post(`${kind}/${encodeURIComponent(name)}/${path}${query({ node })}`);
    notify(done);
  };
  return h("li", { "data-id": idOf({ name, node }) }, h("div", h("h3", name), h("p", to), node && h("p", "on " + nodeLabel(node))),
    h("div", h("p", icon(shape), state), error && h("p.error", error), figures, more),
    h("svg.lately", { viewBox: "0 0 117 20", "aria-hidden": "true" },
      line.length > 0 && h("path", { d: "M" + line.join("L") })),
    h("div.number", h("b", rates.length ? count(rates.at(-1)) : "–"), h("small", "per second")),
    h("button", { "data-row": "", onclick: act }, verb));
}

const idOf = ({ name, node }) => [node, name].filter(Boolean).join("/");

/**
 * Computes the message rates of bridges and the call rates of plugins from their counters, which are polled repeatedly.
 */
class Rates {
  #known = new Map();

  /**
   * Returns the latest rates per second of a bridge or plugin, oldest first. `total` is the current value of its
   * counter.
   */
  of(one, total) {
    const at = performance.now(), known = this.#known.get(idOf(one));
    const rate = known && (Math.max(total - known.total, 0) / (at - known.at)) * 1000;
    const rates = known ? [...known.rates, rate].slice(-MAX_RATES) : [];
    this.#known.set(idOf(one), { at, total, rates });
    return rates;
  }
}
