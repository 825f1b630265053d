// Combines the plugin, the SDK and npm packages into one JavaScript module.

import { readFileSync, writeFileSync } from "node:fs";
import { SourceMap, type SourceMapPayload } from "node:module";
import { posix } from "node:path";

import { build, type Metafile } from "esbuild";

import { RANDOM_INTERFACE } from "./component.ts";
import { BUNDLE, ENTRY, OUTPUT } from "./paths.ts";

/** Interfaces that need a grant. Each has a module of that name in the SDK. */
const GRANTS = ["crypto", "http"];

/** Writes the bundle, and returns its text. */
export async function bundle(kind: "auth" | "acl", grants: readonly string[]): Promise<string> {
  const { metafile } = await build({
    stdin: { contents: entryModule(kind, grants), resolveDir: process.cwd() },
    outfile: BUNDLE,
    bundle: true,
    format: "esm",
    target: "es2025",
    // Selects the variants of packages that don't need Node.js.
    platform: "browser",
    external: ["dunlin:*", "wasi:*"],
    sourcemap: "external",
    metafile: true,
    logLevel: "warning",
  }).catch(() => {
    throw new Error("cannot bundle the plugin; it can only import packages that work without the modules of Node.js");
  });
  checkGrants(metafile, kind, grants);
  const code = readFileSync(BUNDLE, "utf8");
  const source = `${code}var dunlinSourceLines = ${JSON.stringify(sourceLines(code))};\n`;
  writeFileSync(BUNDLE, source);
  return source;
}

function entryModule(kind: "auth" | "acl", grants: readonly string[]): string {
  const interfaces = new Map([
    ["log", "dunlin:plugin/log@0.1.0"],
    ["metrics", "dunlin:plugin/metrics@0.1.0"],
    ["random", RANDOM_INTERFACE],
  ]);
  if (kind === "auth") interfaces.set("clientCertificate", "dunlin:plugin/client-certificate@0.1.0");
  for (const name of GRANTS) {
    if (grants.includes(name)) interfaces.set(name, `dunlin:plugin/${name}@0.1.0`);
  }
  const manifest = JSON.stringify(readFileSync(".build/manifest.json", "utf8"));
  const imports = [...interfaces.keys()].map((name) => `${name}: ${name}Interface`);
  return [
    ...[...interfaces].map(([name, path]) => `import ${name}Interface from "${path}";`),
    `import "./sdk/engine/globals.ts";`,
    `import { ${kind === "auth" ? "exportAuth" : "exportAcl"} as createExports } from "./sdk/engine/exports.ts";`,
    `import definition from "./${ENTRY}";`,
    `export const [plugin, ${kind}] = createExports(definition, ${manifest}, { ${imports.join(", ")} });`,
  ].join("\n");
}

/** Checks that the plugin has the grants for the modules of the SDK that the bundler has kept. */
function checkGrants(metafile: Metafile, kind: "auth" | "acl", grants: readonly string[]): void {
  for (const name of GRANTS) {
    const isUsed = Object.values(metafile.outputs).some(({ inputs }) => inputs[`sdk/${name}.ts`]?.bytesInOutput);
    if (!isUsed || grants.includes(name)) continue;
    if (kind === "acl" && name === "http") {
      throw new Error("ACL plugins can't use http; send the request in an auth plugin, and pass the result as attributes");
    }
    throw new Error(`the plugin uses ${name}; add "${name}" to \`grants\` in plugin.json`);
  }
}

/** Returns the origin of each line of the bundle for engine/exception.ts. Omits packages, which can have many lines. */
function sourceLines(code: string): Record<number, string | null> {
  const map = new SourceMap(JSON.parse(readFileSync(`${BUNDLE}.map`, "utf8")) as SourceMapPayload);
  const positions: Record<number, string | null> = {};
  for (const [index, line] of code.split("\n").entries()) {
    const entry = map.findEntry(index, line.length);
    if (!("originalSource" in entry) || entry.generatedLine !== index) continue;
    const file = posix.join(OUTPUT, entry.originalSource);
    if (file.startsWith("sdk/") || file.endsWith("<stdin>")) positions[index + 1] = null;
    else if (!file.includes("node_modules/")) positions[index + 1] = `${file}:${entry.originalLine + 1}`;
  }
  return positions;
}
