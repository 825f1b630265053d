// @ts-check
// Display of message payloads: JSON as an outline, text as is, the metrics of Sparkplug B, and a summary of other binary
// data. A dialog shows the raw payload.

import { h } from "./dom.js";
import { parseContainer } from "./json.js";
import { saveFile, showDialog } from "./parts.js";
import { count, printableLines, sentence, shortened, some } from "./words.js";

/**
 * @typedef {object} Payload
 * @property {Uint8Array} data The payload, or its first part.
 * @property {string | null} text Decoded data; null if it is binary.
 * @property {number} size Length of the whole payload in bytes.
 * @property {Sparkplug} [sparkplug]
 */

/**
 * Sparkplug B payload, as the broker has decoded it. The values of its metrics are JSON.
 * @typedef {{ seq: number | null, metrics: Metric[], truncated: boolean, error: string | null }} Sparkplug
 * @typedef {{ name: string | null, alias: number | null, type: string | null, value: string, historical: boolean }} Metric
 */

/**
 * Message in a response of the API.
 * @typedef {object} ApiValue
 * @property {string} [payload]
 * @property {string} [payload_base64]
 * @property {Sparkplug} [sparkplug]
 * @property {number} bytes
 * @property {number} qos
 * @property {boolean} [retain]
 * @property {number | null} at
 * @property {string | null} [client_id]
 * @property {string | null} [node]
 * @property {{ field: string, value: number, text: string }[]} [numbers]
 */

/** Maximum number of JSON entries and of characters that are shown in a row of a list, and in a panel. */
const IN_ROW = { entries: 12, characters: 120 }, IN_PANEL = { entries: 500, characters: 20_000 };
/** Maximum length of a text that is parsed as JSON. */
const MAX_JSON_LENGTH = 64 * 1024;
/** Maximum number of bytes in the hexadecimal view, and of characters in the raw text. */
const MAX_HEX_BYTES = 16 * 1024, MAX_RAW_CHARACTERS = 1024 * 1024;
const HEX_BYTES_PER_LINE = 8;
/** Control characters other than white space, which mark valid UTF-8 as binary data. */
const CONTROL = /[^\P{Cc}\s\u0085]/u;

/**
 * @param {Uint8Array} data
 * @returns {Payload}
 */
export function fromBytes(data, size = data.length) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(data);
    return { data, size, text: CONTROL.test(text) ? null : text };
  } catch {
    return { data, size, text: null };
  }
}

/** @type {(value: ApiValue) => Payload} */
export const fromApi = ({ payload, payload_base64: base64, bytes, sparkplug }) => ({ sparkplug, ...fromBytes(payload === undefined
  ? Uint8Array.from(atob(base64 ?? ""), (char) => char.charCodeAt(0)) : new TextEncoder().encode(payload), bytes) });

/**
 * Shows a payload briefly, for a row of a list.
 * @param {Payload} payload
 */
export const preview = (payload) => h("span.payload", display(payload, { ...IN_ROW }));

/**
 * Shows a payload with one line per JSON entry, and nested entries indented.
 * @param {Payload} payload
 */
export const outline = (payload) => h("div.payload.indented", display(payload, { ...IN_PANEL }),
  payload.sparkplug && h("p", h("small", sparkplugNote(payload.sparkplug))));

/**
 * Creates a button that opens the raw payload. `load` returns the payload, and may request it from the broker.
 * @param {string} topic
 * @param {() => Payload | Promise<Payload>} load
 */
export const rawButton = (topic, load) => h("button.raw",
  { type: "button", "aria-label": "Raw payload of " + shortened(topic), onclick: async () => showRaw(await load()) }, "Raw");

/**
 * @param {Payload} payload
 * @param {{ entries: number, characters: number }} room Remaining space, which this function reduces.
 */
