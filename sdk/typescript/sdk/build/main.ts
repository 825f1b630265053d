// Compiles src/plugin.ts to .build/typescript/plugin.wasm. `dunlin plugin build` runs it in the directory of the project, with the
// arguments KIND [GRANT...], after it has written .build/wit and .build/manifest.json.

import { existsSync, mkdirSync, rmSync, writeFileSync } from "node:fs";

import { bundle } from "./bundle.ts";
import { createComponent } from "./component.ts";
import { ENTRY, OUTPUT } from "./paths.ts";
import { checkTypes } from "./types.ts";

try {
  const [kind, ...grants] = process.argv.slice(2);
  if (kind !== "auth" && kind !== "acl") throw new Error("this script is a step of `dunlin plugin build`; run that command");
  if (!existsSync(ENTRY)) throw new Error(`${ENTRY} not found; it must have the plugin as its default export`);
  rmSync(OUTPUT, { recursive: true, force: true });
  mkdirSync(OUTPUT, { recursive: true });
  checkTypes();
  const source = await bundle(kind, grants);
  writeFileSync(`${OUTPUT}/plugin.wasm`, await createComponent(source));
} catch (error) {
  console.error(error instanceof Error ? error.message : error);
  process.exitCode = 1;
}
