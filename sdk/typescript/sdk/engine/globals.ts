// Adds the globals that QuickJS lacks. This module runs before those of the plugin. Their types are in build/globals.d.ts.

import { randomBytes } from "../bytes.ts";
import { isConnected, writeLog } from "../internal/host.ts";
import type { Level } from "../internal/wit.ts";
import { Utf8Decoder, Utf8Encoder } from "./encoding.ts";
import { describeException } from "./exception.ts";
import { format } from "./format.ts";

/** Limit of `randomBytes`. */
const RANDOM_CHUNK_BYTES = 4096;

function logger(level: Level): (...values: unknown[]) => void {
  return (...values) => writeLog(level, values.map((value) => (value instanceof Error ? describeException(value) : format(value))).join(" "));
}

function getRandomValues<View extends ArrayBufferView>(view: View): View {
  const bytes = new Uint8Array(view.buffer, view.byteOffset, view.byteLength);
  for (let start = 0; start < bytes.length; start += RANDOM_CHUNK_BYTES) {
    bytes.set(randomBytes(Math.min(RANDOM_CHUNK_BYTES, bytes.length - start)), start);
  }
  return view;
}

Object.assign(globalThis, {
  console: { error: logger("error"), warn: logger("warn"), info: logger("info"), log: logger("info"), debug: logger("debug") },
  crypto: { getRandomValues },
  TextDecoder: Utf8Decoder,
  TextEncoder: Utf8Encoder,
});

// The component is a snapshot that includes the seed of the engine's generator, so all instances would get the same numbers.
const randomDuringBuild = Math.random;
Math.random = (): number => {
  if (!isConnected()) return randomDuringBuild();
  return randomBytes(6).reduce((fraction, byte) => (fraction + byte) / 256, 0);
};

// The engine counts from a time during the build, which gives negative values in the broker.
const engineNow = performance.now.bind(performance);
let startMs: number | undefined;
function now(): number {
  if (!isConnected()) return 0;
  startMs ??= engineNow();
  return engineNow() - startMs;
}
Object.assign(globalThis, { performance: { now } });