function display({ data, text, size, sparkplug }, room) {
  if (!size) return h("small", "empty");
  /** @param {string} part */
  const cut = (part) => {
    // The second step removes half of a surrogate pair.
    const shown = part.slice(0, Math.max(room.characters, 0)).replace(/[\ud800-\udbff]$/, "");
    room.characters -= part.length;
    return shown.length < part.length ? shown + "…" : part;
  };
  /** @type {(value: import("./json.js").Container | string) => unknown} */
  const nested = (value) => {
    if (typeof value === "string") return cut(value);
    const values = value.entries.map(([, inner]) => inner);
    if (value.isArray && values.every((inner) => typeof inner === "string")) return cut(`[${values.join(", ")}]`);
    if (!values.length) return "{}";
    const shown = [];
    for (const [key, inner] of value.entries) {
      if (room.entries-- <= 0 || room.characters <= 0) break;
      shown.push(h("div", h("dt", value.isArray ? `[${key}]` : cut(key) || '""'), " ", h("dd", nested(inner)), " "));
    }
    const rest = value.entries.length - shown.length;
    return h("dl.json", shown, rest > 0 && h("div", h("dt", "…"), " ", h("dd", count(rest) + " more")));
  };
  if (sparkplug && !sparkplug.error) {
    const { metrics, truncated } = sparkplug;
    return [metrics.length > 0 && nested({ isArray: false, entries: metrics.map(metricEntry) }),
      truncated ? h("small", "… " + some(size, "byte")) : !metrics.length && h("small", "no metrics")];
  }
  if (text === null) return h("small", some(size, "byte") + ", binary");
  const isComplete = data.length === size;
  const container = isComplete && text.length <= MAX_JSON_LENGTH && parseContainer(text);
  if (container) return nested(container);
  const shown = cut(text);
  if (isComplete && shown === text) return new Text(printableLines(text));
  return [new Text(printableLines(shown === text ? text + "…" : shown)), " ", h("small", some(size, "byte"))];
}

/** @type {(metric: Metric) => [string, import("./json.js").Container | string]} */
const metricEntry = ({ name, alias, value, historical }) => [
  (name ?? (alias === null ? "unnamed" : "alias " + alias)) + (historical ? " (historical)" : ""), parseContainer(value) ?? value];

/** @param {Sparkplug} sparkplug */
const sparkplugNote = ({ seq, metrics, truncated, error }) => (error ? sentence(error) : [
  "Sparkplug B", seq !== null && ", sequence number " + seq, ".", truncated && " Only the first metrics are available here.",
  metrics.some(({ name, type }) => name === null || type === null) && " Names or types are missing without a birth certificate.",
  metrics.some(({ type }) => type === null) && " Integers without a type appear unsigned."]);

/** @param {Payload} payload */
function showRaw({ data, text, size }) {
  const shown = text === null ? hexLines(data.subarray(0, MAX_HEX_BYTES)) : text.slice(0, MAX_RAW_CHARACTERS);
  const isCut = text === null ? data.length > MAX_HEX_BYTES : shown.length < text.length;
  const download = () => saveFile(new Blob([data.slice()]), text === null ? "payload.bin" : "payload.txt");
  showDialog("Raw payload",
    h("p", some(size, "byte"), text === null && ", binary", ". ",
      data.length < size && `Only the first ${count(data.length)} bytes are available here. `,
      isCut && "Download the payload to see the rest."),
    size > 0 && [h("pre.raw", { tabindex: "0", role: "region", "aria-label": "Payload" }, new Text(shown)),
      h("button", { type: "button", onclick: download }, "Download")]);
}

/**
 * Formats bytes as lines with their offset and their hexadecimal values.
 * @param {Uint8Array} data
 */
function hexLines(data) {
  /** @type {(number: number, digits: number) => string} */
  const hex = (number, digits) => number.toString(16).padStart(digits, "0");
  const lines = [];
  for (let at = 0; at < data.length; at += HEX_BYTES_PER_LINE) {
    lines.push(hex(at, 4) + "  " + [...data.subarray(at, at + HEX_BYTES_PER_LINE)].map((byte) => hex(byte, 2)).join(" "));
  }
  return lines.join("\n");
}
