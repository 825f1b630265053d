// Panel with the details of one client, and a live trace of its packets.

import { follow, poll, post, query, remove } from "./api.js";
import { banClientButton } from "./ban-dialogs.js";
import { caller, mayOpen } from "./caller.js";
import { fill, h, throttled } from "./dom.js";
import { bar, confirmAction, facts, icon, notify, topicText } from "./parts.js";
import { lastSeen } from "./presence.js";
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

/** Returns the API path of a client. Browsers remove the segments `.` and `..` from paths. */
const clientPath = (id, parameters = {}) => (/^\.\.?$/.test(id) ? "client" + query({ id, ...parameters })
  : "clients/" + encodeURIComponent(id) + query(parameters));

/** Creates the panel for a client. `changed` is called after the user disconnected the client or ended its session. */
export function client(signal, changed) {
  const node = h("aside.panel", { hidden: true, "aria-label": "Client" }), lines = h("ol.trace");
  /**
   * ID of the shown client, name of the node with its session, running packet trace (if any), and latest packets of the
   * trace.
   */
  let id, nodeName, trace = null, packets = [];
  let hasSession = false;

  const path = () => id && clientPath(id);
  const update = poll(signal, 2, path, (one) => one.client_id === id && show(one), handleMissing);
  const refresh = () => Promise.all([changed(), update()]);
  function open(newId) {
    stop();
    id = newId;
    node.hidden = !id;
    node.replaceChildren();
    return update();
  }
  function handleMissing({ status }) {
    if (status === 404) showMissing(id);
    return status === 404;
  }
  async function showMissing(wanted) {
    hasSession = false;
    const seen = await lastSeen(wanted, signal);
    if (wanted !== id || hasSession) return;
    fill(node, head(), seen || h("p", "No session has this client ID. The session may have ended, or the client was refused."),
      h("a", { href: refusalsLink(id) }, "Search refused clients"));
  }
  function show(one) {
    hasSession = true;
    const isConnected = one.state !== "away", isRemoteSystem = typeof one.remote_connected === "boolean";
    nodeName = one.node;
    const state = isConnected ? [icon("on"), "Connected"] : [icon("away"), "Offline"];
    const status = one.remote_connected === false
      ? [icon("bad"), h("a", { href: "#bridges" }, "Remote system not connected")]
      : [state, one.since_at > 0 && " for " + since(one.since_at)];
    const [verb, act] = isConnected ? ["Disconnect", disconnect] : ["End session", endSession];
    fill(node, head(), h("p", status, ", session on " + one.node),
      h("div.tools", h("button", { onclick: toggle }, trace ? "Stop the trace" : "Trace"),
        mayOpen("explain") && h("a.button", { href: explainLink(one) }, "Explain"),
        one.when_full && one.queued_messages > 0 && h("button.operates", { onclick: purge }, "Purge queue"),
        h("button.danger.operates", { onclick: act }, verb),
        !isRemoteSystem && banClientButton(one, refresh)),
      lines, clientFacts(one, isConnected), h("a", { href: refusalsLink(id) }, "Refused and dropped messages"),
      lists(one));
  }
  const head = () => h("header", h("h2", shortened(id)),
    h("a.close", { href: "#clients", "aria-label": "Close" }, "×"));

  function toggle() {
    if (trace) {
      stop();
      return update();
    }
    const controller = trace = new AbortController();
    signal.addEventListener("abort", () => controller.abort());
    draw();
    update();
    return follow(controller.signal, "trace" + query({ client: id, node: nodeName }), (data, event) => {
      packets = [event === "missed" ? { missed: data.packets } : data, ...packets.slice(0, PACKETS - 1)];
      draw();
    });
  }
  function stop() {
    trace?.abort();
    trace = null;
    packets = [];
    draw();
  }
  const draw = throttled(() => fill(lines, packets.map(line),
    trace && !packets.length && h("li", "Waiting for packets.")));

  const disconnect = () => confirmAction(`Disconnect ${shortened(id)}?`, [
    "MQTT 5 clients receive the reason. The client may reconnect immediately.",
    "A persistent session keeps its subscriptions and queued messages.",
  ], "Disconnect", () => drop({}, "was disconnected"));
  const endSession = () => confirmAction(`End the session of ${shortened(id)}?`, [
    "The client's subscriptions and queued messages are deleted.", "The client may reconnect and starts a new session.",
  ], "End session", () => drop({ session: true }, "was disconnected and its session deleted"));
  const purge = () => confirmAction(`Purge the queue of ${shortened(id)}?`, [
    "The queued messages are deleted.", "The session keeps its subscriptions.",
  ], "Purge", async () => {
    const { purged } = await post("client/purge" + query({ id }));
    notify(`${some(purged, "message")} deleted.`);
    await refresh();
  });
  async function drop(parameters, what) {
    await remove(clientPath(id, parameters));
    notify(`${shortened(id)} ${what}.`);
    await refresh();
  }
  return { node, open };
}

function clientFacts(one, isConnected) {
  const level = (value, limit, format = count) => [limit > 0 && value > limit * 0.8 && icon("warn"), h("b", format(value)),
    limit > 0 && [" of " + format(limit), bar(value / limit)]];
  const dropped = [one.queue_full && icon("bad"), h("b", count(one.queue_dropped)),
    one.queue_dropped_at && h("small", `last ${since(one.queue_dropped_at)} ago`)];
  const expiry = one.session_expiry_seconds > 0 ? span(one.session_expiry_seconds) + " after disconnect"
    : isConnected && one.inflight !== null ? "never" : null;
  const traffic = (total, messages, bytes) => (total === null ? null : [
    messages !== undefined && h("b", messages ? `${messageRate(messages)}, ${byteRate(bytes)}` : "0/s"),
    h("small", count(total) + " in total")]);
  return facts([
    ["Received from client", traffic(one.received, one.received_per_second, one.received_bytes_per_second)],
    ["Sent to client", traffic(one.sent, one.sent_per_second, one.sent_bytes_per_second)],
    ["Queued", level(one.queued_messages, one.queue_limit < NO_COUNT_LIMIT ? one.queue_limit : null)],
    ["Queued bytes", level(one.queued_bytes, one.queue_limit_bytes, bytes)],
    ...queueForecast(one),
    [one.queue_full ? "Dropped, queue is full" : "Dropped", one.queue_full || one.queue_dropped ? dropped : null],
    ["In flight", isConnected && one.inflight !== null ? level(one.inflight, one.inflight_limit) : null],
    ["User", shortened(one.user ?? "none", TEXT_LENGTH)], ["Address", one.address],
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
