// MQTT 5 client over WebSocket that subscribes with QoS 0 to 2. It reconnects automatically, and then starts a new
// session with the same subscriptions.

import { Decoder, encode } from "./packets.js";
import { shortened } from "./words.js";

/**
 * Keep Alive and interval between PINGREQ packets, in seconds. Browsers may run timers of background tabs only once a
 * minute.
 */
const KEEP_ALIVE = 180, PING = 60;
const RETRY_SECONDS = [1, 2, 4, 8, 16];

const MALFORMED = [0x81, 0x82, 0x8f];
const REASONS = {
  0x81: "malformed packet", 0x82: "protocol error", 0x86: "invalid user name or password",
  0x87: "not authorized", 0x88: "server unavailable", 0x8b: "server shutting down",
  0x8d: "keep alive timeout", 0x8e: "session taken over",
  0x8f: "invalid topic filter", 0x95: "packet too large", 0x97: "quota exceeded",
  0x98: "disconnected by an operator", 0x9c: "use another server", 0x9e: "shared subscriptions are disabled",
};
const reason = ({ code, properties }) => properties.reason ?? REASONS[code] ?? "reason code 0x" + code.toString(16);

export class Client {
  /** Whether the client is connected. If not, `problem` describes the last error. */
  connected = false;
  problem = "";
  /** Time at which the last connection was lost, if there were subscriptions. */
  lostAt = 0;
  /** Subscription identifiers by topic filter. The broker adds them to matching messages. No identifier is used twice. */
  subscriptions = new Map();
  /** Describes the subscriptions that the broker has rejected since the last call of `subscribe`. */
  rejections = [];

  #socket = null;
  #decoder = null;
  #limits = {};
  #failed = 0;
  /** Topic filters that wait for SUBACK, by packet ID. */
  #pending = new Map();
  #lastPacketId = 0;
  #lastSubscriptionId = 0;
  /** Packet IDs of QoS 2 messages that the broker may still resend. */
  #received = new Set();

  /** Connects to the broker. `stateChanged` is called when a public field changes, and `message` for each PUBLISH. */
  constructor(url, { client_id, user, password }, { stateChanged, message }) {
    Object.assign(this, { url, client_id, user, password, stateChanged, message });
    this.#open();
  }

  /** Subscribes to a topic filter. If the client is not connected, it subscribes as soon as it is. */
  subscribe(filter) {
    if (this.subscriptions.has(filter)) return;
    this.rejections = [];
    this.subscriptions.set(filter, ++this.#lastSubscriptionId);
    if (this.connected) this.#subscribe(filter);
    this.stateChanged();
  }

  unsubscribe(filter) {
    if (this.subscriptions.delete(filter) && this.connected) this.#send({ type: "UNSUBSCRIBE", id: this.#nextPacketId(), filter });
    this.stateChanged();
  }

  /** Sends SUBSCRIBE for a topic filter, with QoS 2 and the option Retain As Published. */
  #subscribe(filter) {
    const id = this.#nextPacketId();
    const packet = { type: "SUBSCRIBE", id, filter, options: 2 | 8, subscriptionId: this.subscriptions.get(filter) };
    if (encode(packet).length > this.#limits.maximum_packet_size) return this.#reject(filter, "the filter is too long");
    this.#pending.set(id, filter);
    this.#send(packet);
  }

  #reject(filter, cause) {
    this.subscriptions.delete(filter);
    this.rejections.push(`The broker rejected the subscription to ${shortened(filter)}: ${cause}.`);
    this.stateChanged();
  }

  #open() {
    const socket = this.#socket = new WebSocket(this.url, "mqtt");
    socket.binaryType = "arraybuffer";
    this.#decoder = new Decoder();
    this.#received.clear();
    const { client_id, user, password } = this;
    socket.onopen = () => this.#send({ type: "CONNECT", client_id, user, password, keep_alive: KEEP_ALIVE });
    socket.onmessage = ({ data }) => {
      try {
        for (const packet of this.#decoder.packets(new Uint8Array(data))) this.#handle(packet);
      } catch (error) {
        this.problem = "The broker sent invalid data: " + error.message;
        this.#send({ type: "DISCONNECT", code: 0x81 });
        socket.close();
      }
    };
    socket.onclose = () => this.#closed();
  }

  #closed() {
    const { connected } = this;
    this.connected = false;
    this.problem ||= connected ? "The connection was closed." : "Cannot connect to " + this.url;
    if (connected && this.subscriptions.size) this.lostAt = Date.now();
    this.#pending.clear();
    this.stateChanged();
    setTimeout(() => this.#open(), RETRY_SECONDS[Math.min(this.#failed++, RETRY_SECONDS.length - 1)] * 1000);
  }

  #handle(packet) {
    const { type, id, code } = packet;
    switch (type) {
      case "CONNACK":
        return code ? this.#fail("The broker refused the connection: ", packet) : this.#connected(packet.properties);
      case "PUBLISH":
        if (packet.qos === 1) this.#send({ type: "PUBACK", id });
        if (packet.qos === 2) this.#send({ type: "PUBREC", id });
        if (packet.qos === 2 && this.#received.has(id)) return;
        if (packet.qos === 2) this.#received.add(id);
        return this.message(packet);
      case "PUBREL":
        this.#received.delete(id);
        return this.#send({ type: "PUBCOMP", id });
      case "SUBACK":
        if (code >= 0x80) this.#reject(this.#pending.get(id), reason(packet));
        return this.#pending.delete(id);
      case "DISCONNECT":
        // A malformed filter would end each further connection too.
        if (MALFORMED.includes(code) && this.#pending.size) this.#reject([...this.#pending.values()][0], reason(packet));
        return this.#fail("The broker closed the connection: ", packet);
    }
  }

  #connected(limits) {
    Object.assign(this, { connected: true, problem: "", client_id: limits.assigned_client_id ?? this.client_id });
    this.#limits = limits;
    this.#failed = 0;
    const seconds = Math.min(PING, (limits.server_keep_alive || KEEP_ALIVE) / 2), socket = this.#socket;
    const ping = setInterval(() => (socket.readyState === WebSocket.OPEN ? this.#send({ type: "PINGREQ" })
      : clearInterval(ping)), seconds * 1000);
    for (const filter of this.subscriptions.keys()) this.#subscribe(filter);
    this.stateChanged();
  }

  #fail(what, packet) {
    this.problem = what + reason(packet);
    this.#socket.close();
  }

  #nextPacketId() {
    this.#lastPacketId = (this.#lastPacketId % 65535) + 1;
    return this.#lastPacketId;
  }

  #send(packet) {
    this.#socket.send(encode(packet));
  }
}
