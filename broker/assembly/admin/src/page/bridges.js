// Bridges and plugins page: state, throughput and errors. `#bridges/NAME/dead-letters` shows dead letters instead.

import { action, purgeAction } from "./actions.js";
import { get, query } from "./api.js";
import { withDeadLetters } from "./dead-letters.js";
import { h } from "./dom.js";
import { view } from "./loading.js";
import { facts, heading, icon } from "./parts.js";
import { failedResults } from "./rules.js";
import { shadowSection } from "./shadows.js";
import { bytes, count, joinNames, link, queueForecast, since, some } from "./words.js";

/** Seconds between updates of the page, and the maximum number of message rates in a line chart. */
const UPDATE_SECONDS = 2, MAX_RATES = 40;

export function bridges(signal) {
  const counters = new Map();
  let isShown = true;
  const list = view(signal, { question: () => isShown && "bridges", seconds: UPDATE_SECONDS, show, fetch: (_, ended) => load(counters, ended) });
  function toggle(isWanted) {
    isShown = isWanted;
    list.update();
  }
  const body = [heading("Bridges and plugins", "State and throughput of bridges, webhooks, connectors and plugins"), list.node];
  return withDeadLetters(signal, { body, toggle }, {
    page: "bridges", about: "Messages that were skipped by ",
    retry: { operation: "retry_bridge_dead_letters" }, remove: { operation: "delete_bridge_dead_letters" },
  });
}

/** Gets all lists together, because the plugin of a connector shows the state of its connector. */
async function load(counters, signal) {
  const [remote, loaded, compared] = await Promise.all(["bridges", "plugins", "plugins/shadows"].map((path) => get(path, signal)));
  return {
    systems: remote.bridges.map((one) => ({ ...one, rates: addRate(counters, ["system", idOf(one)], one.out.messages + one.in.messages) })),
    plugins: [...Map.groupBy(loaded.plugins, ({ name }) => name).values()].map((copies) => ({ copies,
      // The sum jumps when a node joins or returns, so each set of nodes has its own rates.
      rates: addRate(counters, copies.map(idOf).sort(), copies.reduce((sum, { calls }) => sum + calls, 0)) })),
    shadows: compared.shadows,
    // Nodes of a release without shadow plugins are always missing from their list.
    missing: [...new Set([...remote.missing, ...loaded.missing, ...(compared.shadows.length ? compared.missing : [])])],
  };
}

const show = ({ systems, plugins, shadows }) => [
  h("section", h("h2", "Bridges, webhooks and connectors"), h("ul.works", systems.length ? systems.map(bridge)
    : h("li.nothing", "No bridges, webhooks or connectors. Configure them with [[bridges]], [[webhooks]] or [[connectors]]."))),
  h("section", h("h2", "Plugins"), h("ul.works.plugins", plugins.length ? plugins.map((one) => plugin(one, systems))
    : h("li.nothing", "No plugins. Configure them with [[plugins]]."))),
  shadows.map(shadowSection),
];

/** Describes a remote system. */
function bridge(one) {
  const isWebhook = one.kind === "webhook", isConnector = one.kind === "connector", { name, last_success_at: success } = one;
  const [shape, state] = condition(one);
  const skipped = one.last_skipped_topic && `Last skipped: ${one.last_skipped_topic} (${one.last_skipped_reason})`;
  // The API replaces the path of a webhook's URL, because it may contain a secret.
  const hidePath = (text) => text?.replaceAll("/(secret)", "/…");
  // With partitions, `node` lists several nodes.
  const parameters = { name, node: !one.partitions && one.node };
  return row(one, {
    to: (isWebhook ? "Webhook to " : isConnector ? "Connector to " : "Bridge to ") + hidePath(one.address),
    states: h("p", icon(shape), state + ": " + one.topics.join(", ")),
    error: one.connected && !one.blocking_message ? skipped : hidePath(one.last_error),
    figures: facts([
      ["Queued", queueText(one)],
      ["Queue size", [bytes(one.queued_bytes), one.queue_limit_bytes && " of " + bytes(one.queue_limit_bytes)]],
      ...queueForecast(one),
      ["Dropped", count(one.dropped)],
      ["Last success", success ? since(success) + "\u00a0ago" : "never"],
    ]),
    tools: h("div.tools", one.queued_messages > 0 && purgeButton(parameters),
      one.dead_letters > 0 && h("a.button", { href: link("bridges", name, "dead-letters") }, some(one.dead_letters, "dead letter"))),
    restart: action({ operation: "reconnect_bridge", label: isWebhook ? "Retry now" : "Reconnect", target: name, parameters,
      done: () => (isWebhook ? `Retrying ${name} …` : `Reconnecting to ${name} …`) }),
  });
}

