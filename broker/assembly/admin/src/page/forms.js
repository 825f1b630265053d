// @ts-check
// Dialogs with a form that is sent to the broker, and their fields.

import { fill, h } from "./dom.js";
import { icon, notify } from "./parts.js";
import { RequestError, printableLines } from "./words.js";

/**
 * @typedef {object} Form
 * @property {string} title
 * @property {unknown[]} content
 * @property {string} verb Label of the button.
 * @property {(values: Record<string, string>) => Promise<string | (() => void) | null>} send Returns the notice after the
 *   change, a function that shows its result, or null to keep the dialog open for another step.
 * @property {boolean} [isWide]
 * @property {() => Promise<unknown>} [refresh] Updates the page after each attempt.
 */

/**
 * Shows a dialog for a change. It stays open with the entered values if the broker refuses the change.
 * @param {Form} form
 */
export function formDialog({ title, content, verb, send, isWide = false, refresh = async () => {} }) {
  const problem = h("p.error", { role: "alert" });
  const button = /** @type {HTMLButtonElement} */ (h("button.main", verb));
  /** @param {SubmitEvent} event */
  async function onsubmit(event) {
    event.preventDefault();
    const values = /** @type {Record<string, string>} */ (Object.fromEntries(new FormData(form)));
    button.disabled = true;
    try {
      fill(problem);
      const result = await send(values);
      if (result !== null) dialog.close();
      if (typeof result === "string") notify(result);
      else result?.();
    } catch (error) {
      if (!(error instanceof RequestError)) throw error;
      if (!dialog.open) notify(error.message);
      fill(problem, icon("bad"), withCode(error.message[0].toUpperCase() + error.message.slice(1)));
    }
    await refresh().finally(() => {
      button.disabled = false;
      // A disabled button loses the focus. Confirmations stay on Cancel.
      if (dialog.open && document.activeElement !== cancel) button.focus();
    });
  }
  const cancel = h("button", { type: "button", onclick: () => dialog.close() }, "Cancel");
  const form = /** @type {HTMLFormElement} */ (
    h("form.fields", { onsubmit }, h("h2", title), content, problem, h("footer", cancel, button)));
  const dialog = /** @type {HTMLDialogElement} */ (h(isWide ? "dialog.roomy" : "dialog", { "aria-label": title }, form));
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
  return { form, button };
}

/** Formats the parts of a text between backticks as code. @param {string} text */
export const withCode = (text) => text.split("`").map((part, at) => (at % 2 ? h("code", part) : part));
/** Shows an error of the broker with its line breaks. @param {string} text */
export const errorLines = (text) => h("pre.failure", new Text(printableLines(text)));
/** @param {string} label @param {Element} input */
export const field = (label, input) => /** @type {HTMLElement} */ (h("label", h("span", label), input));
/** @param {string} name @param {Record<string, unknown>} [attributes] */
export const textInput = (name, attributes) => /** @type {HTMLInputElement} */ (
  h("input", { name, required: true, autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...attributes }));
/** @param {string} name @param {string} value @param {Record<string, unknown>} [attributes] */
export const textArea = (name, value, attributes) => /** @type {HTMLTextAreaElement} */ (
  Object.assign(h("textarea.code", { name, autocapitalize: "off", spellcheck: "false", ...attributes }), { value }));
/** @param {string} name @param {Record<string, string>} options Labels by value. @param {string} [selected] */
export const select = (name, options, selected) => /** @type {HTMLSelectElement} */ (h("select", { name },
  Object.entries(options).map(([value, label]) => h("option", { value, selected: value === selected }, label))));
