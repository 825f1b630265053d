// Line charts for the dashboard.

import { axisAround, axisFromZero } from "./axis.js";
import { h } from "./dom.js";
import { clock, count, moment, span } from "./words.js";

const WIDTH = 300, HEIGHT = 100;

/**
 * Creates a line chart. The legend shows the latest values, or those selected with the pointer or the arrow keys.
 * `age(n)` returns the age in seconds of the value that is `n` positions before the latest. Null values leave a gap in
 * the line.
 *
 * With `time(index)` instead of `age`, the chart gets a time axis. `marks()` returns ranges of indexes to highlight. If
 * `zero` is set, the value axis begins at 0, and outliers are cut off at the top and shown as dots. `position(index)`
 * returns the place of a value from 0 at the left to 1 at the right; by default, values have equal distances.
 * `label(index)` returns the text of a value for the legend, in place of `format`.
 * @param {string} title
 * @param {{ name?: string, values: (number | null)[] }[]} lines
 * @param {{ format?: (value: number) => string, zero?: boolean, age?: (back: number) => number,
 *   time?: (index: number) => number, marks?: () => number[][], position?: (index: number) => number,
 *   label?: (index: number) => string | undefined }} [options]
 */
export function chart(title, lines, { format = count, zero = true, age = (back) => back, time, marks, position, label } = {}) {
  const values = lines.map(() => h("b")), paths = lines.map((_, i) => h("path.line-" + i));
  const area = h("path.area"), cursor = h("path.cursor"), marked = h("path.marked"), starts = h("path.starts");
  const outliers = h("path.outliers"), ticks = time ? [0, 0.5, 1].map((part) => [part, h("span")]) : [];
  const when = h("time"), high = h("span.high"), low = h("span.low");
  const last = () => lines[0].values.length - 1;
  const text = (value) => (value === null || value === undefined ? "–" : format(value));
  const place = (at) => Math.min(Math.max(position?.(at) ?? at / Math.max(last(), 1), 0), 1);
  let chosen = null;

  function draw() {
    const numbers = lines.map((line) => line.values.filter((value) => value !== null));
    const [from, to] = (zero ? axisFromZero : axisAround)(numbers), peak = Math.max(...numbers.flat());
    const x = (at) => (place(at) * WIDTH).toFixed(1);
    const y = (value) => (HEIGHT - ((Math.min(value, to) - from) / (to - from)) * HEIGHT).toFixed(1);
    const at = Math.min(chosen ?? last(), last());
    lines.forEach((line, i) => {
      paths[i].setAttribute("d", runs(line.values).map((run) => shape(run, x, y)).join(""));
      values[i].textContent = label?.(at) ?? text(line.values[at]);
    });
    area.setAttribute("d", !zero ? "" : runs(lines[0].values)
      .map((run) => shape(run, x, y) + `V${HEIGHT}H${x(run[0][0])}Z`).join(""));
    cursor.setAttribute("d", chosen === null ? "" : `M${x(at)} 0V${HEIGHT}`);
    const ranges = (marks?.() ?? []).map((range) => range.map((index) => x(Math.min(Math.max(index, 0), last()))));
    marked.setAttribute("d", ranges.map(([start, end]) => `M${start} 0V${HEIGHT}H${end}V0Z`).join(""));
    starts.setAttribute("d", ranges.map(([start]) => `M${start} 0V${HEIGHT}`).join(""));
    outliers.setAttribute("d", lines.flatMap((line) =>
      line.values.map((value, index) => (value > to ? `M${x(index)} 0h0` : ""))).join(""));
    for (const [part, tick] of ticks) tick.textContent = part < 1 ? clock(time(part * last())).slice(0, 5) : "now";
    if (chosen !== null) when.textContent = moment(time?.(at) ?? Date.now() - age(last() - at) * 1000);
    else if (peak > to) when.textContent = "peak " + format(peak);
    else when.textContent = !time && last() > 0 ? "last " + span(age(last())) : "";
    high.textContent = format(to);
    low.textContent = format(from);
  }
  function choose(at) {
    chosen = at === null ? null : Math.min(Math.max(Math.round(at), 0), last());
    draw();
  }
  const plot = h("div.plot", { tabindex: "0", role: "img", "aria-label": title + ". Arrow keys read values." },
    h("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none" },
      h("path.grid", { d: "M0 0H300M0 50H300M0 100H300" }), area, marked, paths, starts, outliers, cursor),
    high, low, time && h("div.ticks", ticks.map(([, tick]) => tick)));
  plot.onpointermove = ({ clientX }) => {
    const { left, width } = plot.firstChild.getBoundingClientRect();
    const distances = lines[0].values.map((_, at) => Math.abs(place(at) - (clientX - left) / width));
    choose(distances.indexOf(Math.min(...distances)));
  };
  plot.onkeydown = ({ key }) => {
    const by = { ArrowLeft: -1, ArrowRight: 1 }[key];
    if (by) choose((chosen ?? last()) + by);
  };
  plot.onpointerleave = plot.onblur = () => choose(null);
  const key = ({ name }, i) => h("span.key.key-" + i, values[i], name && h("small", name));
  const node = h("figure.chart", h("figcaption", h("h2", title), when), h("div.legend", lines.map(key)), plot);
  return { draw, node };
}

/** Splits a line at its gaps, which are null values. Returns each part as a list of `[index, value]`. */
function runs(values) {
  const found = [[]];
  values.forEach((value, at) => (value === null ? found.push([]) : found.at(-1).push([at, value])));
  return found.filter((run) => run.length);
}
/**
 * Returns the SVG path of a part of a line. A single value becomes a line of length zero, whose round caps are visible
 * as a dot.
 */
const shape = (run, x, y) => "M" + [run[0], ...run].map(([at, value]) => x(at) + " " + y(value)).join("L");
