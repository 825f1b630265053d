// @ts-check
// JSON parser for display. Unlike `JSON.parse`, it keeps the text of numbers and strings, the order of keys, and
// duplicate keys.

/**
 * @typedef {object} Container
 * @property {boolean} isArray
 * @property {[string, Container | string][]} entries Keys or indexes, with containers or the source text of values.
 */

/** Strings, brackets and other values. Commas and colons are not needed, because the text is known to be valid. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]]|[^\s,:{}[\]"]+/g;

/**
 * Parses a JSON object or array. Returns null for all other texts.
 * @param {string} text
 * @returns {Container | null}
 */
export function parseContainer(text) {
  if (!/^\s*[{[]/.test(text)) return null;
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  /** @type {Container} */
  const outer = { isArray: true, entries: [] };
  const open = [outer];
  /** @type {string | null} */
  let key = null;
  for (const [token] of text.matchAll(TOKEN)) {
    const parent = open[open.length - 1];
    if (token === "}" || token === "]") open.pop();
    else if (!parent.isArray && key === null) key = token.slice(1, -1);
    else {
      const value = token === "{" || token === "[" ? { isArray: token === "[", entries: [] } : token;
      parent.entries.push([key ?? String(parent.entries.length), value]);
      key = null;
      if (typeof value !== "string") open.push(value);
    }
  }
  return /** @type {Container} */ (outer.entries[0][1]);
}
