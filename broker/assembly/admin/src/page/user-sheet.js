// @ts-check
// Reads users from CSV, and creates their passwords and hashes. The API only imports hashes.

import { RequestError } from "./words.js";

/** @typedef {{ name: string, password: string, hash: string, profile: object }} Row */

const { crypto } = globalThis;
/** Columns of an export that the API takes under the same names. */
const PROFILE_COLUMNS = ["attributes", "expires_at", "created_at", "changed_at"];
const COLUMNS = ["name", "password", "password_hash", "tenant", ...PROFILE_COLUMNS];
/** Characters and length of generated passwords, as in `dunlin users add --generate`. */
const ALPHABET = "23456789abcdefghijkmnpqrstuvwxyz", PASSWORD_LENGTH = 28;
const SALT_BYTES = 12;
/** Cost of the hash of a chosen password. Browsers have PBKDF2, but no Argon2. */
const PBKDF2_ROUNDS = 210_000;
const OTHER_FORMATS = "`dunlin users import` reads more formats.";
/** Number of users that one request can import. */
const MAX_USERS = 25_000;
export const TOO_LARGE = "The dashboard imports up to 25,000 users at once. Import larger files with `dunlin users import FILE`.";
const FROM_EMQX = "Import JSON files and files from EMQX with `dunlin users import FILE`, whose options name the hash algorithm.";

export const generatePassword = () => Array.from(randomBytes(PASSWORD_LENGTH), (byte) => ALPHABET[byte % ALPHABET.length]).join("");

/** @param {string} text @returns {Row[]} */
export function parseUsers(text) {
  if (text.includes("\ufffd")) throw invalid(`The file is not UTF-8. ${OTHER_FORMATS}`);
  if (/^\s*[[{]|^.*\b(salt|is_superuser|user_id)\b/i.test(text)) throw invalid(FROM_EMQX);
  const [first = [], ...records] = parseCsv(text), header = first.map((title) => title.trim().toLowerCase());
  if (!header.includes("name") || header.some((title) => !COLUMNS.includes(title)) || !records.length) {
    throw invalid(`The file needs a header with \`name\` and no columns other than ${COLUMNS.join(", ")}, and a row for each user. ${OTHER_FORMATS}`);
  }
  if (records.length > MAX_USERS) throw invalid(TOO_LARGE);
  return records.map((cells, index) => {
    const [name, password, hash, tenant] = COLUMNS.map((column) => cells[header.indexOf(column)] ?? "");
    const problem = cells.length !== header.length ? `needs ${header.length} columns` : !name.trim() ? "has no name"
      : password && hash ? "has both a password and a hash"
        : /^(\$\w+\$.{20,}|null|none|\\N|\s.*|.*\s)$/is.test(password) && "has a password with outer spaces, or one that looks like a hash or a missing value";
    if (problem) throw invalid(`Row ${index + 2} ${problem}.`);
    const profile = Object.fromEntries(PROFILE_COLUMNS.filter((column) => header.includes(column))
      .map((column) => [column, parseProfileCell(column, cells[header.indexOf(column)].trim(), index + 2)]));
    // Exports put an apostrophe before names that spreadsheets would evaluate.
    return { name: name.trim().replace(/^'(?=[=+@-])/, "") + (tenant.trim() && "@" + tenant.trim()), password, hash: hash.trim(), profile };
  });
}

/** Reads a cell as an export writes it. @param {string} column @param {string} text @param {number} row */
function parseProfileCell(column, text, row) {
  const unreadable = () => invalid(`Row ${row} has an invalid \`${column}\`. ${OTHER_FORMATS}`);
  if (column === "attributes") {
    try {
      return JSON.parse(text || "{}");
    } catch {
      throw unreadable();
    }
  }
  if (!text) return null;
  if (!/^\d{4}-\d\d-\d\d(T.+Z)?$/.test(text) || Number.isNaN(Date.parse(text))) throw unreadable();
  return Date.parse(text);
}

/** Returns the hash for a row, and a generated password if the row has neither. @param {Row} row */
export async function credentials({ name, password, hash }) {
  if (hash) return { name, hash };
  if (!crypto.subtle) throw invalid("Browsers hash passwords only with HTTPS or on localhost. Use `dunlin users import`.");
  const salt = randomBytes(SALT_BYTES), encoder = new TextEncoder();
  if (password) {
    const key = await crypto.subtle.importKey("raw", encoder.encode(password), "PBKDF2", false, ["deriveBits"]);
    const digest = await crypto.subtle.deriveBits({ name: "PBKDF2", hash: "SHA-512", salt, iterations: PBKDF2_ROUNDS }, key, 512);
    return { name, hash: ["$7", PBKDF2_ROUNDS, base64(salt), base64(digest)].join("$") };
  }
  // A random password can't be guessed, so a fast hash is enough.
  const generated = generatePassword();
  const digest = await crypto.subtle.digest("SHA-512", Uint8Array.of(...encoder.encode(generated), ...salt));
  return { name, generated, hash: ["$6", base64(salt), base64(digest)].join("$") };
}

/** @param {{ name: string, generated?: string }[]} users */
export const formatPasswords = (users) => "name,password\n" + users.map(({ name, generated }) =>
  `"${name.replace(/^[=+@-]/, "'$&").replaceAll('"', '""')}",${generated}\n`).join("");

/** Returns the rows that aren't empty. The header shows the separator. @param {string} text */
function parseCsv(text) {
  const separator = text.match(/^.*?([,;\t])/)?.[1] ?? ",";
  const cell = new RegExp(`(?:"((?:[^"]|"")*)"|([^"${separator}\r\n]*))(${separator}|\r\n?|\n|$)`, "y");
  /** @type {string[][]} */
  const rows = [[]];
  while (cell.lastIndex < text.length) {
    const [whole, quoted, plain, end] = cell.exec(text) ?? [];
    if (whole === undefined) throw invalid(`Row ${rows.length} has a misplaced quotation mark.`);
    rows[rows.length - 1].push(quoted?.replaceAll('""', '"') ?? plain);
    if (end !== separator) rows.push([]);
    else if (cell.lastIndex === text.length) rows[rows.length - 1].push("");
  }
  return rows.filter((cells) => cells.some(Boolean));
}

/** @param {string} text */
const invalid = (text) => new RequestError(text, 400);
/** @param {number} length */
const randomBytes = (length) => crypto.getRandomValues(new Uint8Array(length));
/** @param {ArrayBuffer | Uint8Array} bytes */
const base64 = (bytes) => btoa(String.fromCharCode(...new Uint8Array(bytes)));
