// Shared page elements: headings, filters, lists of facts, dialogs and notices.

import { $, h } from "./dom.js";
import { printable, sentence, visibleName } from "./words.js";

export const icon = (name) => h("svg.icon." + name, { "aria-hidden": "true" }, h("use", { href: "#i-" + name }));
export const bar = (part) =>
  h("svg.bar", { "aria-hidden": "true" }, h("rect", { width: Math.min(part * 100, 100) + "%", height: "100%" }));
/** Returns a topic as text that wraps after its slashes. */
export const topicText = (topic) => visibleName(topic).split(/(?<=\/)/).map((level, i) => [i > 0 && h("wbr"), level]);
/** Creates a list of names and values. Entries without a value are left out. */
export const facts = (pairs) => h("dl.facts", pairs.filter(([, value]) => value !== undefined && value !== null)
  .map(([name, value]) => h("div", h("dt", name), h("dd", value))));
export const heading = (title, text, ...tools) =>
  h("header.heading", h("div", h("h1", title), h("p", text)), tools.length > 0 && h("div.tools", tools));
/** Creates the title of a panel, with the link that closes it. */
export const panelHeader = (title, page) => h("header", h("h2", title), h("a.close", { href: "#" + page, "aria-label": "Close" }, "×"));
/** Creates radio buttons for choosing one of a few options. */
export const choice = (label, name, options, onchange, selected = options[0]) =>
  h("fieldset.choice", { onchange, "aria-label": label }, options.map((value) =>
    h("label", h("input", { type: "radio", name, value, checked: value === selected }), h("span", value))));
export const chosen = (choice) => choice.querySelector(":checked").value;
/** Creates a message that replaces the content of a page. */
export const blank = (title, text, ...more) =>
  h("section.blank", icon("bird"), h("h1", title), text && h("p", text), more);
/** Shows commands for a terminal, with a button that copies them. */
export const commands = (...lines) =>
  h("div.commands", h("pre", new Text(lines.join("\n"))), h("button", { type: "button", onclick: copy }, "Copy"));

async function copy({ currentTarget: button }) {
  const text = button.previousSibling;
  document.getSelection().selectAllChildren(text);
  // Browsers offer `navigator.clipboard` only on localhost and with HTTPS.
  const isCopied = await navigator.clipboard?.writeText(text.textContent).then(() => true, () => false)
    || document.execCommand("copy");
  button.textContent = isCopied ? "Copied" : "Press Ctrl+C";
  setTimeout(() => { button.textContent = "Copy"; }, 3000);
}

/** Saves a `Blob` as a download of the browser. */
export function saveFile(content, name) {
  const href = URL.createObjectURL(content);
  h("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

export function notify(text) {
  $("#notice").textContent = printable(text);
  clearTimeout(notify.timer);
  notify.timer = setTimeout(() => { $("#notice").textContent = ""; }, 4000 + text.length * 40);
}

/** Formats the parts of a text between backticks as code. */
export const withCode = (text) => text.split(/`([^`]+)`/).map((part, at) => (at % 2 ? h("code", part) : part));
export const warning = (text) => h("p.warning", icon("warn"), withCode(text));
/** Returns the icon and the text for an error. */
export const failure = (error) => [icon("bad"), withCode(sentence(error.message))];
export const skeleton = () => h("div.skeleton", { role: "progressbar", "aria-label": "Loading" });

/** Shows information in a dialog until the user closes it. */
export const showDialog = (title, ...content) => openDialog(title,
  h("form", { method: "dialog" }, h("h2", title), content, h("footer", h("button.main", { autofocus: true }, "Done"))));

/** Shows a form in a modal dialog. */
export function openDialog(title, form, isWide = false) {
  const made = /** @type {HTMLDialogElement} */ (h(isWide ? "dialog.roomy" : "dialog", { "aria-label": title }, form));
  made.addEventListener("close", () => made.remove());
  document.body.append(made);
  made.showModal();
  return made;
}
