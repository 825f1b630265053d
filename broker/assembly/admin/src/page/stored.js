// @ts-check
// Section of a topic's panel with the time ranges of its stored history.

import { get, query } from "./api.js";
import { fill, h } from "./dom.js";
import { choice, chosen, icon } from "./parts.js";
import { exportMessages, Series } from "./replay.js";
import { link, RequestError, some, span } from "./words.js";

/** @typedef {import("./feed-dialogs.js").Feed} Feed */

/** @type {Record<string, number>} Lengths of the time ranges in milliseconds, by their label. */
const RANGES = { "1 h": 3_600_000, "24 h": 86_400_000, "7 d": 604_800_000, All: Infinity };
/** Label of the choice that shows the recent values instead of the stream. */
const LIVE = "Live";
/** Time in milliseconds that the stream gets to store a new message, and minimum pause between two updates. */
const UPDATE_DELAY = 500;

/** Label of the selected range. It stays selected for other topics. */
let selected = "1 h";

/**
 * Creates the section, which is hidden unless a stream covers the topic. `values` returns the messages of the selected
 * range, newest first, or nothing while the recent values are to be shown. Call `published` for new messages.
 * @param {string} topic
 * @param {AbortSignal} signal
 * @param {() => void} changed Called when `values` returns something else.
 */
export function storedHistory(topic, signal, changed) {
  const node = h("section.stored", { hidden: true }), status = h("p");
  /** @type {Series | null} */
  let series = null;
  let left = new AbortController(), isOutdated = false;
  signal.addEventListener("abort", () => left.abort());

  /** @param {string} stream */
  function offer(stream) {
    const range = choice("Time range", "range", [LIVE, ...Object.keys(RANGES)], () => {
      selected = chosen(range);
      return show(stream);
    });
    range.querySelector(`[value="${selected}"]`)?.setAttribute("checked", "");
    const save = () => exportMessages(stream, topic, RANGES[selected]);
    node.append(h("div.tools", range, h("button", { onclick: save, title: "Save as JSON Lines" }, "Export")), status);
    node.hidden = false;
    return show(stream);
  }
  /** Shows the selected range, and keeps it up to date until the user leaves it. @param {string} stream */
  async function show(stream) {
    left.abort();
    left = new AbortController();
    const { signal } = left, source = () => ["the stream ", h("a", { href: link("streams", stream) }, stream)];
    const wanted = selected === LIVE ? null : new Series(stream, topic, RANGES[selected], signal);
    series = null;
    fill(status, wanted ? ["Reading ", source(), " …"] : ["Older messages are in ", source(), "."]);
    changed();
    for (isOutdated = true; wanted && !signal.aborted; await pause()) {
      if (!isOutdated || document.hidden) continue;
      isOutdated = false;
      try {
        await wanted.update();
        signal.throwIfAborted();
        series = wanted;
        fill(status, amount(wanted), " from ", source(), ".", wanted.step > 0 && " The export has all messages.");
        changed();
      } catch (error) {
        if (!(error instanceof RequestError)) throw error;
        fill(status, icon("bad"), "Cannot read ", source(), `: ${error.message}`);
        isOutdated = true;
      }
    }
  }

  get("streams" + query({ topic }), signal).then((/** @type {{ streams: Feed[] }} */ { streams }) => {
    // The stream with the oldest message has the longest history.
    const now = Date.now(), [stream] = streams.sort((one, other) => (one.oldest_at ?? now) - (other.oldest_at ?? now));
    return stream && offer(stream.name);
  });
  return {
    node, values: () => series?.values.toReversed(),
    published: () => pause().then(() => { isOutdated = true; }),
  };
}

const pause = () => new Promise((resolve) => setTimeout(resolve, UPDATE_DELAY));

/** @param {Series} series */
const amount = ({ values, step }) => (step ? `One message per ${step < 1000 ? step + "\u00a0ms" : span(step / 1000)}`
  : some(values.length, "message"));
