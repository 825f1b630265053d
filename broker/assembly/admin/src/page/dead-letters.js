// @ts-check
// Dead letters of a queue: why they failed, their payloads, and buttons that retry or delete them.

import { poll, post, query } from "./api.js";
import { fill, h } from "./dom.js";
import { confirmAction, heading, icon, notify, topicText } from "./parts.js";
import { fromApi, preview, rawButton } from "./payload.js";
import { clientLink } from "./rates.js";
import { link, moment, shortened, some } from "./words.js";

/** @typedef {import("./feed-dialogs.js").Editor} Editor */
/**
 * @typedef {import("./payload.js").ApiValue & { id: string, topic: string, reason: string, explanation?: string, worker: string,
 *   deliveries: number, failed_at: number, user_properties: { name: string, value: string }[] }} Letter
 */
/** @typedef {{ dead_letters: Letter[], next: string | null }} Page */

const PAGE_SIZE = 25, UPDATE_SECONDS = 3;
/** Maximum number of characters of a topic, of a reason, and of all User Properties of a message. */
const TEXT_LENGTH = 200;

/**
 * Creates the view. `open` shows the dead letters of a queue, or hides the view if the name is empty.
 * @param {Editor} editor
 * @param {AbortSignal} signal
 */
export function deadLetters({ mayOperate, refresh }, signal) {
  const node = h("div.view", { hidden: true });
  const list = h("ol.letters", { tabindex: "-1", "aria-label": "Dead letters" }), pager = h("footer.pager"), tools = h("div.tools");
  let queue = "";
  /** Cursors of the pages up to the current one. */
  let cursors = [""];
  const path = () => `queues/${encodeURIComponent(queue)}/dead-letters`;
  const update = poll(signal, UPDATE_SECONDS, () => queue && path() + query({ limit: PAGE_SIZE, after: cursors.at(-1) }), show, showError);

  /** @param {string} name */
  function open(name) {
    queue = name;
    node.hidden = !name;
    for (const part of [list, pager, tools]) part.replaceChildren();
    const about = ["Messages of the queue ", h("a", { href: link("queues", name) }, name), " that no worker has processed, oldest first"];
    node.replaceChildren(...(name ? [heading("Dead letters", about, tools), h("section", list, pager)] : []));
    return turnTo([""]);
  }
  /** @param {string[]} wanted */
  function turnTo(wanted) {
    cursors = wanted;
    return update();
  }
  /** Turns to another page, and to its first entry. @param {string[]} wanted */
  const browse = (wanted) => turnTo(wanted).then(() => {
    list.focus({ preventScroll: true });
    scrollTo(0, 0);
  });
  /** @param {Page} page */
  function show({ dead_letters: letters, next }) {
    const isFirst = cursors.length === 1, disabled = !mayOperate || !letters.length;
    if (!letters.length && !isFirst) return turnTo(cursors.slice(0, -1));
    fill(list, letters.length ? letters.map(row) : h("li.nothing", "No dead letters."));
    fill(tools, h("button", { disabled, onclick: retryAll }, "Retry all …"),
      h("button.danger", { disabled, onclick: () => confirmDeletion("all dead letters", { all: true }) }, "Delete all …"));
    return fill(pager, !mayOperate && h("p", "Retrying and deleting dead letters needs the role operate."),
      (next !== null || !isFirst) && [h("button", { disabled: isFirst, onclick: () => browse(cursors.slice(0, -1)) }, "Previous"),
        h("button", { disabled: next === null, onclick: () => browse([...cursors, next ?? ""]) }, "Next")]);
  }
  /** Shows in place of the list that the queue is unknown or unavailable. @param {import("./words.js").RequestError} error */
  function showError({ status, message }) {
    if (![400, 404, 503].includes(status)) return false;
    fill(list, h("li.nothing", icon("bad"), `Cannot load the dead letters: ${message}.`));
    for (const part of [pager, tools]) part.replaceChildren();
    return true;
  }
  /** @param {Letter} letter */
  function row(letter) {
    const topic = shortened(letter.topic, TEXT_LENGTH), one = { ids: [letter.id] }, disabled = !mayOperate;
    return h("li", { "data-id": letter.id }, describe(letter), h("div.tools",
      h("button", { disabled, "data-row": "", "aria-label": `Retry ${topic}`, onclick: () => retry(one) }, "Retry"),
      h("button.danger", { disabled, "aria-label": `Delete ${topic}`, onclick: () => confirmDeletion("this dead letter", one) }, "Delete …")));
  }

  const retryAll = () => confirmAction("Retry all dead letters?", [
    `They move to the end of the queue ${queue}, behind newer messages with the same key.`,
    "Those that keep failing become dead letters again.",
  ], "Retry", () => retry({ all: true }));
  /** @param {object} selection */
  async function retry(selection) {
    const { retried } = await post(path() + "/retry", selection);
    await report(`${some(retried, "dead letter")} moved to the queue.`);
  }
  /** @param {string} what @param {object} selection */
  const confirmDeletion = (what, selection) => confirmAction(`Delete ${what}?`, ["This cannot be undone."], "Delete", async () => {
    const { deleted } = await post(path() + "/delete", selection);
    await report(`${some(deleted, "dead letter")} deleted.`);
  });
  /** @param {string} result */
  async function report(result) {
    notify(result);
    // The pressed button is about to disappear, or to be disabled.
    list.focus({ preventScroll: true });
    await Promise.all([update(), refresh()]);
  }
  return { node, open };
}

/** @param {Letter} letter */
function describe(letter) {
  const { topic, reason, worker, deliveries, failed_at: at, user_properties: properties } = letter, payload = fromApi(letter);
  return [
    h("div", h("code", topicText(shortened(topic, TEXT_LENGTH))), h("div.content", preview(payload), rawButton(topic, () => payload)),
      h("small", shortened(properties.map(({ name, value }) => `${name}: ${value}`).join(", "), TEXT_LENGTH))),
    h("div", h("p.error", shortened(letter.explanation ?? reason, TEXT_LENGTH)), h("small", `${moment(at)}, delivery ${deliveries}`,
      worker && [" to ", clientLink(worker)])),
  ];
}
