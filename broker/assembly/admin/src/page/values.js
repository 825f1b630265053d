// @ts-check
// Values of a topic, recent or stored: a chart of one numeric field, and a list of the latest messages.

import { chart } from "./chart.js";
import { fill, h } from "./dom.js";
import { fromApi, preview, rawButton } from "./payload.js";
import { link, moment, shortened } from "./words.js";

/** @typedef {import("./payload.js").ApiValue} ApiValue */
/** @typedef {{ at: number, value: number | null, text?: string }} Point */
/** @typedef {{ points: Point[], field: string | null, fields: string[], latest: ApiValue[] }} Values As in `GET streams/NAME/values`. */

/** Number of messages that are listed at first, and at most. */
const FIRST_VALUES = 8;
export const MAX_VALUES = 100;

/**
 * Returns a function that shows values.
 * @param {string} topic
 * @param {boolean} isStored Stored values can have long pauses between them, so they are placed by their time.
 * @param {(field: string) => void} choose Called when the user selects a field.
 */
export function valuesSection(topic, isStored, choose) {
  /** @type {Point[]} */
  let points = [];
  const line = { values: /** @type {(number | null)[]} */ ([]) };
  const plot = chart("Value", [line], {
    zero: false, format: (value) => String(+value.toPrecision(12)), label: (index) => points[index].text,
    age: (back) => (Date.now() - points[points.length - 1 - back].at) / 1000,
    position(index) {
      const first = points[0].at, length = points[points.length - 1].at - first;
      return isStored && length > 0 ? (points[index].at - first) / length : index / (points.length - 1);
    },
  });
  plot.node.setAttribute("data-id", "chart");

  /** @param {ApiValue} value */
  function row(value) {
    const { at, client_id: client, node } = value, payload = fromApi(value);
    return h("li", h("time", { title: new Date(at ?? 0).toLocaleString("en-GB") }, moment(at)), preview(payload),
      client ? h("a", { href: link("clients", client), title: node && "On " + node }, shortened(client))
        : h("small", client === null && "admin API"), rawButton(topic, () => payload));
  }
  const older = h("ol"), more = h("details", { "data-id": "older" }, h("summary", "Earlier values"), older);
  const menu = /** @type {HTMLSelectElement} */ (h("select", { "data-id": "field", "aria-label": "Field in the chart" }));
  menu.onchange = () => choose(menu.value);

  return (/** @type {Values} */ { field, fields, latest, points: given }) => {
    points = given;
    line.values = points.map(({ value }) => value);
    const hasChart = line.values.filter((value) => value !== null).length > 1;
    if (hasChart) plot.draw();
    const offered = field ? [...new Set([...fields, field])] : [];
    fill(menu, offered.map((value) => h("option", { "data-id": value, value, selected: value === field }, shortened(value))));
    fill(older, latest.slice(FIRST_VALUES).map(row));
    return [offered.some((name) => name !== "payload") && menu, hasChart && plot.node,
      latest.length > 0 && [h("h3", isStored ? "Stored values" : "Recent values"), h("ol", latest.slice(0, FIRST_VALUES).map(row))],
      latest.length > FIRST_VALUES && more];
  };
}

/** Returns the values of recent messages, which come newest first. @type {(latest: ApiValue[], wanted: string) => Values} */
export function recentValues(latest, wanted) {
  const fields = [...new Set(latest.flatMap(({ numbers = [] }) => numbers.map(({ field }) => field)))], field = wanted || fields[0];
  const points = latest.map(({ at, numbers }) => ({ at: at ?? 0, value: null, ...numbers?.findLast((one) => one.field === field) }));
  return { points: points.reverse(), field, fields, latest };
}
