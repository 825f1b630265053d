// Values as text for the log.

/** Formats an argument of `console.log`, or a thrown value. */
export function format(value: unknown): string {
  if (typeof value !== "object" || value === null || value instanceof Error) return String(value);
  try {
    return JSON.stringify(value, (_key, item: unknown) => {
      if (typeof item === "bigint") return String(item);
      return item instanceof Map || item instanceof Set || item instanceof Uint8Array ? [...item] : item;
    });
  } catch {
    // JSON can't represent cycles.
    return Object.prototype.toString.call(value);
  }
}
