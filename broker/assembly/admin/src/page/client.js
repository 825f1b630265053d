// Panel with the details of one client, and a live trace of its packets.

import { LATER_MESSAGES, action, purgeAction } from "./actions.js";
import { follow, get, query } from "./api.js";
import { banButton } from "./ban-dialogs.js";
import { caller, may } from "./caller.js";
import { labelLists } from "./client-filter.js";
import { h, throttled } from "./dom.js";
import { view } from "./loading.js";
import { bar, facts, icon, panelHeader, topicText } from "./parts.js";
import { fetchState, lastSeen } from "./presence.js";
import { byteRate, messageRate } from "./rates.js";
import { bytes, clock, count, link, queueForecast, shortened, since, some, span, splitTenant, visibleName } from "./words.js";

/** Maximum number of packets shown in the trace of a client. */
const PACKETS = 12;
/** Maximum number of characters of a user name or topic in the panel. */
const TEXT_LENGTH = 200;
/** Value of `queue_limit` for a queue that only the disk limits. */
const NO_COUNT_LIMIT = 2 ** 32 - 1;
/** Labels of the entries in a trace that are no packets, but results of a failed delivery from a queue. */
const FAILURES = { RETRY: "Retry scheduled", "DEAD LETTER": "Moved to dead letters" };
/** Notes in a trace that only name the queues and streams of a message. All others report a problem. */
const ROUTE_NOTE = /^(stored in|from) (queue|stream) [^;]*$/;

/** Returns the address of the page with the refused logins and messages of a client. Logins lack a tenant's prefix. */
export const refusalsLink = (id) => "#refused" + query({ client: caller.tenant ? splitTenant(id).local : id });

/** Returns the API path of a client. Browsers would remove the IDs `.` and `..` from `clients/ID`. */
const clientPath = (id) => "client" + query({ id });

/** Returns the content of the panel for one client. `signal` ends its updates and its trace. */
export function clientPanel(signal, id) {
  /** Running trace, if any, and its latest packets. */
  let trace = null, packets = [];
  const details = view(signal, { question: () => clientPath(id), seconds: 2, fetch: fetchDetails, show });
  const redraw = throttled(details.draw);

  const refusals = (text) => h("a", { href: refusalsLink(id) }, text);
  function fetchDetails(path, ended) {
    return get(path, ended).catch(async (error) => {
      if (error.status !== 404) throw error;
      return { lastState: await fetchState(id, ended) };
    });
  }
  function show(one) {
    if (!one.client_id) {
      return [lastSeen(one.lastState) || h("p.nothing", "No session has this client ID. The session may have ended, or the client was refused."),
        refusals("Search refused clients")];
    }
    const status = one.remote_connected === false ? [icon("bad"), h("a", { href: "#bridges" }, "Remote system not connected")]
      : [one.connected ? [icon("on"), "Connected"] : [icon("away"), "Offline"], one.since_at > 0 && " for " + since(one.since_at)];
    return [h("p", status, ", session on " + one.node),
      h("div.tools", h("button", { onclick: () => toggleTrace(one.node) }, trace ? "Stop the trace" : "Trace"),
        may("explain") && h("a.button", { href: explainLink(one) }, "Explain"), actions(one)),
      trace && h("ol.trace", packets.length ? packets.map(line) : h("li", "Waiting for packets.")),
      clientFacts(one), refusals("Refused and dropped messages"), labelLists(one), lists(one)];
  }
  async function toggleTrace(node) {
    trace?.abort();
    const started = trace = trace ? null : new AbortController();
    packets = [];
    details.draw();
    if (!started) return;
    try {
      await follow(AbortSignal.any([signal, started.signal]), "trace" + query({ client: id, node }), (data, event) => {
        packets = [event === "missed" ? { missed: data.packets } : data, ...packets.slice(0, PACKETS - 1)];
        redraw();
      });
    } finally {
      // A trace that has failed must not look like a silent client.
      if (trace === started) trace = null;
      redraw();
    }
  }
  return [panelHeader(shortened(id), "clients"), details.node];
}

function actions(one) {
  const { client_id: id, user } = one, address = one.address?.match(/^\[?([\da-f.:]+)(%\w+)?\]?:\d+$/)?.[1];
  // The counts in the panel may be old.
  const asking = (effects) => async () => ({ effects: effects(await get(clientPath(id))) });
  const session = (now) => `${some(now.subscription_count, "subscription")} and ${some(now.queued_messages, "queued message")}`;
  return [
    one.when_full && one.queued_messages > 0 && purgeAction({ operation: "purge_client", label: "Purge queue", target: id, parameters: { id } },
      async () => (await get(clientPath(id))).queued_messages, "The session keeps its subscriptions."),
    action({ operation: "disconnect_client_by_query", label: "Disconnect", target: id, parameters: { id }, look: "danger",
      isPossible: one.connected, done: () => `${shortened(id)} was disconnected.`,
      ask: asking((now) => [`The session ${now.persistent ? "keeps" : "ends, and loses"} ${session(now)}.`, "The client may reconnect at once."]) }),
    action({ operation: "disconnect_client_by_query", label: "End session", target: id, parameters: { id, session: true }, look: "danger",
      isPossible: !one.connected, done: () => `The session of ${shortened(id)} was deleted.`,
      ask: asking((now) => [`Deletes ${session(now)}.`, LATER_MESSAGES, now.connected && "The client has connected again, and is disconnected."]) }),
    typeof one.remote_connected !== "boolean" && banButton("Ban", { client: id, user, address, device: address && `${id}@${address}` }),
  ];
}

