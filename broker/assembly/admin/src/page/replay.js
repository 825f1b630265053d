// @ts-check
// Saves stored messages of a stream as a file of JSON Lines.

import { get, getFile, query } from "./api.js";
import { notify, saveFile } from "./parts.js";
import { some } from "./words.js";

/** Number of bytes at the end of an export that are searched for an error. */
const ERROR_BYTES = 1024;

/** @param {string} stream @param {string} [filter] @param {string} [start] */
export async function exportMessages(stream, filter, start) {
  notify(`Exporting from the stream ${stream} …`);
  // The export ends where the stream ends now, so that it can be compared with the number of stored messages.
  const path = "streams/" + encodeURIComponent(stream), stored = await get(path);
  /** @type {{ next_offset?: number }[]} */
  const partitions = stored.partitions ?? [stored];
  const end = ["latest", ...partitions.map((partition, index) => `${index}:${partition.next_offset ?? 0}`)].join();
  const file = await getFile(path + "/messages" + query({ filter, start, end, format: "jsonl" }));
  // The status is sent before the messages, so the broker reports a later failure in the last line.
  const [, failure] = (await file.slice(-ERROR_BYTES).text()).match(/(?:^|\n)(\{"(?:code|error)":.*)\n$/) ?? [];
  if (failure) return notify(`The export failed: ${JSON.parse(failure).error}.`);
  const saved = await countLines(file), expired = stored.messages - saved;
  if (saved) saveFile(file, stream + ".jsonl");
  return notify((saved ? `Saved as ${stream}.jsonl. It has ${some(saved, "message")}.` : "No messages to export.")
    + (filter ? " Expired messages are left out." : expired > 0 ? ` Left out: ${some(expired, "expired message")}.` : ""));
}

/** @param {Blob} file */
async function countLines(file) {
  let lines = 0;
  for (let reader = file.stream().getReader(), part; !(part = await reader.read()).done;) {
    for (const byte of part.value) if (byte === 0x0a) lines++;
  }
  return lines;
}
