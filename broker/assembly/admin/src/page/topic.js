// @ts-check
// Panel of a topic: its latest and retained messages, and its recent or stored values.

import { follow, get, query } from "./api.js";
import { may } from "./caller.js";
import { fill, h } from "./dom.js";
import { view } from "./loading.js";
import { icon, panelHeader, topicText } from "./parts.js";
import { fromApi, outline, rawButton } from "./payload.js";
import { deleteRetained, publisher } from "./publisher.js";
import { storedHistory } from "./stored.js";
import { MAX_VALUES, recentValues, valuesSection } from "./values.js";
import { bytes, count, link, moment, withoutMiddle } from "./words.js";

/** @typedef {import("./payload.js").ApiValue} ApiValue */
/** @typedef {{ values: ApiValue[], retained: ApiValue | null, messages_per_second: number, bytes_per_second: number }} History */

/** Time in milliseconds within which a sampled message appears in the history. */
const HISTORY_DELAY = 2000;

/** Formats a number of messages per second. @param {number} value */
export const rate = (value) => (value < 10 ? Math.max(value, 0.1).toFixed(1) : count(value));

/**
 * Creates the content of the panel, and keeps it up to date until `signal` is aborted.
 * @param {string} name
 * @param {string} stream Stream from which the user has opened the topic, if any.
 * @param {AbortSignal} signal
 */
export function topicPanel(name, stream, signal) {
  /** @type {ApiValue[]} Messages since the panel was opened, newest first, with those that the broker's history leaves out. */
  let streamed = [];
  const recent = h("div.recent"), wanted = { field: "" };
  const current = view(signal, { seconds: 1, question: () => "topics/values" + query({ topic: name, limit: MAX_VALUES }), show });
  const stored = storedHistory(name, stream, signal, wanted, current.draw);
  const showValues = valuesSection(name, false, (field) => {
    wanted.field = field;
    current.draw();
  });

  /** @param {History} history */
  function show({ values, retained, messages_per_second: messages, bytes_per_second: size }) {
    const live = values.length ? values : streamed, latest = latestOf(live[0], streamed[0]);
    fill(recent, !stored.isShown() && showValues(recentValues(live, wanted.field)));
    // The retained message replaces the latest one if that was retained, because it is complete and never outdated.
    const showsLatest = latest && !(latest.retain && retained);
    return h("div.current", showsLatest && message(latest, false), retained && message(retained, true),
      !latest && !retained && h("p.nothing", "No retained or recent messages."),
      messages > 0 && h("p", `About ${rate(messages)} messages/s, ${bytes(size)}/s`),
      h("div.tools", { "data-id": "tools" }, may("explain") && h("a.button", { href: link("explain", "", name, "receive") }, "Explain"),
        retained && deleteRetained(name)));
  }
  /** @type {(value: ApiValue, isRetained: boolean) => unknown} */
  function message(value, isRetained) {
    const payload = fromApi(value);
    const load = async () => (isRetained && payload.data.length < payload.size
      ? fromApi(await get("retained/" + encodeURIComponent(name), signal)) : payload);
    return h("section", h("p", h("span", isRetained ? [icon("retained"), "Retained"] : streamed.length ? "Latest" : "Latest sample",
      value.at !== null && ", " + moment(value.at), `, QoS ${value.qos}, ${bytes(value.bytes)}`), rawButton(name, load)),
    outline(payload));
  }

  follow(signal, "topics" + query({ filter: name }), (/** @type {(ApiValue & { retained: boolean })[]} */ batch) => {
    streamed = [...batch.map((value) => ({ ...value, retain: value.retained })), ...streamed].slice(0, MAX_VALUES);
    current.draw();
  });
  return [panelHeader(topicText(withoutMiddle(name, 200)), "topics"), current.node, ...stored.nodes, recent, ...publisher(name)];
}

/**
 * Returns the latest message. Prefers the history, so that the message agrees with the chart and the recent values,
 * unless the history lacks the streamed message or has only a part of its payload.
 * @param {ApiValue | undefined} sampled
 * @param {ApiValue | undefined} streamed
 */
function latestOf(sampled, streamed) {
  if (!sampled || !streamed) return sampled ?? streamed;
  const lead = (streamed.at ?? 0) - (sampled.at ?? 0), isCut = fromApi(sampled).data.length < sampled.bytes;
  const isMissing = lead > HISTORY_DELAY || (lead > 0 && Date.now() - (streamed.at ?? 0) > HISTORY_DELAY);
  return isMissing || (lead >= 0 && isCut) ? streamed : sampled;
}
