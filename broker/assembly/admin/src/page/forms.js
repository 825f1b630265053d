// @ts-check
// Fields of forms.

import { h } from "./dom.js";
import { RequestError, printableLines } from "./words.js";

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

/** Returns the content of a chosen file in Base64. @param {Blob} file @returns {Promise<string>} */
export const readBase64 = (file) => new Promise((resolve, reject) => {
  const reader = new globalThis.FileReader();
  reader.onload = () => resolve(String(reader.result).split(",")[1] ?? "");
  reader.onerror = () => reject(new RequestError("The file has changed or cannot be read. Choose it again.", 400));
  reader.readAsDataURL(file);
});
