// Bridges and plugins page: state, throughput and errors.

import { poll, post, query } from "./api.js";
import { fill, h } from "./dom.js";
import { confirmAction, facts, heading, icon, notify } from "./parts.js";
import { shadowPlugins } from "./shadows.js";
import { bytes, count, joinNames, queueForecast, since, some } from "./words.js";

/** Seconds between updates of the page, and the maximum number of message rates in a line chart. */
const UPDATE_SECONDS = 2, MAX_RATES = 40;

export async function bridges(signal) {
  const bridgeList = h("ul.works"), pluginList = h("ul.works.plugins"), bridgeRates = new Rates(), pluginRates = new Rates();
  // The plugin of a connector shows the state of its connector, so both lists are drawn after each answer.
  let systems = [], loaded = null;
  const showPlugins = () => loaded && fill(pluginList, loaded.length
    ? loaded.map(([copies, rates]) => plugin(copies, rates, systems))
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
      loaded = groups(plugins, ({ name }) => name).map((copies) => {
        // The sum jumps when a node joins or returns, so each set of nodes has its own rates.
        const id = { name: copies[0].name, node: copies.map(({ node }) => node).sort().join() };
        return [copies, pluginRates.of(id, copies.reduce((sum, { calls }) => sum + calls, 0))];
      });
      showPlugins();
    })(),
  ]);
  return { body: [
    heading("Bridges and plugins", "State and throughput of bridges, webhooks, connectors and plugins"),
    h("section", h("h2", "Bridges, webhooks and connectors"), bridgeList), h("section", h("h2", "Plugins"), pluginList),
    shadowPlugins(signal),
  ] };
}

/** Describes a remote system. */
function bridge(one, rates) {
  const isWebhook = one.kind === "webhook", isConnector = one.kind === "connector", { name, last_success_at: success } = one;
  const [shape, state] = condition(one);
  const skipped = one.last_skipped_topic && `Last skipped: ${one.last_skipped_topic} (${one.last_skipped_reason})`;
  // The API replaces the path of a webhook's URL, because it may contain a secret.
  const hidePath = (text) => text?.replaceAll("/(secret)", "/…");
  return row(one, rates, {
    to: (isWebhook ? "Webhook to " : isConnector ? "Connector to " : "Bridge to ") + hidePath(one.address),
    states: h("p", icon(shape), state + ": " + one.topics.join(", ")),
    error: one.connected && !one.blocking_message ? skipped : hidePath(one.last_error),
    figures: facts([
      ["Queued", one.queue_limit && queueText(one)],
      ["Queue size", one.queue_limit_bytes ? `${bytes(one.queued_bytes)} of ${bytes(one.queue_limit_bytes)}`
        : one.queued_bytes >= 0 ? bytes(one.queued_bytes) : null],
      ...queueForecast(one),
      ["Dropped", count(one.dropped)],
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
  idle: ["away", "Idle"], connecting: ["away", "Connecting"],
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

/** Describes a plugin in one row. `copies` has its state on each node, and nodes with the same state share a line. */
function plugin(copies, rates, systems) {
  const [{ name, class: kind, version, sha256 }] = copies, isMixed = copies.some((one) => one.sha256 !== sha256);
  const described = copies.map((one) => {
    const system = systems.find((other) => idOf(other) === idOf(one));
    const faults = Object.entries(one.faults).filter(([, times]) => times > 0).map(([fault, times]) => `${fault} ${count(times)}`);
    const [shape, state] = one.class === "connector" ? (system ? condition(system) : ["away", "Standby"])
      : one.breaker === "open" ? ["bad", "Some or all calls paused after repeated failures"] : [faults.length ? "warn" : "on", "Working"];
    const note = (isMixed ? `, version ${one.version} (${one.sha256.slice(0, 8)})` : "") + (faults.length ? `. Failed calls: ${faults.join(", ")}.` : "");
    return { node: one.node, shape, state, note };
  });
  return row({ name }, rates, {
    to: isMixed ? [icon("warn"), "Different versions"] : `${kind} ${version}`,
    states: groups(described, ({ state, note }) => state + note).map((same) =>
      h("p", icon(same[0].shape), `${same[0].state} on ${joinNames(same.map(({ node }) => node).sort())}`, same[0].note)),
    verb: "Reload", path: "reload", done: `${name} was reloaded.`, kind: "plugins",
  });
}

/** Groups the entries that have the same key. */
const groups = (entries, key) => [...new Set(entries.map(key))].map((wanted) => entries.filter((entry) => key(entry) === wanted));

function row({ name, node }, rates, { to, states, error, figures, more, verb, path, done, kind }) {
  const most = Math.max(...rates, 1);
  const line = rates.map((rate, i) => `${(MAX_RATES - rates.length + i) * 3} ${(18 - (rate / most) * 16).toFixed(1)}`);
  const act = async () => {
    await post(`${kind}/${encodeURIComponent(name)}/${path}${query({ node })}`);
    notify(done);
  };
  return h("li", { "data-id": idOf({ name, node }) }, h("div", h("h3", name), h("p", to), node && h("p", "on " + node)),
    h("div", states, error && h("p.error", error), figures, more),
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
