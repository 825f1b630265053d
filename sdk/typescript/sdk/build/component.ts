// Turns the bundle into a WebAssembly component: a snapshot of QuickJS after it has run the top level of the bundle.

import { cpSync, writeFileSync } from "node:fs";

import { componentize } from "componentize-qjs";

import { BUNDLE, OUTPUT } from "./paths.ts";

/** Source of random numbers that needs no grant. */
export const RANDOM_INTERFACE = "wasi:random/random@0.2.0";

const RANDOM_PACKAGE = `package wasi:random@0.2.0;
interface random { get-random-bytes: func(len: u64) -> list<u8>; }
`;

const WORLD = `world typescript { include plugin; import ${RANDOM_INTERFACE}; }\n`;

export async function createComponent(source: string): Promise<Uint8Array> {
  const witPath = `${OUTPUT}/wit`;
  cpSync(".build/wit", witPath, { recursive: true });
  writeFileSync(`${witPath}/deps/random.wit`, RANDOM_PACKAGE);
  writeFileSync(`${witPath}/typescript.wit`, WORLD);
  // Without `sync`, the component would need the asynchronous ABI, which the broker lacks.
  const options = { witPath, world: "typescript", jsSource: source, jsPath: BUNDLE, sync: true };
  const { component } = await componentize(options).catch((error: Error) => {
    throw new Error(`cannot create the component: ${error.message.replace(/^: /, "").trimEnd()}`);
  });
  return component;
}
