// @ts-check
// The one way to show an answer of the API: a view, which says whether its content is loading, complete, partial, old or refused.

import { get } from "./api.js";
import { fill, h } from "./dom.js";
import { icon, warning, withCode } from "./parts.js";
import { RequestError, clock, joinNames, sentence } from "./words.js";

/** @typedef {{ missing?: string[], warnings?: string[] }} Answer */
/**
 * @template T
 * @typedef {object} Source
 * @property {() => string | false | undefined} question Path of the request. Without one, the view is empty.
 * @property {(answer: T) => unknown} show Returns the content. Statements that nothing exists need the class `nothing`,
 *   which partial views hide.
 * @property {number} [seconds] Time between updates. Without it, only `update` and actions ask again.
 * @property {(question: string, signal: AbortSignal) => Promise<T>} [fetch] Gets the answer, if that is not one GET request.
 * @property {(error: RequestError) => unknown} [notFound] Returns the content for the status 404.
 */

/** Functions that update the views of the open page. @type {Set<() => Promise<void>>} */
const updates = new Set();

/** Updates all views of the open page. */
export const reloadViews = () => Promise.all([...updates].map((update) => update()));

/** Returns the notes on an answer that is incomplete, or has warnings. @param {Answer} answer */
export const notesOn = ({ missing = [], warnings = [] }) =>
  [missing.length > 0 && warning(`No response from ${joinNames(missing)}, so this is incomplete.`), warnings.map(warning)];

/**
 * Creates a view, and starts to load it. Call `update` after the question has changed, and `draw` after anything else
 * that `show` reads. An answer is dropped as soon as its question changes.
 * @template {object} T
 * @param {AbortSignal} signal Ends the view.
 * @param {Source<T>} source
 */
export function view(signal, { question, show, seconds, fetch = get, notFound }) {
  const notes = h("div.notes", { role: "status" }), content = h("div.answer"), node = h("div.view", notes, content);
  // With an ID, `fill` moves the view instead of copying it into another element.
  node.setAttribute("data-id", "view " + Math.random());
  /** @type {{ question: string, answer?: T & Answer, at?: number, error?: RequestError }} */
  let known = { question: "" };
  let request = new AbortController(), timer = 0;

  function draw() {
    const { answer, at, error } = known, absence = error?.status === 404 && notFound?.(error);
    const state = absence || !known.question ? "complete" : !answer ? (error ? "refused" : "loading")
      : error ? "old" : answer.missing?.length ? "partial" : "complete";
    node.setAttribute("data-state", state);
    node.setAttribute("aria-busy", String(state === "loading"));
    fill(notes, answer && notesOn(answer), state === "loading" && h("div.skeleton", { "aria-label": "Loading" }, h("i"), h("i"), h("i")),
      error && !absence && h("p.error", icon("bad"), withCode(sentence(error.message)), answer && ` This is the state of ${clock(at)}.`));
    fill(content, answer ? show(answer) : absence);
  }

  async function update() {
    clearTimeout(timer);
    request.abort();
    request = new AbortController();
    const asked = question() || "", ended = AbortSignal.any([signal, request.signal]);
    if (asked !== known.question) known = { question: asked };
    if (!known.answer) draw();
    if (!asked) return;
    const outcome = await fetch(asked, ended).then((answer) => ({ answer, at: Date.now(), error: undefined }), (error) => ({ error }));
    if (ended.aborted) return;
    const { error } = outcome;
    if (error && (!(error instanceof RequestError) || error.status === 401)) throw error;
    // A refusal answers the question, but after a failure, the last answer is still the best one.
    const isFailure = error && (error.status === 0 || error.status >= 500 || error.status === 429);
    known = { ...(isFailure && known), question: asked, ...outcome };
    draw();
    // Each further attempt would be refused too, and appear in the audit trail.
    if (seconds && error?.status !== 403) schedule(seconds);
  }

  /** @param {number} pause */
  function schedule(pause) {
    timer = setTimeout(() => (document.hidden ? schedule(pause) : update()), pause * 1000);
  }

  updates.add(update);
  signal.addEventListener("abort", () => {
    clearTimeout(timer);
    updates.delete(update);
  });
  // The page first finishes the state that `question` and `show` read.
  Promise.resolve().then(update);
  return { node, update, draw, answer: () => known.answer };
}
