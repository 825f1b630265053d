// @ts-check
// Panel of a topic: its latest and retained messages, its recent or stored values, and a chart of numbers or JSON fields.

import { follow, get, poll, post, query, remove } from "./api.js";
import { mayOpen } from "./caller.js";
import { chart } from "./chart.js";
import { fill, h } from "./dom.js";
import { leaves, parseContainer } from "./json.js";
import { confirmAction, icon, notify } from "./parts.js";
import { fromApi, numberOf, outline, preview, rawButton } from "./payload.js";
import { publisher } from "./publisher.js";
import { storedHistory } from "./stored.js";
import { bytes, clock, count, joinNames, link, moment, visibleName } from "./words.js";

/** @typedef {import("./payload.js").ApiValue} ApiValue */

/**
 * Response to `GET topics/values`.
 * @typedef {object} History
 * @property {ApiValue[]} values
 * @property {ApiValue | null} retained
 * @property {number} messages_per_second
 * @property {number} bytes_per_second
 * @property {string[]} missing
 */

/** Number of recent values that are listed at first, and at most. */
const FIRST_VALUES = 8, MAX_VALUES = 100;
/** Maximum number of JSON fields that the chart offers. */
const MAX_FIELDS = 50;
/** Time in milliseconds within which a sampled message appears in the history. */
const HISTORY_DELAY = 2000;

/**
 * Formats a number of messages per second.
 * @param {number} value
 */
export const rate = (value) => (value < 10 ? Math.max(value, 0.1).toFixed(1) : count(value));

/** @param {AbortSignal} signal */
export function topic(signal) {
  const node = h("aside.panel.topic", { hidden: true, "aria-label": "Topic" });
  let closed = new AbortController();
  signal.addEventListener("abort", () => closed.abort());

  /**
   * Shows a topic in the panel, or hides the panel if the name is empty.
   * @param {string} name
   */
  function open(name) {
    closed.abort();
    closed = new AbortController();
    node.hidden = !name;
    node.replaceChildren(...(name ? content(name, closed.signal) : []));
  }
  return { node, open };
}

/**
 * Creates the content of the panel, and keeps it up to date until `signal` is aborted.
 * @param {string} name
 * @param {AbortSignal} signal
 */
