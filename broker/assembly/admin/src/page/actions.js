// @ts-check
// The one way to change something: offers an action, asks for its confirmation, sends it once, and reports the result.

import { callOperation } from "./api.js";
import { may } from "./caller.js";
import { $, fill, h } from "./dom.js";
import { rowPosition } from "./lists.js";
import { notesOn, reloadViews } from "./loading.js";
import { failure, notify, openDialog, showDialog, withCode } from "./parts.js";
import { RequestError, addressPath, shortened, some } from "./words.js";

/** @typedef {{ parameters?: Record<string, unknown>, body?: object }} Request Placeholders and query, and the JSON body. */
/**
 * @typedef {object} Offer
 * @property {string} operation ID of the API's operation. It decides whether the caller gets the button.
 * @property {string} label
 * @property {string} [target] Name of the object that the action changes.
 * @property {boolean} [isPossible] False if the API says that the caller cannot change this object.
 * @property {"main" | "danger"} [look]
 * @property {() => Question | Promise<Question>} [ask] Without it, a click sends the request.
 * @property {(result: any) => string | unknown[]} done Returns a notice, or content that must stay on the screen.
 */
/** @typedef {Offer & Request} Action */
/**
 * @typedef {object} Question
 * @property {unknown[]} [effects] What happens, with the number of things that are lost. Empty entries are left out.
 * @property {unknown[]} [fields]
 * @property {boolean} [isWide]
 * @property {string} [verb] Label of the confirming button, if it differs from that of the action.
 * @property {(step: Step) => Promise<any>} [send] Returns the API's result, or null to keep the dialog open for another step.
 * @property {boolean} [startsAtOnce] Whether `send` runs when the dialog opens, for a first step that changes nothing.
 */
/**
 * @typedef {object} Step
 * @property {Record<string, string>} values Entered values, by the names of the fields.
 * @property {(request?: Request) => Promise<any>} call Calls the operation, with additions to the action's request.
 * @property {(verb: string) => void} setVerb
 */

export const LATER_MESSAGES = "Messages that arrive until you confirm are included too.";

/** Keys of the actions that are being prepared or sent. @type {Set<string>} */
const running = new Set();

/**
 * Creates the button for an action, or nothing if the caller may not use it. The action keeps its target, whatever the
 * page shows later.
 * @param {Action} offered
 */
export function action(offered) {
  const { operation, label, target, isPossible = true, look, ask } = offered;
  if (!may(operation) || !isPossible) return null;
  return h(look ? "button." + look : "button", {
    type: "button", onclick: () => run(offered), "data-id": keyOf(offered), "data-operation": operation,
    "aria-label": target && `${label} ${shortened(target)}`,
  }, label, ask && " …");
}

/** Creates the button that empties a queue. @param {Omit<Action, "done">} offered @param {() => Promise<number | undefined>} waiting */
export const purgeAction = (offered, waiting, kept = "") => action({
  ...offered, look: "danger", done: ({ purged }) => `${some(purged, "message")} deleted.`,
  async ask() {
    const number = await waiting(), lost = number === undefined ? "all waiting messages" : some(number, "waiting message");
    return { effects: [`This deletes ${lost}, and cannot be undone.`, LATER_MESSAGES, kept] };
  },
});

/** Runs an action unless it is already running. For forms in a page, whose button has `data-operation`. @param {Action} offered */
export async function run(offered) {
  const key = keyOf(offered) + JSON.stringify(offered.body), address = addressPath();
  if (running.has(key)) return;
  running.add(key);
  document.body.classList.add("working");
  try {
    if (!offered.ask) return await report(offered, await send(offered));
    const question = await offered.ask();
    if (addressPath() === address) confirm(offered, question);
  } catch (error) {
    // The reason is often that the page is out of date.
    reloadViews();
    throw error;
  } finally {
    running.delete(key);
    document.body.classList.toggle("working", running.size > 0);
  }
}

/** @param {Action} offered */
const keyOf = ({ operation, label, target, parameters }) => JSON.stringify([operation, label, target, parameters]);

/** @param {Action} offered @param {Request} more */
const send = async ({ operation, parameters, body }, more = {}) =>
  await callOperation(operation, { ...parameters, ...more.parameters }, { ...body, ...more.body }) ?? {};

/** Shows the dialog of an action. It keeps the entered values if the broker refuses them. @param {Action} offered @param {Question} question */
function confirm(offered, { effects = [], fields, isWide, verb = offered.label, startsAtOnce, send: step = ({ call }) => call() }) {
  const problem = h("p.error", { role: "alert" }), button = h("button.main", verb);
  let isSending = false;
  /** @param {SubmitEvent} event */
  async function onsubmit(event) {
    event.preventDefault();
    if (isSending) return;
    isSending = true;
    form.setAttribute("aria-busy", "true");
    fill(problem);
    try {
      const values = /** @type {Record<string, string>} */ (Object.fromEntries(new FormData(form)));
      const result = await step({ values, call: (more) => send(offered, more), setVerb: (text) => fill(button, text) });
      if (result === null) return;
      dialog.close();
      await report(offered, result);
    } catch (error) {
      if (!(error instanceof RequestError) || !dialog.open) throw error;
      fill(problem, failure(error));
      // The user can try again without waiting for this.
      reloadViews();
    } finally {
      isSending = false;
      form.removeAttribute("aria-busy");
    }
  }
  const title = [offered.label, offered.target && shortened(offered.target)].filter(Boolean).join(" ") + (fields ? "" : "?");
  const listed = effects.filter(Boolean).map((effect) => h("li", typeof effect === "string" ? withCode(effect) : effect));
  const form = /** @type {HTMLFormElement} */ (h("form.fields", { onsubmit }, h("h2", title), fields, listed.length > 0 && h("ul", listed),
    problem, h("footer", h("button", { type: "button", onclick: () => dialog.close() }, "Cancel"), button)));
  const dialog = openDialog(title, form, isWide);
  addEventListener("hashchange", () => dialog.close(), { once: true });
  if (startsAtOnce) form.requestSubmit();
}

/** Reports a result. Its warnings and missing nodes stay on the screen until they are read. @param {Action} offered @param {any} result */
async function report({ label, done }, result) {
  const outcome = done(result), notes = notesOn(result, "the result"), place = rowPosition().at;
  // The button may have disappeared with its row.
  function keepPlace() {
    if (document.activeElement !== document.body) return;
    (rowPosition().rows.slice(0, place + 1).at(-1) ?? $("main")).focus({ preventScroll: true });
  }
  if (typeof outcome === "string" && !notes.length) notify(outcome);
  else showDialog(label, typeof outcome === "string" ? h("p", outcome) : outcome, notes).onclose = keepPlace;
  await reloadViews();
  keepPlace();
}

// The second click of a double click, and a held Enter, would hit whatever has moved into the button's place.
addEventListener("click", (event) => {
  if (event.detail < 2 || !(/** @type {Element} */ (event.target)).closest("button, dialog")) return;
  event.preventDefault();
  event.stopPropagation();
}, { capture: true });
addEventListener("keydown", (event) => {
  if (event.repeat && event.key === "Enter" && !(/** @type {Element} */ (event.target)).matches("textarea")) event.preventDefault();
}, { capture: true });
