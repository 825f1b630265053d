// Checks of values that go to the broker. Types don't exist at run time, so a value from `JSON.parse` can be anything.

import type { Properties } from "../properties.ts";

/** The engine passes no larger number as a u32. */
const MAX_DURATION = 0x7fff_ffff;

export function fail(what: string, expected: string, value: unknown): never {
  throw new TypeError(`${what} must be ${expected}, but is ${describe(value)}`);
}

/** Checks for an object. With `keys`, it refuses others, because a misspelt `rules` would grant more than intended. */
export function object(what: string, value: unknown, keys?: readonly string[]): Record<string, unknown> {
  if (value instanceof Promise) throw new TypeError(`${what} is a Promise; remove \`async\`, because all functions of the SDK are synchronous`);
  if (typeof value !== "object" || value === null || Array.isArray(value)) fail(what, "an object", value);
  if (keys !== undefined) {
    for (const key in value) {
      if (!keys.includes(key)) throw new TypeError(`${what} has the unknown key \`${key}\`; its keys are ${keys.join(", ")}`);
    }
  }
  return value as Record<string, unknown>;
}

export function array(what: string, value: unknown): unknown[] {
  if (!Array.isArray(value)) fail(what, "an array", value);
  // Fills holes, which `map` would skip.
  return [...(value as unknown[])];
}

export function text(what: string, value: unknown): string {
  if (typeof value !== "string") fail(what, "a string", value);
  if (!value.isWellFormed()) throw new TypeError(`${what} has an unpaired surrogate, which UTF-8 can't represent`);
  return value;
}

export function oneOf(what: string, value: unknown, names: readonly string[]): string {
  const name = text(what, value);
  if (!names.includes(name)) throw new TypeError(`${what} must be one of "${names.join('", "')}", but is "${name}"`);
  return name;
}

export function bytes(what: string, value: unknown): Uint8Array {
  if (!(value instanceof Uint8Array)) fail(what, "a Uint8Array", value);
  return value;
}

export function bytesOrText(what: string, value: unknown): Uint8Array {
  if (typeof value === "string") return new TextEncoder().encode(value);
  if (!(value instanceof Uint8Array)) fail(what, "a Uint8Array or a string", value);
  return value;
}

/** Converts a duration to a u32. Rounds up, because 0 often means "never". */
export function duration(what: string, value: unknown): number {
  if (typeof value !== "number" || !(value >= 0)) fail(what, "a number of at least 0", value);
  return Math.min(Math.ceil(value), MAX_DURATION);
}

export function properties(what: string, value: unknown): Properties {
  const pairs = Symbol.iterator in Object(value) ? array(what, value) : Object.entries(object(what, value));
  return pairs.map((pair) => {
    const [name, content] = array(`each item of ${what}`, pair);
    return [text(`each name in ${what}`, name), text(`each value in ${what}`, content)];
  });
}

/** Describes a value without the content of strings and objects, which may be secrets. */
function describe(value: unknown): string {
  if (value === undefined || value === null || typeof value === "number" || typeof value === "boolean") return String(value);
  if (Array.isArray(value)) return "an array";
  return typeof value === "object" ? "an object" : `a ${typeof value}`;
}
