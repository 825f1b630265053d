// Exceptions as text for the log.

import { format } from "./format.ts";

/** Origin of the lines of the bundle: "FILE:LINE" for the author's files, and null for the SDK. build/bundle.ts appends it. */
declare const dunlinSourceLines: Record<string, string | null> | undefined;

const POSITION = /[^ (]*bundle\.js:(\d+):\d+/;

/** Returns the message and the stack in one line, without the frames of the SDK. */
export function describeException(error: unknown): string {
  if (!(error instanceof Error)) return format(error);
  const origins = typeof dunlinSourceLines === "undefined" ? {} : dunlinSourceLines;
  const parts = [`${error.name}: ${error.message}`];
  for (const frame of (error.stack ?? "").split("\n")) {
    const [position, line] = POSITION.exec(frame) ?? [];
    if (position === undefined || line === undefined) continue;
    const origin = origins[line];
    if (origin !== null) parts.push(frame.trim().replace(position, origin ?? `bundle.js:${line}`));
  }
  return parts.join(", ");
}
