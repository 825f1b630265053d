// Type check of the plugin.

import { spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

import { ENTRY, OUTPUT } from "./paths.ts";

/** Checks the plugin without the types of Node.js, so that `fetch` or `Buffer` fail now instead of in the broker. */
export function checkTypes(): void {
  const config = {
    extends: "../../tsconfig.json",
    // esbuild compiles the plugin, so the limits of Node.js on imports and syntax don't apply.
    compilerOptions: { types: [], noEmit: true, module: "preserve", moduleResolution: "bundler", erasableSyntaxOnly: false },
    files: [`../../${ENTRY}`, "../../sdk/build/globals.d.ts"],
    include: [],
  };
  writeFileSync(`${OUTPUT}/tsconfig.json`, JSON.stringify(config));
  // The package doesn't export its program.
  const compiler = fileURLToPath(new URL("bin/tsc", import.meta.resolve("typescript/package.json")));
  const { status, error } = spawnSync(process.execPath, [compiler, "--project", OUTPUT], { stdio: "inherit" });
  if (error !== undefined) throw error;
  if (status !== 0) {
    throw new Error("the plugin has type errors; note that it can't use the APIs of Node.js or browsers, such as fetch, Buffer and timers");
  }
}
