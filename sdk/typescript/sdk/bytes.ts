// Binary data, such as passwords and HTTP bodies.

import { host } from "./internal/host.ts";

/** Encodes text as UTF-8. */
export function encodeText(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}

/** Decodes UTF-8. Returns undefined for invalid data, so that different passwords never give the same text. */
export function decodeText(bytes: Uint8Array): string | undefined {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch (error) {
    if (error instanceof TypeError) return undefined;
    throw error;
  }
}

/** Compares secrets in a time that doesn't depend on the position of the first difference. */
export function equalBytes(left: Uint8Array, right: Uint8Array): boolean {
  if (left.length !== right.length) return false;
  return left.reduce((difference, byte, index) => difference | (byte ^ (right[index] ?? 0)), 0) === 0;
}

/** Returns cryptographically secure random bytes, at most 4,096. Needs no grant. */
export function randomBytes(count: number): Uint8Array {
  if (!Number.isInteger(count) || count < 0 || count > 4096) {
    throw new RangeError(`cannot create ${count} random bytes; ask for 0 to 4096`);
  }
  return host().random.getRandomBytes(BigInt(count));
}
