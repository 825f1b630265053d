// @ts-check
// The one way to show an answer of the API: a view, which says whether its content is loading, complete, partial, old or refused.

import { get } from "./api.js";
import { fill, h } from "./dom.js";
import { failure, skeleton, warning } from "./parts.js";
import { RequestError, clock, joinNames } from "./words.js";

/** @typedef {{ missing?: string[], warnings?: string[] }} Answer */
/**
 * @template T
 * @typedef {object} Source
 * @property {() => string | false | undefined} question Path of the request. Without one, the view is empty.
 * @property {(answer: T) => unknown} show Returns the content. Statements that nothing exists need the class `nothing`,
 *   which partial views hide.
 * @property {number} [seconds] Time between updates. Without it, only `update` and actions ask again.
 * @property {boolean} [isCostly] Whether slow answers lengthen the time between updates, up to 10 seconds, to limit the load.
 * @property {(question: string, signal: AbortSignal) => Promise<T>} [fetch] Gets the answer, if that is not one GET request.
 */

/** Pause after a failure, for views without regular updates. */
const RETRY_SECONDS = 5;
/** Functions that update the views of the open page. @type {Set<() => Promise<void>>} */
const updates = new Set();

/** Updates all views of the open page. */
export const reloadViews = () => Promise.all([...updates].map((update) => update()));

/** Returns the notes on an answer that is incomplete, or has warnings. @param {Answer} answer */
export const notesOn = ({ missing, warnings }, what = "this") =>
  [...(missing?.length ? [`No response from ${joinNames(missing)}, so ${what} is incomplete.`] : []), ...warnings ?? []].map(warning);

/** Returns whether the broker has failed to answer, rather than refused. @param {RequestError} error */
const isTemporary = ({ status }) => status === 0 || status === 429 || status >= 500;

/**
 * Creates a view, and starts to load it. Call `update` after the question has changed, and `draw` after anything else
 * that `show` reads. An answer is dropped as soon as its question changes.
 * @template {object} T
 * @param {AbortSignal} signal Ends the view.
 * @param {Source<T>} source
 */
export function view(signal, { question, show, seconds, isCostly, fetch = get }) {
  const notes = h("div.notes", { role: "status" }), content = h("div.answer"), node = h("div.view", notes, content);
  // With an ID, `fill` moves the view instead of copying it into another element.
  node.dataset.id = "view " + Math.random();
  /** @type {{ question: string, answer?: T & Answer, at?: number, error?: RequestError }} */
  let known = { question: "" };
  let request = new AbortController(), timer = 0;
  /** Element of the content that had the focus when the content was replaced. @type {HTMLElement | null} */
  let focused = null;

  function draw() {
    const { answer, at, error } = known;
    const state = answer?.missing?.length ? "partial" : !known.question ? "complete"
      : answer ? (error ? "old" : "complete") : error ? "refused" : "loading";
    Object.assign(node.dataset, { state, question: known.question });
    node.setAttribute("aria-busy", String(state === "loading"));
    fill(notes, notesOn(answer ?? {}), state === "loading" && skeleton(),
      error && h("p.error", failure(error), answer && ` This is the state of ${clock(at)}.`));
    if (content.contains(document.activeElement)) focused = /** @type {HTMLElement} */ (document.activeElement);
    fill(content, answer && show(answer));
    if (state === "loading") return;
    if (focused && document.activeElement === document.body) successor(focused, content)?.focus({ preventScroll: true });
    focused = null;
  }

  async function update() {
    clearTimeout(timer);
    request.abort();
    if (signal.aborted) return;
    request = new AbortController();
    const asked = question() || "", ended = AbortSignal.any([signal, request.signal]);
    if (asked !== known.question) known = { question: asked };
    if (!known.answer) draw();
    if (!asked) return;
    try {
      const start = performance.now(), answer = await fetch(asked, ended);
      if (ended.aborted) return;
      known = { question: asked, answer, at: Date.now() };
      draw();
      if (seconds) schedule(isCostly ? Math.min(seconds + (performance.now() - start) / 100, 10) : seconds);
    } catch (error) {
      if (!ended.aborted) fail(/** @type {RequestError} */ (error));
    }
  }

  /** @param {RequestError} error It can also be a fault of the page, which has no status. */
  function fail(error) {
    if (error.status === 401) throw error;
    if (!(error instanceof RequestError)) console.error(error);
    // A refusal answers the question, but after a failure, the last answer is still the best one.
    known = isTemporary(error) ? { ...known, error } : { question: known.question, error };
    draw();
    // After a 403, each further attempt would be refused too, and appear in the audit trail.
    if (isTemporary(error) || (seconds && error.status !== 403)) schedule(seconds || RETRY_SECONDS);
  }

  /** @param {number} pause */
  function schedule(pause) {
    timer = setTimeout(() => (document.hidden ? schedule(pause) : update()), pause * 1000);
  }

  if (!signal.aborted) updates.add(update);
  signal.addEventListener("abort", () => updates.delete(update));
  // The page first finishes the state that `question` and `show` read.
  Promise.resolve().then(update);
  return { node, update, draw, answer: () => known.answer };
}

/** Finds a control again after a redraw. A similar action could have another target. @param {HTMLElement} old @param {Element} content */
function successor(old, content) {
  if (old.isConnected) return old;
  const controls = /** @type {NodeListOf<HTMLElement>} */ (content.querySelectorAll("button:not([data-operation])"));
  return [...controls].find(({ textContent, ariaLabel }) => textContent === old.textContent && ariaLabel === old.ariaLabel);
}
