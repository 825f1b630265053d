// @ts-check
// Saves stored messages of a stream as a file of JSON Lines.

import { getFile, query } from "./api.js";
import { notify, saveFile } from "./parts.js";
import { some } from "./words.js";

/** Number of bytes at the end of an export that are searched for its summary or error. */
const END_BYTES = 1024;

/** @param {string} stream @param {string} [filter] @param {string} [start] */
export async function exportMessages(stream, filter, start) {
  notify(`Exporting from the stream ${stream} …`);
  const file = await getFile(`streams/${encodeURIComponent(stream)}/messages` + query({ filter, start, format: "jsonl", summary: true }));
  // The status is sent before the messages, so the broker reports the outcome in the last line.
  const [, last] = (await file.slice(-END_BYTES).text()).match(/(?:^|\n)(\{"(?:code|error|expired)":.*\n)$/) ?? [];
  const { error, messages, expired } = last ? JSON.parse(last) : { error: "it has ended early" };
  if (error) return notify(`The export failed: ${error}.`);
  if (messages) saveFile(file.slice(0, -last.length, file.type), stream + ".jsonl");
  return notify((messages ? `Saved as ${stream}.jsonl. It has ${some(messages, "message")}.` : "No messages to export.")
    + (expired === null ? " Expired messages are left out." : expired > 0 ? ` Left out: ${some(expired, "expired message")}.` : ""));
}
