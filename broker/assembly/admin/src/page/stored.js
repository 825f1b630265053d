// @ts-check
// Section of a topic's panel with the values that a stream has stored. The broker reduces them for the chart.

import { get, query } from "./api.js";
import { h } from "./dom.js";
import { view } from "./loading.js";
import { choice, chosen, warning } from "./parts.js";
import { exportMessages } from "./replay.js";
import { MAX_VALUES, valuesSection } from "./values.js";
import { count, link, some } from "./words.js";

/** @typedef {import("./values.js").Values & { messages: number, numbers: number, complete: boolean, position?: string }} Series */

/** @type {Record<string, string>} Values of the parameter `start` by their label. "Live" shows the recent values instead. */
const RANGES = { Live: "", "1 h": "1h", "24 h": "24h", "7 d": "7d", All: "earliest" };
/** Number of time intervals in the first part of a series. Each further part has a smaller share of the chart, and gets fewer. */
const INTERVALS = 300;
/** A series is read anew after this time in milliseconds, or at this length, because it only grows in between. */
const RENEWAL_INTERVAL = 300_000, MAX_POINTS = 20_000;
/** @type {Series} */
const EMPTY = { points: [], field: null, fields: [], latest: [], messages: 0, numbers: 0, complete: false };

/** Label of the selected range. It stays selected for other topics. */
let selected = "1 h";

/**
 * Creates the section, which is empty unless a stream has the topic.
 * @param {string} topic
 * @param {string} named Stream to read. Without it, the section finds one.
 * @param {AbortSignal} signal
 * @param {{ field: string }} wanted Field in the chart, which the recent values share.
 * @param {() => void} changed Called when `isShown` may return something else.
 */
export function storedHistory(topic, named, signal, wanted, changed) {
  let stream = named;
  if (named && !RANGES[selected]) selected = "All";
  const isShown = () => Boolean(stream && RANGES[selected]);
  const source = () => ["the stream ", h("a", { href: link("streams", stream) }, stream)];
  function update() {
    changed();
    return history.update();
  }
  const range = choice("Time range", "range", Object.keys(RANGES), () => {
    selected = chosen(range);
    return update();
  }, selected);
  const save = () => exportMessages(stream, topic, RANGES[selected]);
  const tools = h("div.tools.stored", { hidden: !stream }, range, h("button", { onclick: save, title: "Save as JSON Lines" }, "Export"));
  const streams = view(signal, {
    seconds: 10, question: () => !stream && "streams" + query({ topic }),
    show(/** @type {{ streams: { name: string, oldest_at: number | null }[] }} */ { streams }) {
      // The stream with the oldest message has the longest history.
      const now = Date.now(), [best] = streams.toSorted((one, other) => (one.oldest_at ?? now) - (other.oldest_at ?? now));
      if (!best) return;
      stream = best.name;
      tools.toggleAttribute("hidden", false);
      update();
    },
  });
  const showValues = valuesSection(topic, true, (field) => {
    wanted.field = field;
    history.update();
  });
  const history = view(signal, {
    seconds: 1, fetch: seriesReader(),
    question: () => isShown() && `streams/${encodeURIComponent(stream)}/values`
      + query({ filter: topic, start: RANGES[selected], field: wanted.field }),
    show: (series) => [!series.complete && warning("Still reading the stream. The newest values are not shown yet."),
      h("p", some(series.messages, "message"), " from ", source(), ".",
        series.field && series.numbers < series.messages && ` ${count(series.messages - series.numbers)} without this number.`,
        series.points.length < series.numbers && " The chart has the lowest, highest and last value of each interval."),
      showValues(series)],
  });
  return { nodes: [streams.node, tools, history.node], isShown };
}

/** Returns a function that gets a series. Each further call reads only the messages that follow, and appends them. */
function seriesReader() {
  let series = EMPTY, asked = "", parts = 0, renewAt = 0;
  return async (/** @type {string} */ question, /** @type {AbortSignal} */ signal) => {
    if (question !== asked || Date.now() > renewAt || series.points.length > MAX_POINTS) [series, parts] = [EMPTY, 0];
    // After a failure, the position may belong to a stream that was deleted.
    asked = "";
    const field = !question.includes("&field=") && series.field, limit = Math.ceil(INTERVALS / (parts + 1));
    /** @type {Series} */
    const part = await get(question + "&" + query({ after: series.position, limit, field }).slice(1), signal);
    asked = question;
    if (part.numbers) parts++;
    if (!series.complete) renewAt = Date.now() + RENEWAL_INTERVAL;
    series = { ...part, points: [...series.points, ...part.points], fields: [...new Set([...series.fields, ...part.fields])],
      latest: [...part.latest, ...series.latest].slice(0, MAX_VALUES),
      messages: series.messages + part.messages, numbers: series.numbers + part.numbers };
    return series;
  };
}
