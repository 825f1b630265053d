// @ts-check
// Dead letters of a queue, bridge, webhook or connector: why they failed, their payloads, and actions that retry or delete them.

import { LATER_MESSAGES, action } from "./actions.js";
import { get } from "./api.js";
import { fill, h } from "./dom.js";
import { pagedView } from "./lists.js";
import { heading, topicText } from "./parts.js";
import { fromApi, preview, rawButton } from "./payload.js";
import { clientLink } from "./rates.js";
import { RequestError, link, moment, shortened, some } from "./words.js";

/**
 * @typedef {import("./payload.js").ApiValue & { id: string, topic: string, explanation: string, worker: string,
 *   deliveries: number, failed_at: number, incoming?: boolean, partition?: number,
 *   user_properties: { name: string, value: string }[] }} Letter
 * @typedef {{ page: "queues" | "bridges", about: string, retry: { operation: string }, remove: { operation: string } }} Owner
 */

const PAGE_SIZE = 25, UPDATE_SECONDS = 3;
/** Maximum number of characters of a topic, of a reason, and of all User Properties of a message. */
const TEXT_LENGTH = 200;

/**
 * Extends a page, so that `#PAGE/NAME/dead-letters` shows dead letters in its place.
 * @param {AbortSignal} signal
 * @param {{ body: unknown[], select?: (name: string) => void, toggle?: (isShown: boolean) => void }} page
 * @param {Owner} owner
 */
export function withDeadLetters(signal, page, owner) {
  let shown = "";
  /** Number of dead letters before each cursor. It keeps a page in place when a deletion has renumbered them. */
  const preceding = new Map();
  /** @param {string} path @param {AbortSignal} ended @returns {Promise<{ dead_letters: Letter[], next: string | null }>} */
  async function fetch(path, ended) {
    const skip = preceding.get(new URL(path, location.href).searchParams.get("after")) ?? 0;
    const answer = await get(skip ? `${path}&skip=${skip}` : path, ended);
    if (answer.next) preceding.set(answer.next, skip + answer.dead_letters.length);
    return answer;
  }
  const list = pagedView(signal, {
    path: () => shown && pathOf(owner, shown), limit: PAGE_SIZE, seconds: UPDATE_SECONDS, fetch, entries: (answer) => answer.dead_letters,
    show: ({ dead_letters: letters }) => (letters.length ? content(owner, shown, letters) : h("p.nothing", "No dead letters.")),
  });
  const about = h("span"), main = h("div.part", page.body), part = h("div.part", { hidden: true }, heading("Dead letters", about), list.node);
  return {
    body: [main, part],
    select(name = "", rest = "") {
      shown = rest === "dead-letters" ? name : "";
      if (main.hidden !== Boolean(shown)) {
        // The link that has led here is about to be hidden, and would take the focus with it.
        document.querySelector("main")?.focus();
        page.toggle?.(!shown);
      }
      main.hidden = Boolean(shown);
      part.hidden = !shown;
      fill(about, shown && [owner.about, h("a", { href: link(owner.page, shown) }, shortened(shown))]);
      page.select?.(shown ? "" : name);
      list.update();
    },
  };
}

/** @param {Owner} owner @param {string} name */
const pathOf = ({ page }, name) => `${page}/${encodeURIComponent(name)}/dead-letters`;

/** @param {Owner} owner @param {string} name @param {Letter[]} letters */
function content(owner, name, letters) {
  const parameters = { name }, all = { target: `dead letters of ${name}` };
  /** @type {import("./actions.js").Action} */
  const retry = { ...owner.retry, parameters, label: "Retry", done: ({ retried }) => `${some(retried, "dead letter")} moved to the queue.` };
  /** @type {import("./actions.js").Action} */
  const remove = { ...owner.remove, parameters, label: "Delete", look: "danger", done: ({ deleted }) => `${some(deleted, "dead letter")} deleted.` };
  /** Selects the present dead letters by ID, if one request can name them all. @param {(amount: string) => unknown[]} effects */
  const askForAll = (effects) => async () => {
    const { dead_letters: found, next, total } = await get(pathOf(owner, name) + "?limit=1000");
    const ids = found.map((/** @type {Letter} */ letter) => letter.id);
    if (!next && !ids.length) throw new RequestError("No dead letters are left.", 404);
    // A message that was skipped twice has two dead letters with one ID, which selects only the first.
    const takesAll = next || new Set(ids).size < ids.length;
    return { effects: [...effects(some(next ? total : ids.length, "dead letter")), takesAll && LATER_MESSAGES],
      send: (/** @type {any} */ { call }) => call({ body: takesAll ? { all: true } : { ids } }) };
  };
  /** @param {Letter} letter */
  function row(letter) {
    const one = { target: letter.topic, body: { ids: [letter.id] } };
    return h("li", { "data-id": letter.id, "data-row": "", tabindex: "-1" }, describe(owner, letter), h("div.tools",
      action({ ...retry, ...one, isPossible: !letter.incoming }),
      action({ ...remove, ...one, ask: () => ({ effects: [`This deletes 1 dead letter of ${name}, and cannot be undone.`] }) })));
  }
  return [
    h("div.tools",
      action({ ...retry, ...all, label: "Retry all", ask: askForAll((amount) => [
        `This moves ${amount} to the end of the queue, behind newer messages. Those that keep failing return.`,
        letters.some(({ incoming }) => incoming) && "Messages from the remote system cannot be retried, and stay.",
      ]) }),
      action({ ...remove, ...all, label: "Delete all", ask: askForAll((amount) => [`This deletes ${amount}, and cannot be undone.`]) })),
    h("h2", letters[0].partition === undefined ? "Oldest first" : "By partition, oldest first in each"),
    h("ol.letters", letters.map(row)),
  ];
}

/** @param {Owner} owner @param {Letter} letter */
function describe({ page }, letter) {
  const { topic, explanation, worker, deliveries, partition, user_properties: properties } = letter, payload = fromApi(letter);
  return [
    h("div", h("code", topicText(shortened(topic, TEXT_LENGTH))), h("div.content", preview(payload), rawButton(topic, () => payload)),
      h("small", shortened(properties.map(({ name, value }) => `${name}: ${value}`).join(", "), TEXT_LENGTH))),
    h("div", h("p.error", shortened(explanation, TEXT_LENGTH)),
      h("small", moment(letter.failed_at), partition !== undefined && `, partition ${partition}`,
        letter.incoming && ", from the remote system", page === "queues" && [`, delivery ${deliveries}`, worker && [" to ", clientLink(worker)]])),
  ];
}