function clientFacts(one) {
  const level = (value, limit, format = count) => [limit > 0 && value > limit * 0.8 && icon("warn"), h("b", format(value)),
    limit > 0 && [" of " + format(limit), bar(value / limit)]];
  const dropped = [one.queue_full && icon("bad"), h("b", count(one.queue_dropped)),
    one.queue_dropped_at && h("small", `last ${since(one.queue_dropped_at)} ago`)];
  const expiry = one.session_expiry_seconds > 0 ? span(one.session_expiry_seconds) + " after disconnect"
    : one.connected && one.inflight !== null ? "never" : null;
  const traffic = (total, size, rate, sizeRate) => (total === null ? null : [
    h("b", rate ? `${messageRate(rate)}, ${byteRate(sizeRate)}` : "0/s"),
    h("small", `${some(total, "message")}${size ? ", " + bytes(size) : ""} in total`)]);
  return facts([
    ["Received from client", traffic(one.received, one.received_bytes, one.received_per_second, one.received_bytes_per_second)],
    ["Sent to client", traffic(one.sent, one.sent_bytes, one.sent_per_second, one.sent_bytes_per_second)],
    ["Queued", level(one.queued_messages, one.queue_limit < NO_COUNT_LIMIT ? one.queue_limit : null)],
    ["Queued bytes", level(one.queued_bytes, one.queue_limit_bytes, bytes)],
    ...queueForecast(one),
    [one.queue_full ? "Dropped, queue is full" : "Dropped", one.queue_full || one.queue_dropped ? dropped : null],
    ["In flight", one.connected && one.inflight !== null ? level(one.inflight, one.inflight_limit) : null],
    ["User", shortened(one.user ?? "none", TEXT_LENGTH)], ["Address", one.address],
    ["Password", one.uses_old_password ? [icon("warn"), "Old password"] : null],
    ["Protocol", one.version && `MQTT ${one.version}`], ["Listener", one.listener],
    ["Keep alive", one.keep_alive_seconds > 0 ? span(one.keep_alive_seconds) : null],
    ["Session expiry", one.persistent ? expiry : "on disconnect"],
  ]);
}

function lists(one) {
  const { client_id: id, will, disconnects } = one, subscriptions = one.subscription_details;
  const after = will?.delay_seconds > 0 && " after " + span(will.delay_seconds);
  const entry = ({ cause, at }) => h("li", cause, h("small", since(at) + " ago"));
  return [
    h("h3", "Subscriptions"), subscriptions.length ? h("ul.plain", subscriptions.map(subscription)) : h("p", "None."),
    will && [h("h3", "Will"), h("p", h("code", topicText(shortened(will.topic, TEXT_LENGTH))), after)],
    disconnects.length > 0 && [h("h3", "Recent disconnects"), h("ul.plain", disconnects.map(entry))],
    shortened(id) !== visibleName(id) && [h("h3", "Full client ID"), h("code", visibleName(id))],
  ];
}

const subscription = ({ filter, qos, shared, no_local: others }) => h("li",
  h("code", topicText(shortened(shared ? `$share/${shared}/${filter}` : filter, TEXT_LENGTH))),
  h("small", "QoS " + qos, others && ", no local"));

/**
 * Returns a link to the Explain page for a client. If the client has a subscription without wildcards, its topic is
 * filled in.
 */
function explainLink(one) {
  const { client_id: id } = one, single = one.subscription_details.find(({ filter }) => !/[+#]/.test(filter));
  return single ? link("explain", id, single.filter, "receive") : link("explain", id);
}

function line({ missed, at, packet, direction, packet_id: packetId, topic, note }) {
  if (missed) return h("li", some(missed, "packet") + " skipped.");
  const parts = [FAILURES[packet] ?? packet + (direction === "in" ? " received" : " sent"), packetId && "id " + packetId,
    topic && shortened(topic, TEXT_LENGTH)];
  return h("li", h("time", clock(at)), h("span", parts.filter(Boolean).join(", "), note && h(ROUTE_NOTE.test(note) ? "small" : "b", note)));
}
