import { writeLog } from "./internal/host.ts";

/** The broker's log. It truncates lines to 4 KiB, and accepts 100 per second. */
export const log = {
  /** Logs a problem that an operator must fix. */
  error: (line: string): void => writeLog("error", line),
  /** Logs a problem that an operator should know about. */
  warn: (line: string): void => writeLog("warn", line),
  /** Logs general information. */
  info: (line: string): void => writeLog("info", line),
  /** Logs details for the author of the plugin. */
  debug: (line: string): void => writeLog("debug", line),
};
