// @ts-check
// Reads stored messages from a stream: those of one topic for a chart, or any as a file of JSON Lines.

import { get, getFile, query } from "./api.js";
import { notify, saveFile } from "./parts.js";

/** @typedef {import("./payload.js").ApiValue & { offset: number, at: number }} StoredValue */

/** Maximum number of messages in a series. It is also the maximum length of a page in the API. */
const MAX_VALUES = 1000;
/** Number of messages that stand for a time range with more than `MAX_VALUES`. Each takes a request. */
const SAMPLES = 120;
/** Number of bytes at the end of an export that are searched for an error. */
const ERROR_BYTES = 1024;

/** Messages of a topic in a time range that ends now. If there are many, it has samples of them. */
export class Series {
  /** @type {StoredValue[]} Oldest first. */
  values = [];
  /** Minimum time between two samples in milliseconds, or 0 if no message was left out. */
  step = 0;

  /** @param {string} stream @param {string} topic @param {number} range Milliseconds. @param {AbortSignal} signal */
  constructor(stream, topic, range, signal) {
    this.stream = stream;
    this.topic = topic;
    this.range = range;
    this.signal = signal;
  }

  /** Reads the messages that follow `values`, and removes those that have left the time range. */
  async update() {
    const values = this.values.filter(({ at }) => at >= Date.now() - this.range), last = values.at(-1);
    const isSampled = last && this.step > 0;
    let hasRoom = values.length < MAX_VALUES;
    if (!isSampled) {
      const added = await this.#read(last ? `offset:${last.offset + 1}` : startOf(this.range), MAX_VALUES);
      values.push(...added.values);
      hasRoom = !added.hasMore && values.length <= MAX_VALUES;
    }
    if (!hasRoom) await this.#sample([values[0]], Math.max(Math.ceil((Date.now() - values[0].at) / SAMPLES), 1));
    else if (isSampled) await this.#sample(values, this.step);
    else Object.assign(this, { values, step: 0 });
  }

  /**
   * Continues `values` with one message per `step`. The broker finds each by its time, without reading those between.
   * @param {StoredValue[]} values
   * @param {number} step
   */
  async #sample(values, step) {
    // Without an end, a busy topic would keep ahead of the requests.
    const end = Date.now();
    while (values.length < MAX_VALUES && values[values.length - 1].at < end) {
      const { values: [next] } = await this.#read(String((values[values.length - 1].at + step) * 1000), 1);
      if (!next) break;
      values.push(next);
    }
    Object.assign(this, { values, step });
  }

  /** @param {string} start @param {number} limit */
  async #read(start, limit) {
    /** @type {StoredValue[]} */
    const values = [];
    // A page ends early if the broker has searched for a long time.
    for (let after = ""; ;) {
      const parameters = query({ filter: this.topic, start, limit: limit - values.length, after });
      const { messages, next } = await get(`streams/${this.stream}/messages${parameters}`, this.signal);
      values.push(...messages);
      if (next === null || values.length >= limit) return { values, hasMore: next !== null };
      after = next;
    }
  }
}

/**
 * Saves the messages of a stream in a file, as JSON Lines.
 * @param {string} stream
 * @param {string} [filter]
 * @param {number} [range] Maximum age in milliseconds.
 */
export async function exportMessages(stream, filter, range = Infinity) {
  notify(`Exporting from the stream ${stream} …`);
  const file = await getFile(`streams/${stream}/messages` + query({ filter, start: startOf(range), format: "jsonl" }));
  // The status is sent before the messages, so the broker reports a later failure in the last line.
  const [, failure] = (await file.slice(-ERROR_BYTES).text()).match(/(?:^|\n)(\{"(?:code|error)":.*)\n$/) ?? [];
  if (failure) return notify(`The export failed: ${JSON.parse(failure).error}.`);
  if (!file.size) return notify("No messages to export.");
  saveFile(file, stream + ".jsonl");
  return notify(`Saved as ${stream}.jsonl.`);
}

/** Returns the parameter `start` for a time range in milliseconds. @param {number} range */
const startOf = (range) => (range === Infinity ? "earliest" : range + "ms");
