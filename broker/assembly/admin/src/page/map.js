// Diagram of the cluster: nodes with their CPU usage, and round-trip times between them.

import { h } from "./dom.js";

/** Maximum number of nodes in a diagram that shows round-trip times. Diagrams of larger clusters leave them out. */
const LABELS = 4;

/** Draws the diagram of a cluster. `nodes` is the list of nodes from `GET nodes`. */
export function map(nodes) {
  // Returns the position of a node by its index. The nodes form an ellipse with the first one on top; two nodes are
  // side by side.
  const place = (i) => {
    const angle = (i / nodes.length) * 2 * Math.PI - (nodes.length === 2 ? 0 : Math.PI / 2);
    return [320 - 210 * Math.cos(angle), 193 + 113 * Math.sin(angle)].map(Math.round);
  };
  const pairs = nodes.flatMap((one, i) =>
    nodes.slice(i + 1).map((other, j) => [one, other, place(i), place(i + 1 + j)]));
  const size = nodes.length > 6 ? 26 : 38;
  return h("svg.map", { viewBox: `40 0 560 ${nodes.length > 3 ? 385 : 350}`, role: "img", "aria-label": "Nodes and the links between them" },
    pairs.map(([one, other, [x1, y1], [x2, y2]]) => [
      h([one, other].some(({ state }) => state === "away") ? "path.failed" : "path", { d: `M${x1} ${y1}L${x2} ${y2}` }),
      nodes.length <= LABELS && h("text.trip", { x: (x1 + x2) / 2, y: (y1 + y2) / 2 + 5 }, trip(one, other))]),
    nodes.map((node, i) => h(node.state === "away" ? "g.failed" : "g", { transform: `translate(${place(i)})` },
      h("circle", { r: size }), node.state === "away" ? h("text", { y: 6 }, node.status === "down" ? "down" : "?") : [
        h("circle.load", { r: size, pathLength: 100, transform: "rotate(-90)",
          "stroke-dasharray": `${Math.min(node.cpu_percent, 100)} 100` }),
        h("text.unit", { y: -7 }, "CPU"), h("text", { y: 14 }, Math.round(node.cpu_percent) + " %")],
      h("text", { y: size + 26 }, node.name), node.role === "leader" && h("text.role", { y: -size - 14 }, "leader"))));
}

/** Returns the round-trip time between two nodes. Both nodes measure it, and the longer time is shown. */
function trip(one, other) {
  const between = ([from, to]) => from.round_trips.find(({ node }) => node === to.name)?.seconds ?? 0;
  const seconds = Math.max(...[[one, other], [other, one]].map(between));
  return seconds > 0 ? +(seconds * 1000).toFixed(1) + " ms" : "–";
}
