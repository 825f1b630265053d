// Connection to the broker, or to its fake in unit tests.

import type { Failure, Imports, Level } from "./wit.ts";

/** The broker drops further lines of the same second. */
const MAX_EARLY_LINES = 100;

/** Undefined while the top level of the modules runs, which happens during the build. */
let imports: Imports | undefined;
const earlyLines: [Level, string][] = [];

/** Makes the functions of the broker available, and logs the lines that have waited for it. */
export function connect(connected: Imports): void {
  imports = connected;
  for (const [level, line] of earlyLines.splice(0)) connected.log.write(level, line);
}

export function isConnected(): boolean {
  return imports !== undefined;
}

export function host(): Imports {
  if (imports === undefined) {
    throw new Error("the broker is not available at the top level of a module; move the call into defineAuth or defineAcl");
  }
  return imports;
}

/** Returns an interface that needs a grant. */
export function grantedInterface<Name extends "crypto" | "http">(name: Name): NonNullable<Imports[Name]> {
  const functions = host()[name];
  if (functions === undefined) throw new Error(`the plugin uses ${name}; add "${name}" to \`grants\` in plugin.json`);
  return functions;
}

export function writeLog(level: Level, line: string): void {
  // WIT strings can't have unpaired surrogates.
  const text = String(line).toWellFormed();
  if (imports !== undefined) imports.log.write(level, text);
  else if (earlyLines.length < MAX_EARLY_LINES) earlyLines.push([level, text]);
}

/** Returns the error variant that a function of the broker has thrown. Throws other exceptions again. */
export function failure<Tag>(error: unknown): Failure<Tag> {
  if (error instanceof Error && "payload" in error) return error.payload as Failure<Tag>;
  throw error;
}
