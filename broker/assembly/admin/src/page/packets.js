// Encoder for the MQTT 5 packets that subscribers send, and decoder for those that they receive, except AUTH.

const TYPES = ["", "CONNECT", "CONNACK", "PUBLISH", "PUBACK", "PUBREC", "PUBREL", "PUBCOMP", "SUBSCRIBE", "SUBACK",
  "UNSUBSCRIBE", "UNSUBACK", "PINGREQ", "PINGRESP", "DISCONNECT"];

/** Name and data type of each MQTT property that this client can receive, by identifier [MQTT-5 2.2.2.2]. */
const PROPERTIES = {
  0x01: ["payload_format", "byte"], 0x02: ["expiry_seconds", "four"], 0x03: ["content_type", "text"],
  0x08: ["response_topic", "text"], 0x09: ["correlation_data", "binary"], 0x0b: ["subscription_ids", "variable"],
  0x11: ["session_expiry", "four"], 0x12: ["assigned_client_id", "text"], 0x13: ["server_keep_alive", "two"],
  0x1c: ["server_reference", "text"], 0x1f: ["reason", "text"], 0x21: ["receive_maximum", "two"],
  0x22: ["topic_alias_maximum", "two"], 0x24: ["maximum_qos", "byte"], 0x25: ["retain_available", "byte"],
  0x26: ["user_properties", "pair"], 0x27: ["maximum_packet_size", "four"], 0x28: ["wildcards_available", "byte"],
  0x29: ["subscription_ids_available", "byte"], 0x2a: ["shared_available", "byte"],
};
/** Properties that may occur several times in a packet. Their values are stored as lists. */
const LISTS = ["subscription_ids", "user_properties"];

const utf8 = new TextEncoder();

// Encoders for the data types of MQTT. They return nested arrays of bytes, which the function `bytes` joins.
const two = (number) => [number >> 8, number & 255];
const binary = (bytes) => [two(bytes.length), bytes];
const text = (string) => binary(utf8.encode(string));
const variable = (number) => (number < 128 ? [number] : [(number % 128) | 128, ...variable(Math.floor(number / 128))]);

function bytes(...parts) {
  const flat = parts.flat(Infinity);
  const joined = new Uint8Array(flat.reduce((length, part) => length + (part.length ?? 1), 0));
  let at = 0;
  for (const part of flat) {
    part.length === undefined ? joined[at] = part : joined.set(part, at);
    at += part.length ?? 1;
  }
  return joined;
}

const NO_PROPERTIES = 0, SUBSCRIPTION_ID = 0x0b;
const BODIES = {
  CONNECT: ({ client_id, user, password, keep_alive }) => [text("MQTT"), 5,
    2 | (user ? 128 : 0) | (password ? 64 : 0), two(keep_alive), NO_PROPERTIES, text(client_id),
    user ? text(user) : [], password ? text(password) : []],
  SUBSCRIBE({ id, filter, options, subscriptionId }) {
    const properties = [SUBSCRIPTION_ID, ...variable(subscriptionId)];
    return [two(id), properties.length, properties, text(filter), options];
  },
  UNSUBSCRIBE: ({ id, filter }) => [two(id), NO_PROPERTIES, text(filter)],
  PINGREQ: () => [],
  DISCONNECT: ({ code = 0 }) => [code, NO_PROPERTIES],
};
/** Encodes the body of PUBACK, PUBREC and PUBCOMP. */
const acknowledgement = ({ id }) => two(id);
/** Flags that these packet types require in the fixed header [MQTT-5 2.1.3]. */
const FLAGS = { SUBSCRIBE: 2, UNSUBSCRIBE: 2 };

export function encode(packet) {
  const { type } = packet, flags = FLAGS[type] ?? 0;
  const body = bytes((BODIES[type] ?? acknowledgement)(packet));
  return bytes((TYPES.indexOf(type) << 4) | flags, variable(body.length), body);
}

/** Reads MQTT values from an array of bytes. Throws if the array ends too early. */
class Reader {
  constructor(bytes) {
    this.bytes = bytes;
    this.at = 0;
  }
  get left() { return this.bytes.length - this.at; }
  take(length) {
    if (length > this.left) throw new RangeError("packet is shorter than its length field");
    return this.bytes.subarray(this.at, this.at += length);
  }
  byte() { return this.take(1)[0]; }
  two() { return this.byte() * 256 + this.byte(); }
  four() { return this.two() * 65536 + this.two(); }
  variable() {
    let value = 0;
    for (let factor = 1; factor <= 128 ** 3; factor *= 128) {
      const byte = this.byte();
      value += (byte & 127) * factor;
      if (byte < 128) return value;
    }
    throw new RangeError("length field exceeds four bytes");
  }
  binary() { return this.take(this.two()); }
  text() { return new TextDecoder().decode(this.binary()); }
  pair() { return [this.text(), this.text()]; }
  /** Reads the properties of a packet. Packets without properties may end before this field. */
  properties() {
    const values = {};
    const inner = new Reader(this.left ? this.take(this.variable()) : new Uint8Array());
    while (inner.left) {
      const [name, kind] = PROPERTIES[inner.variable()] ?? [];
      if (!name) throw new RangeError("unknown MQTT 5 property");
      const value = inner[kind]();
      if (LISTS.includes(name)) (values[name] ??= []).push(value);
      else values[name] = value;
    }
    return values;
  }
}

function decode(first, body) {
  const reader = new Reader(body), type = TYPES[first >> 4];
  switch (type) {
    case "CONNACK":
      return { type, present: reader.byte() === 1, code: reader.byte(), properties: reader.properties() };
    case "PUBLISH": {
      const qos = (first >> 1) & 3;
      const topic = reader.text(), id = qos ? reader.two() : 0, properties = reader.properties();
      return { type, topic, id, qos, retain: !!(first & 1), properties, payload: reader.take(reader.left) };
    }
    case "PUBREL":
      return { type, id: reader.two(), code: reader.left ? reader.byte() : 0, properties: reader.properties() };
    case "SUBACK": case "UNSUBACK":
      return { type, id: reader.two(), properties: reader.properties(), code: reader.byte() };
    case "PINGRESP":
      return { type };
    case "DISCONNECT":
      return { type, code: reader.left ? reader.byte() : 0, properties: reader.properties() };
    default:
      throw new RangeError(`unexpected packet type ${type || "0"}`);
  }
}

/**
 * Splits received data into MQTT packets. Keeps an incomplete packet until the rest arrives, because a WebSocket frame
 * may end anywhere in a packet.
 */
export class Decoder {
  rest = new Uint8Array();

  *packets(data) {
    this.rest = this.rest.length ? bytes(this.rest, data) : data;
    while (this.rest.length > 1) {
      const head = new Reader(this.rest), first = head.byte();
      let length;
      try { length = head.variable(); } catch (error) {
        if (this.rest.length > 4) throw error;
        return;
      }
      if (length > head.left) return;
      const body = head.take(length);
      this.rest = this.rest.subarray(head.at);
      yield decode(first, body);
    }
  }
}
