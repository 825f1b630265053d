// @ts-check
// Queues page: declared queues with their workers and problems. `#queues/NAME/dead-letters` shows dead letters instead.

import { purgeAction } from "./actions.js";
import { get } from "./api.js";
import { withDeadLetters } from "./dead-letters.js";
import { h } from "./dom.js";
import { feedPage } from "./feeds.js";
import { icon } from "./parts.js";
import { count, link, some } from "./words.js";

/**
 * @typedef {import("./feed-dialogs.js").Feed & {
 *   full: boolean, blocked: boolean, inflight: number, retrying: number, dead_letters: number, acknowledged: number,
 *   retried: number, expired: number,
 *   workers: { client_id: string, filter: string | null, inflight: number, overdue: number }[] }} Queue
 */

/** @type {import("./feeds.js").Kind<Queue>} */
const QUEUES = {
  name: "queue", title: "Queues", about: "Messages that wait until a worker has processed them",
  example: "dunlin queues add jobs --topic 'jobs/#'",
  declare: { operation: "declare_queue" }, update: { operation: "update_queue" }, remove: { operation: "delete_queue" },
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
  tools: ({ name, messages }) =>
    h("div.tools", h("a.button", { href: link("queues", name, "dead-letters") }, "Dead letters"), messages > 0 && purgeButton(name)),
};

/** @param {AbortSignal} signal */
export const queues = (signal) => withDeadLetters(signal, feedPage(QUEUES, signal), {
  page: "queues", about: "Messages that no worker has processed in the queue ",
  retry: { operation: "retry_dead_letters" }, remove: { operation: "delete_dead_letters" },
});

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

/** @param {string} name */
const purgeButton = (name) => purgeAction({ operation: "purge_queue", label: "Purge", target: name, parameters: { name } },
  () => get("queues/" + name).then(({ messages, inflight }) => Math.max(messages - inflight, 0)),
  "Dead letters and messages that workers have are kept.");
