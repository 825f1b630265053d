// DOM helpers: creates elements, and updates existing ones in place. Control characters in strings are escaped,
// because clients choose much of the text. Pass a `Text` node to keep them.

import { printable } from "./words.js";

const SVG_ELEMENTS = new Set(["svg", "use", "path", "g", "circle", "text", "rect", "title"]);
/** Minimum time in milliseconds between redraws of frequently changing content. */
const REDRAW_INTERVAL = 200;
const HANDLERS = ["onclick", "onsubmit", "oninput", "onchange"];

export const $ = (selector) => document.querySelector(selector);

/** Creates an HTML or SVG element, as in `h("a.strong", { href: "#" }, "Text", [more])`. Empty parts are left out. */
export function h(selector, ...parts) {
  const [name, ...classes] = selector.split(".");
  const made = SVG_ELEMENTS.has(name) ? document.createElementNS("http://www.w3.org/2000/svg", name)
    : document.createElement(name);
  if (classes.length) made.setAttribute("class", classes.join(" "));
  for (const part of shown(parts)) {
    if (part.constructor === Object) Object.entries(part).forEach(([key, value]) => set(made, key, value));
    else made.append(toNode(part));
  }
  return made;
}

const EMPTY = [undefined, null, false, ""];
const shown = (parts) => parts.flat(Infinity).filter((part) => !EMPTY.includes(part));
const toNode = (part) => (part instanceof Node ? part : new Text(printable(String(part))));

function set(element, key, value) {
  if (typeof value === "function") element[key] = value;
  else if (typeof value === "boolean") element.toggleAttribute(key, value);
  else if (typeof value === "string" && ["title", "aria-label"].includes(key)) element.setAttribute(key, printable(value));
  else if (value !== undefined && value !== null) element.setAttribute(key, value);
}

/**
 * Replaces the child nodes of `parent`. Changes only what differs, to preserve focus, selection and scroll position.
 * Matches old and new children by `data-id`, or by position if they have none.
 */
export function fill(parent, ...parts) {
  const wanted = shown(parts).map(toNode);
  const ids = new Set(wanted.map(idOf)), known = new Map();
  for (const child of [...parent.children]) {
    if (!idOf(child)) continue;
    if (ids.has(idOf(child))) known.set(idOf(child), child);
    else child.remove();
  }
  let at = parent.firstChild;
  for (const updated of wanted) {
    const same = idOf(updated) ? known.get(idOf(updated)) : isSimilar(at, updated) && at;
    const old = updated.parentNode === parent ? updated : same;
    if (old && old !== updated) change(old, updated);
    if (old && old === at) at = at.nextSibling;
    else parent.insertBefore(old || updated, at);
  }
  while (at) {
    const next = at.nextSibling;
    at.remove();
    at = next;
  }
}

const idOf = (node) => node.dataset?.id;
const isSimilar = (old, updated) => old && !idOf(old) && old.nodeName === updated.nodeName;

function change(old, updated) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== updated.data) old.data = updated.data;
    return;
  }
  for (const { name } of [...old.attributes]) if (!updated.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of updated.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const name of HANDLERS) if (old[name] !== updated[name]) old[name] = updated[name];
  fill(old, ...updated.childNodes);
}

/** Returns a function that schedules a call of `draw`, at most a few times per second. */
export function throttled(draw) {
  let due = false, last = -Infinity;
  const now = () => {
    due = false;
    last = performance.now();
    draw();
  };
  return () => {
    if (!due) setTimeout(() => requestAnimationFrame(now), last + REDRAW_INTERVAL - performance.now());
    due = true;
  };
}
