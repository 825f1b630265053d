// @ts-check
// Streams page: declared streams with their readers and problems.

import { fullTopic } from "./caller.js";
import { h } from "./dom.js";
import { feedPage } from "./feeds.js";
import { textInput } from "./forms.js";
import { commands } from "./parts.js";
import { exportMessages } from "./replay.js";
import { count, link, some } from "./words.js";

/**
 * @typedef {import("./feed-dialogs.js").Feed & { first_offset: number, next_offset: number, skipped: number,
 *   readers: { client_id: string, filter: string | null, lag: number }[] }} Stream
 */

/** @type {import("./feeds.js").Kind<Stream>} */
const STREAMS = {
  name: "stream", title: "Streams", about: "Stored messages that any number of readers can replay",
  example: "dunlin streams add history --topic 'sensors/#' --max-age 1d",
  declare: { operation: "declare_stream" }, update: { operation: "update_stream" }, remove: { operation: "delete_stream" },
  settings: [
    { key: "max_age", label: "Maximum age", initial: "7d" },
    { key: "max_bytes", label: "Maximum size", initial: "unlimited" },
    { key: "partitions", label: "Partitions", initial: 1 },
  ],
  consumersTitle: "Readers",
  consumers: ({ readers }) => readers.map((reader) => ({ ...reader, note: reader.lag ? `${count(reader.lag)} behind` : "up to date" })),
  problems: ({ dropped, skipped }) => [
    dropped > 0 && { shape: "warn", title: `${count(dropped)} dropped`,
      text: `The stream had no room for ${some(dropped, "message")}. Check the disk and \`limits.disk\`.` },
    skipped > 0 && { shape: "warn", title: `${count(skipped)} skipped`,
      text: "Messages were deleted or damaged before a reader got to them. Raise the limits, or speed up the readers." },
  ],
  figures: ({ messages, first_offset: first, next_offset: next, delivered, partitions }) => [
    ["Offsets", messages && !partitions ? `${count(first)} to ${count(next - 1)}` : null], ["Delivered", count(delivered)],
  ],
  tools: ({ name, messages }) => [
    h("h3", "Replay"), h("p", "Subscribe with a start such as earliest, last or 1h:"),
    commands(`dunlin sub -v -t '$stream/${name}@earliest'`),
    messages > 0 && [historyForm(name), h("div.tools", h("button", { onclick: () => exportMessages(name) }, "Export"))],
  ],
};

/** @param {AbortSignal} signal */
export const streams = (signal) => feedPage(STREAMS, signal);

/** Asks for a topic, because the page Topics doesn't list those that have only stored messages. @param {string} stream */
function historyForm(stream) {
  /** @param {SubmitEvent & { target: HTMLFormElement }} event */
  function onsubmit(event) {
    event.preventDefault();
    location.hash = link("topics", fullTopic(event.target.topic.value), stream);
  }
  const topic = textInput("topic", { placeholder: "Topic", "aria-label": "Topic", pattern: "[^+#]+", title: "Topic name without + or #" });
  return h("form.add", { onsubmit, "data-id": stream }, topic, h("button", "Show history"));
}
