// @ts-check
// Queues page: declared queues with their workers and problems. `#queues/NAME/dead-letters` shows dead letters instead.

import { post } from "./api.js";
import { deadLetters } from "./dead-letters.js";
import { h } from "./dom.js";
import { feedPage } from "./feeds.js";
import { confirmAction, icon, notify } from "./parts.js";
import { count, link, some } from "./words.js";

/** @typedef {import("./feed-dialogs.js").Editor} Editor */
/**
 * @typedef {import("./feed-dialogs.js").Feed & {
 *   full: boolean, blocked: boolean, inflight: number, retrying: number, dead_letters: number, acknowledged: number,
 *   retried: number, expired: number,
 *   workers: { client_id: string, filter: string | null, inflight: number, overdue: number }[] }} Queue
 */

/** @type {import("./feeds.js").Kind<Queue>} */
const QUEUES = {
  name: "queue", title: "Queues", about: "Messages that wait until a worker has processed them",
  example: "dunlin queues add jobs --topic 'jobs/#'", contents: "messages and dead letters",
  settings: [
    { key: "max_age", label: "Maximum age", initial: "unlimited" },
    { key: "max_bytes", label: "Maximum size", initial: "unlimited" },
    { key: "when_full", label: "When full", options: { refuse: "Refuse new", drop_new: "Drop new", drop_oldest: "Drop oldest" } },
    { key: "key", label: "Key",
      hint: "Messages with the same key are processed in order. Use `topic`, `level:N`, `client_id` or `property:NAME`." },
    { key: "ack_timeout", label: "Ack timeout", initial: "30s" },
    { key: "max_deliveries", label: "Maximum deliveries", initial: 5 },
    { key: "retry_delay", label: "First retry delay", initial: "1s" },
    { key: "max_retry_delay", label: "Maximum retry delay", initial: "1m" },
    { key: "max_inflight", label: "In flight per worker", initial: 64 },
    { key: "partitions", label: "Partitions", initial: 1 },
  ],
  consumersTitle: "Workers",
  consumers: ({ workers }) => workers.map((worker) => ({ ...worker, note: [
    worker.overdue > 0 && [icon("warn"), `${count(worker.overdue)} overdue, `], `${count(worker.inflight)} in flight`] })),
  problems,
  figures: (queue) => [
    ["In flight", count(queue.inflight)], ["Waiting for a retry", count(queue.retrying)],
    ["Acknowledged", count(queue.acknowledged)], ["Retried", count(queue.retried)],
    ["Expired", queue.expired ? count(queue.expired) : null], ["Dropped", queue.dropped ? count(queue.dropped) : null],
  ],
  tools: ({ name, messages }, editor) => [
    h("a.button", { href: link("queues", name, "dead-letters") }, "Dead letters"),
    h("button.danger", { disabled: !editor.mayOperate || !messages, onclick: () => purge(editor, name) }, "Purge …"),
  ],
};

/** @param {AbortSignal} signal */
export async function queues(signal) {
  const page = await feedPage(QUEUES, signal), letters = deadLetters(page.editor, signal), list = h("div.view", page.body);
  return {
    body: [list, letters.node],
    select(name = "", part = "") {
      const showsLetters = part === "dead-letters", isOtherView = list.hidden !== showsLetters;
      list.hidden = showsLetters;
      // The link that has led here is hidden now, and would take the focus with it.
      if (isOtherView) document.querySelector("main")?.focus();
      page.select(showsLetters ? "" : name);
      return letters.open(showsLetters ? name : "");
    },
  };
}

/**
 * @param {Queue} queue
 * @returns {(import("./feeds.js").Problem | false)[]}
 */
function problems({ full, blocked, messages, workers, dead_letters: dead, definition }) {
  const late = workers.filter(({ overdue }) => overdue > 0).length;
  const loss = definition?.when_full === "refuse" ? "New messages are refused" : "Messages are dropped";
  return [
    full && { shape: "bad", title: "Full", text: `${loss}. Add workers, delete dead letters, or raise the maximum size.` },
    blocked && { shape: "warn", title: "Blocked",
      text: "Idle workers get nothing, because too many older messages wait for their key, a retry or another worker." },
    messages > 0 && !workers.length && { shape: "warn", title: "No workers", text: "The messages wait until a worker subscribes." },
    late > 0 && { shape: "warn", title: some(late, "late worker"), text: "Messages were not acknowledged within the ack timeout." },
    dead > 0 && { shape: "warn", title: some(dead, "dead letter"), text: "Repair the cause of the failures, then retry or delete them." },
  ];
}

/** @param {Editor} editor @param {string} name */
const purge = (editor, name) => confirmAction(`Purge the queue ${name}?`, [
  "All waiting messages are deleted. Dead letters and messages that workers have are kept.", "This cannot be undone.",
], "Purge", async () => {
  const { purged } = await post(`queues/${name}/purge`);
  notify(`${some(purged, "message")} deleted.`);
  await editor.refresh();
});
