// @ts-check
// Section of the overview with charts of the last 5 minutes to 24 hours, in which outages of nodes are marked.

import { chart } from "./chart.js";
import { h } from "./dom.js";
import { view } from "./loading.js";
import { choice, chosen, icon } from "./parts.js";
import { moment } from "./words.js";

/**
 * @typedef {{ node: string, from_at: number, until_at: number | null }} Outage
 * @typedef {"in" | "out" | "clients" | "p50_ms" | "p99_ms"} Statistic
 * @typedef {Record<Statistic, (number | null)[]> &
 *   { from_at: number, step_seconds: number, outages: Outage[] }} History
 */

/** @type {Record<string, string>} Names of the time ranges in the API, by their label. */
const RANGES = { "5 min": "5m", "1 h": "1h", "6 h": "6h", "24 h": "24h" };
/** Maximum number of outages that are listed below the charts. The charts mark all of them. */
const MAX_LISTED = 3;
/** Upper bound of the broker's last latency bucket in milliseconds. Longer delays are reported as this value. */
const MAX_DELAY = 13_421_772.8;

/** Label of the selected range. It stays selected while the user visits other pages. */
let selected = "5 min";

/**
 * Creates the section, and keeps it up to date until `signal` is aborted.
 * @param {AbortSignal} signal
 * @param {(outages: Outage[]) => void} onOutages Called after each update.
 */
export function historyCharts(signal, onOutages) {
  /** @type {History} */
  let data;
  const line = (/** @type {string} */ name, /** @type {Statistic} */ statistic) =>
    ({ name, get values() { return data[statistic]; } });
  const position = (/** @type {number} */ at) => (at - data.from_at) / 1000 / data.step_seconds;
  const options = {
    time: (/** @type {number} */ index) => data.from_at + index * data.step_seconds * 1000,
    marks: () => data.outages.map(({ from_at: from, until_at: until }) => [position(from), position(until ?? Infinity)]),
  };
  const latency = chart("Delivery latency", [line("p99", "p99_ms"), line("p50", "p50_ms")],
    { ...options, format: delay });
  const charts = [chart("Messages per second", [line("to clients", "out"), line("from clients", "in")], options),
    chart("Clients", [line("connected", "clients")], options), latency];
  const figures = h("div.charts", charts.map((one) => one.node));
  const range = choice("Time range", "range", Object.keys(RANGES), () => {
    selected = chosen(range);
    past.update();
  }, selected);

  /** @param {History} response */
  function show(response) {
    data = response;
    for (const one of charts) one.draw();
    // The latency chart is hidden as long as no message has been delivered.
    latency.node.toggleAttribute("hidden", data.p99_ms.every((value) => value === null));
    onOutages(data.outages);
    return [describe(data.outages), figures];
  }
  const past = view(signal, { question: () => "history?range=" + RANGES[selected], seconds: 2, show });
  return h("section.history", h("header", h("h2", "History"), range), past.node);
}

/**
 * Formats a delivery time.
 * @param {number} milliseconds
 */
export function delay(milliseconds) {
  if (Math.abs(milliseconds - MAX_DELAY) < 1) return "over\u00a03.7\u00a0h";
  if (milliseconds >= 3_600_000) return +(milliseconds / 3_600_000).toFixed(1) + "\u00a0h";
  if (milliseconds >= 120_000) return +(milliseconds / 60_000).toFixed(1) + "\u00a0min";
  return milliseconds < 1000 ? +milliseconds.toFixed(milliseconds < 100 ? 2 : 0) + "\u00a0ms"
    : +(milliseconds / 1000).toFixed(1) + "\u00a0s";
}

/** Explains the marks in the charts. @param {Outage[]} outages */
function describe(outages) {
  const earlier = outages.length - MAX_LISTED;
  return h("ul.outages", earlier > 0 && h("li", h("a", { href: "#alarms" }, `${earlier} earlier`)),
    outages.slice(-MAX_LISTED).map(({ node, from_at: from, until_at: until }) => h("li", icon("bad"),
      `Outage of ${node} ` + (until ? `from ${moment(from)} to ${moment(until)}` : `since ${moment(from)}`))));
}
