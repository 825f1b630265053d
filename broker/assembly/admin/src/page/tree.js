// @ts-check
// Loads topics from the broker: the open levels of the topic tree, or a flat list.

import { get, query } from "./api.js";
import { fullTopic } from "./caller.js";

/**
 * Entry in a response to `GET topics/list` or `GET topics/tree`.
 * @typedef {object} Entry
 * @property {string} topic
 * @property {boolean} is_topic
 * @property {number} subtopics
 * @property {number} messages_per_second
 * @property {number} bytes_per_second
 * @property {boolean} retained
 * @property {import("./payload.js").ApiValue | null} value
 */

/**
 * @typedef {object} Level
 * @property {Entry[]} topics
 * @property {number} total
 * @property {number} total_topics
 * @property {boolean} history_enabled
 * @property {boolean} history_full
 * @property {string[]} missing
 */

/** Number of entries that a level shows at first, and at most. */
const FIRST_ROWS = 100;
export const MAX_ROWS = 1000;
/**
 * Levels up to `AUTO_OPEN_DEPTH` open by themselves if they have few topics or no siblings. Each open level needs its
 * own request, so their number is limited.
 */
const AUTO_OPEN_DEPTH = 3, AUTO_OPEN_TOPICS = 30, AUTO_OPEN_LEVELS = 12;
/** Search texts that are valid topic filters. */
const FILTER = /^(([^+#/]*|\+)\/)*([^+#/]*|\+|#)$/;

/** Returns the parameter for the topics that contain `text`, or that match it if it has wildcards. @param {string} text */
export const selection = (text) => (/[+#]/.test(text) && FILTER.test(text) ? { filter: fullTopic(text) } : { search: text });

export class Tree {
  /**
   * Whether levels are open, by prefix. A prefix is the path of an entry, followed by a slash.
   * @type {Map<string, boolean>}
   */
  expanded = new Map();
  /**
   * Prefixes of the levels that show up to `MAX_ROWS` entries. The first level and the flat list have an empty prefix.
   * @type {Set<string>}
   */
  extended = new Set();

  /**
   * Loads all visible levels, by prefix. A flat list has only one.
   * @param {string} path Request for the first level, with a query.
   * @param {AbortSignal} signal
   */
  async load(path, signal) {
    /** @type {Map<string, Level>} */
    const levels = new Map();
    for (let prefixes = [""], depth = 0; prefixes.length; depth++) {
      /** @type {Level[]} */
      const loaded = await Promise.all(prefixes.map((prefix) =>
        get(path + "&" + query({ prefix, limit: this.extended.has(prefix) ? MAX_ROWS : FIRST_ROWS }).slice(1), signal)));
      prefixes.forEach((prefix, i) => levels.set(prefix, loaded[i]));
      prefixes = loaded.flatMap((level) => level.topics
        .filter((entry) => entry.subtopics > 0 && this.#isOpen(entry, level, depth)).map(({ topic }) => topic + "/"));
    }
    return { levels, missing: [...new Set([...levels.values()].flatMap(({ missing }) => missing))] };
  }

  /**
   * @param {Entry} entry
   * @param {Level} level
   * @param {number} depth
   */
  #isOpen({ topic, subtopics }, level, depth) {
    const prefix = topic + "/", isSimple = subtopics <= AUTO_OPEN_TOPICS || level.total === 1;
    if (!this.expanded.has(prefix) && isSimple && depth < AUTO_OPEN_DEPTH && this.expanded.size < AUTO_OPEN_LEVELS) {
      this.expanded.set(prefix, true);
    }
    return this.expanded.get(prefix) ?? false;
  }
}