const purgeButton = ({ name, node }) => purgeAction({ operation: "purge_bridge", label: "Purge queue", target: name, parameters: { name, node } },
  async () => (await get("bridges" + query({ node }))).bridges.find((one) => one.name === name)?.queued_messages);

/** Returns the icon and the label for the state of a remote system. */
const condition = (one) => ({
  working: one.queue_full ? ["warn", "Queue full"] : one.blocking_message ? ["warn", "Retrying a message"] : ["on", "Working"],
  idle: ["away", "Idle"], connecting: ["away", "Connecting"],
  failing: ["bad", { webhook: "Requests fail", connector: "Failing" }[one.kind] ?? "Not connected"],
})[one.state];

/**
 * Formats the number of queued messages, and their limit if it is reached before the limit in bytes. Messages that a
 * bridge has taken from its queue don't count towards the limit.
 */
function queueText({ queued_messages: queued, queue_limit: limit, queue_limited_by: limitedBy }) {
  if (limitedBy === "bytes" || !Number.isSafeInteger(limit)) return count(queued);
  return `${count(Math.min(queued, limit))} of ${count(limit)}` + (queued > limit ? `, and ${count(queued - limit)} in flight` : "");
}

/** Describes a plugin in one row. `copies` has its state on each node, and nodes with the same state share a line. */
function plugin({ copies, rates }, systems) {
  const [{ name, class: kind, version, sha256 }] = copies, isMixed = copies.some((one) => one.sha256 !== sha256);
  const described = copies.map((one) => {
    const system = systems.find((other) => other.name === name && other.node.split(", ").includes(one.node));
    const faults = Object.entries(one.faults).filter(([, times]) => times > 0).map(([fault, times]) => `${fault} ${count(times)}`);
    const [shape, state] = one.class === "connector" ? (system ? condition(system) : ["away", "Standby"])
      : one.breaker === "open" ? ["bad", "Some or all calls paused after repeated failures"]
        : failedResults(one) ?? [faults.length ? "warn" : "on", "Working"];
    const note = (isMixed ? `, version ${one.version} (${one.sha256.slice(0, 8)})` : "") + (faults.length ? `. Failed calls: ${faults.join(", ")}.` : "");
    return { node: one.node, shape, state, note };
  });
  const nodes = (entries) => joinNames(entries.map(({ node }) => node).sort());
  return row({ name, rates }, {
    to: isMixed ? [icon("warn"), "Different versions"] : `${kind} ${version}`,
    states: [...Map.groupBy(described, ({ state, note }) => state + note).values()]
      .map((same) => h("p", icon(same[0].shape), `${same[0].state} on ${nodes(same)}`, same[0].note)),
    restart: action({ operation: "reload_plugin", label: "Reload", target: name, parameters: { name },
      done: () => `${name} was reloaded on ${nodes(copies)}.` }),
  });
}

function row({ name, node, rates }, { to, states, error, figures, tools, restart }) {
  const most = Math.max(...rates, 1);
  const line = rates.map((rate, i) => `${(MAX_RATES - rates.length + i) * 3} ${(18 - (rate / most) * 16).toFixed(1)}`);
  return h("li", { "data-id": idOf({ name, node }), "data-row": "", tabindex: "-1" },
    h("div", h("h3", name), h("p", to), node && h("p", "on " + node)), h("div", states, error && h("p.error", error), figures, tools),
    h("svg.lately", { viewBox: "0 0 117 20", "aria-hidden": "true" },
      line.length > 0 && h("path", { d: "M" + line.join("L") })),
    h("div.number", h("b", rates.length ? count(rates.at(-1)) : "–"), h("small", "per second")), restart);
}

const idOf = ({ name, node }) => [node, name].filter(Boolean).join("/");

/** Records the current value of a counter in `counters`, and returns its latest rates per second, oldest first. */
function addRate(counters, id, total) {
  const at = performance.now(), known = counters.get(id.join());
  const rate = known && (Math.max(total - known.total, 0) / (at - known.at)) * 1000;
  const rates = known ? [...known.rates, rate].slice(-MAX_RATES) : [];
  counters.set(id.join(), { at, total, rates });
  return rates;
}
