// Formatting of numbers, times and lists, and the error type for rejected requests.

/**
 * Error of a rejected request, with a message for the user. `status` is the HTTP status, or 0 if the broker didn't
 * respond.
 */
export class RequestError extends Error {
  constructor(message, status, details = {}) {
    super(message);
    this.status = status;
    /** @type {Record<string, any>} Further fields of the response. */
    this.details = details;
  }
}

export const count = (number) => Math.round(number).toLocaleString("en");
export const some = (number, what) => count(number) + " " + what + (number === 1 ? "" : "s");
export const clock = (at) => new Date(at).toLocaleTimeString("en-GB");
/** Formats a time, with its date unless it is today. */
export const moment = (at) => (new Date(at).toDateString() === new Date().toDateString() ? ""
  : new Date(at).toLocaleDateString("en-GB", { day: "numeric", month: "short" }) + ", ") + clock(at);
/** Returns whether a node of the cluster is up and reachable. */
export const isRunning = ({ status }) => status !== "down" && status !== "unreachable";
export const link = (page, ...rest) => "#" + [page, ...rest.map(encodeURIComponent)].join("/");
export const addressPath = () => location.hash.split("?")[0];
export const addressQuery = () => new URLSearchParams(location.hash.split("?")[1]);
/** Decodes a part of an address. A `%` that starts no valid escape stands for itself. */
export function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

/** Characters that break a line or reorder the text around them. */
const CONTROLS = /[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu;
/** Characters that look like a space or like nothing. Joiners and variation selectors are part of words and emoji. */
const INVISIBLE = /(?![ \p{Join_Control}\p{Variation_Selector}])[\p{Z}\p{Default_Ignorable_Code_Point}]/gu;
const escaped = (character) => ({ "\n": "\\n", "\r": "\\r", "\t": "\\t" })[character]
  ?? `\\u{${character.codePointAt(0).toString(16)}}`;

/** Escapes control characters as the commands do. */
export const printable = (text) => text.replace(CONTROLS, escaped);
/** Like `printable`, but keeps line breaks and tabs. */
export const printableLines = (text) =>
  text.replace(CONTROLS, (character) => ("\n\r\t".includes(character) ? character : escaped(character)));
/**
 * Formats a client ID, user name or topic so that different ones look different. Browsers hide outer and repeated spaces.
 * @type {(name: string) => string}
 */
export const visibleName = (name) => printable(name).replace(INVISIBLE, escaped)
  .replace(/ {2,}|^ | $/g, (spaces) => "␣".repeat(spaces.length));

/** Maximum number of characters of a client ID or user name in a table. */
const NAME_LENGTH = 60;
/**
 * Formats a client ID, user name or topic with a limited length.
 * @param {string} name
 */
export const shortened = (name, length = NAME_LENGTH) => withoutMiddle(visibleName(name), length);

/**
 * Shortens a text by removing its middle. Client IDs, user names and topics can have 65,535 bytes.
 * @param {string} text
 * @param {number} length
 */
export function withoutMiddle(text, length) {
  const characters = text.length > length ? [...text] : [];
  if (characters.length <= length) return text;
  const end = Math.floor((length - 1) / 2);
  return characters.slice(0, length - 1 - end).join("") + "…" + characters.slice(-end).join("");
}

/** Makes a sentence of a message of the broker. */
export const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1) + (/[.?!]$/.test(text) ? "" : ".");

/** Splits the broker's name for a topic or client ID into its tenant, which may be empty, and the name that clients use. */
export function splitTenant(name) {
  const [, tenant = "", local = name] = name.match(/^\$tenant\/([\w-]+)[/:](.*)$/s) ?? [];
  return { tenant, local };
}

/** Formats a number for the start of a sentence. Numbers below ten become words. */
export const word = (number) =>
  ["No", "One", "Two", "Three", "Four", "Five", "Six", "Seven", "Eight", "Nine"][number] ?? count(number);

/** Joins names to a text, as in "dunlin-0, dunlin-1 and dunlin-2". */
export const joinNames = (names) => [names.slice(0, -1).join(", "), names.at(-1)].filter(Boolean).join(" and ");

/** Returns the start of a node's current outage, as in " since 04:12:07". `outages` come from `GET history`. */
export function outageStart(outages, name) {
  const outage = outages.findLast(({ node, until_at: until }) => node === name && !until);
  return outage ? " since " + moment(outage.from_at) : "";
}

export function span(seconds) {
  const units = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"]];
  const [size, unit] = units.find(([size]) => seconds >= size) ?? [1, "s"];
  return Math.round(Math.max(seconds, 0) / size) + "\u00a0" + unit;
}
export const since = (at) => span((Date.now() - at) / 1000);

export function bytes(number) {
  const units = ["bytes", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(number, 1)) / 10), units.length - 1);
  const size = number / 1024 ** power;
  return (power && size < 10 ? size.toFixed(1) : count(size)) + "\u00a0" + (Math.round(number) === 1 ? "byte" : units[power]);
}

/** Returns the rows for the age of a queue's oldest message, and the estimated time until the queue is full or drained. */
export const queueForecast = ({ queue_age_seconds: age, queue_full_in_seconds: full, queue_drained_in_seconds: drained }) => [
  ["Oldest message", Number.isFinite(age) ? span(age) + "\u00a0ago" : null],
  ["Full in", full > 0 ? "about " + span(full) : null],
  ["Drained in", drained > 0 ? "about " + span(drained) : null],
];