function content(name, signal) {
  const current = h("div.current"), recent = h("section.recent"), tools = h("div.tools");
  /** @type {History | null} */
  let history = null;
  /**
   * Messages since the panel was opened, newest first. They include those that the broker's history leaves out.
   * @type {ApiValue[]}
   */
  let streamed = [];
  /**
   * Values in the chart, oldest first.
   * @type {{ at: number, number: number | null, text: string | null }[]}
   */
  let points = [];
  let listed = FIRST_VALUES, isStored = false;
  const stored = storedHistory(name, signal, draw);
  const plot = chart("Value", [{ get values() { return points.map(({ number }) => number); } }], {
    zero: false,
    // Published numbers appear as published. Only the limits of the axis are rounded.
    format: (/** @type {number} */ value) =>
      points.filter(({ number }) => number === value).pop()?.text ?? String(+value.toPrecision(12)),
    age: (/** @type {number} */ back) => (Date.now() - points[points.length - 1 - back].at) / 1000,
    // Stored values can have long pauses between them, so they are placed by their time.
    position: (/** @type {number} */ index) => {
      const first = points[0].at, length = points[points.length - 1].at - first;
      return isStored && length > 0 ? (points[index].at - first) / length : index / (points.length - 1);
    },
  });
  plot.node.hidden = true;
  const field = h("select", { hidden: true, "aria-label": "Field in the chart", onchange: draw });

  function draw() {
    if (!history) return;
    const { retained, missing, messages_per_second: messages, bytes_per_second: size } = history;
    const live = history.values.length ? history.values : streamed, inRange = stored.values(), values = inRange ?? live;
    const latest = latestOf(live[0], streamed[0]);
    isStored = inRange !== undefined;
    // The retained message replaces the latest one if that was retained, because it is complete and never outdated.
    const showsLatest = latest && !(latest.retain && retained);
    fill(current, showsLatest && message(latest, false), retained && message(retained, true),
      !latest && !retained && h("p", "No retained or recent messages."),
      messages > 0 && h("p", `About ${rate(messages)} messages/s, ${bytes(size)}/s`));
    const numbers = values.map(numbersIn), paths = [...new Set(numbers.flatMap((found) => [...found.keys()]))].slice(0, MAX_FIELDS);
    const path = paths.includes(field.value) ? field.value : paths[0];
    fill(field, paths.map((value) => h("option", { value }, value || "Payload")));
    if (field.value !== path) field.value = path;
    field.hidden = values.length < 2 || !paths.some(Boolean);
    points = values.map(({ at }, index) => {
      const text = numbers[index].get(path) ?? null;
      return { at: at ?? 0, number: numberOf({ text }), text };
    }).reverse();
    plot.node.hidden = points.filter(({ number }) => number !== null).length < 2;
    if (!plot.node.hidden) plot.draw();
    const more = () => {
      listed = MAX_VALUES;
      draw();
    };
    recent.hidden = !values.length && !missing.length;
    fill(recent, h("h3", isStored ? "Stored values" : "Recent values"), h("ol", values.slice(0, listed).map(row)),
      Math.min(values.length, MAX_VALUES) > listed && h("button", { type: "button", onclick: more },
        values.length > MAX_VALUES ? `Show the latest ${MAX_VALUES}` : `Show all ${values.length}`),
      missing.length > 0 && h("p", `No values from ${joinNames(missing)}.`));
    fill(tools, mayOpen("explain") && h("a.button", { href: link("explain", "", name, "receive") }, "Explain"),
      h("button.danger.operates", { disabled: !retained, onclick: clear }, "Delete retained"));
  }
  /** @type {(value: ApiValue, isRetained: boolean) => unknown} */
  function message(value, isRetained) {
    const payload = fromApi(value);
    const load = async () => (isRetained && payload.data.length < payload.size
      ? fromApi(await get("retained/" + encodeURIComponent(name), signal)) : payload);
    return h("section", h("p", h("span", isRetained ? [icon("retained"), "Retained"] : streamed.length ? "Latest" : "Latest sample",
      value.at !== null && ", " + clock(value.at), `, QoS ${value.qos}, ${bytes(value.bytes)}`), rawButton(name, load)),
    outline(payload));
  }
  /** @param {ApiValue} value */
  function row(value) {
    const { at, client_id: client, node } = value, payload = fromApi(value);
    return h("li", h("time", { title: new Date(at ?? 0).toLocaleString("en-GB") }, moment(at)), preview(payload),
      client ? h("a", { href: link("clients", client), title: node ? `${client} on ${node}` : client }, visibleName(client))
        : h("small", client === null && "admin API"), rawButton(name, () => payload));
  }
  const clear = () => confirmAction("Delete the retained message?", [
    `New subscribers to ${name} get no message until the next one is published.`,
    "Clients that have received the message are not affected.",
  ], "Delete", async () => {
    // Browsers remove the path segments `.` and `..`. An empty retained message has the same effect as the deletion.
    if (/^\.\.?$/.test(name)) await post("publish", { topic: name, qos: 1, retain: true });
    else await remove("retained/" + encodeURIComponent(name));
    notify("Retained message deleted.");
    await update();
  });

  const update = poll(signal, 1, () => "topics/values" + query({ topic: name, limit: MAX_VALUES }),
    (/** @type {History} */ response) => {
      history = response;
      draw();
    });
  update();
  follow(signal, "topics" + query({ filter: name }), (/** @type {(ApiValue & { retained: boolean })[]} */ batch) => {
    streamed = [...batch.map((value) => ({ ...value, retain: value.retained })), ...streamed].slice(0, MAX_VALUES);
    stored.published();
    draw();
  });
  // Long names wrap after a slash.
  const levels = visibleName(name).split("/").flatMap((level, i) => [i > 0 && [h("i", "/"), h("wbr")], level]);
  return [h("header", h("h2", levels), h("a.close", { href: "#topics", "aria-label": "Close" }, "×")),
    current, stored.node, field, plot.node, recent, tools, publisher(name)];
}

/**
 * Returns the numbers in a payload, as published, by their JSON paths. A plain number has an empty path.
 * @param {ApiValue} value
 */
function numbersIn({ payload = "" }) {
  const container = parseContainer(payload);
  /** @type {[string, string][]} */
  const all = container ? leaves(container) : [["", payload]];
  return new Map(all.filter(([, text]) => numberOf({ text }) !== null));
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
