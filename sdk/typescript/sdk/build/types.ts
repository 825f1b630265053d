// Type check of the plugin.

import { spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { createRequire } from "node:module";

import { ENTRY, OUTPUT } from "./paths.ts";

/** Checks the plugin without the types of Node.js, so that `fetch` or `Buffer` fail now instead of in the broker. */
export function checkTypes(): void {
  const config = {
    extends: "../../tsconfig.json",
    compilerOptions: { types: [], noEmit: true },
    files: [`../../${ENTRY}`, "../../sdk/build/globals.d.ts"],
    include: [],
  };
  writeFileSync(`${OUTPUT}/tsconfig.json`, JSON.stringify(config));
  const compiler = createRequire(import.meta.url).resolve("typescript/bin/tsc");
  const { status, error } = spawnSync(process.execPath, [compiler, "--project", OUTPUT], { stdio: "inherit" });
  if (error !== undefined) throw error;
  if (status !== 0) {
    throw new Error("the plugin has type errors; note that it can't use the APIs of Node.js or browsers, such as fetch, Buffer and timers");
  }
}
