import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

function versions(path: string): Record<string, string> {
  const text = readFileSync(new URL(path, import.meta.url), "utf8");
  return (JSON.parse(text) as { devDependencies: Record<string, string> }).devDependencies;
}

test("the templates use the versions that the SDK is checked with", () => {
  const checked = Object.entries(versions("../package.json")).filter(([name]) => !name.includes("eslint"));
  assert.deepEqual(versions("../templates/auth/package.json.in"), Object.fromEntries(checked));
  assert.deepEqual(versions("../templates/acl/package.json.in"), Object.fromEntries(checked));
});
