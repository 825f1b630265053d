import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

interface Manifest {
  engines: { node: string };
  devDependencies: Record<string, string>;
}

const ROOT = join(import.meta.dirname, "..");

function manifest(path: string): Manifest {
  return JSON.parse(readFileSync(join(ROOT, path), "utf8")) as Manifest;
}

/** Runs check-node.js in a Node.js that reports this version. */
function checkNode(version: string): { status: number | null; stderr: string } {
  const pretend = `data:text/javascript,Object.defineProperty(process.versions, "node", { value: "${version}" })`;
  const { status, stderr } = spawnSync(process.execPath, ["--import", pretend, "sdk/check-node.js"], { cwd: ROOT, encoding: "utf8" });
  return { status, stderr };
}

test("the templates use the versions that the SDK is checked with", () => {
  const { engines, devDependencies } = manifest("package.json");
  const { "typescript-7": compiler, ...others } = devDependencies;
  const checked = Object.fromEntries(Object.entries(others).filter(([name]) => !name.includes("eslint")));
  const typescript = compiler?.replace("npm:typescript@", "");
  for (const kind of ["auth", "acl"]) {
    const template = manifest(`templates/${kind}/package.json.in`);
    assert.deepEqual(template.devDependencies, { ...checked, typescript });
    assert.deepEqual(template.engines, engines);
  }
});

test("a Node.js older than `engines` gets one message", () => {
  const major = Number(manifest("package.json").engines.node.replace(">=", ""));
  const older = `${major - 1}.9.0`;

  const stderr = `the tests need Node.js ${major} or newer, but this is ${older}; install it from https://nodejs.org\n`;
  assert.deepEqual(checkNode(older), { status: 1, stderr });
  assert.deepEqual(checkNode(`${major}.0.0`), { status: 0, stderr: "" });
});
