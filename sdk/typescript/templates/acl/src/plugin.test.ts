// Run with `npm test`. `dunlin plugin test` runs cases.jsonl with the compiled plugin.

import assert from "node:assert/strict";
import { test } from "node:test";

import { FakeBroker } from "#dunlin/testing";

import plugin from "./plugin.ts";

const acl = new FakeBroker().startAcl(plugin, { prefix: "devices" });
const pump = { clientId: "pump" };

test("clients may only use their own topics", () => {
  assert.deepEqual(acl.authorize(pump, { action: "publish", topic: "devices/pump/state" }), { effect: "allow", ttlMs: 60_000 });
  assert.equal(acl.authorize(pump, { action: "publish", topic: "devices/lamp/state" }).effect, "next");
  assert.equal(acl.authorize(pump, { action: "subscribe", topic: "devices/#" }).effect, "next");
});

test("news can be read but not published", () => {
  assert.equal(acl.authorize(pump, { action: "receive", topic: "news" }).effect, "allow");
  assert.equal(acl.authorize(pump, { action: "publish", topic: "news" }).effect, "next");
});

test("a client ID with wildcards gets no access", () => {
  assert.equal(acl.authorize({ clientId: "+" }, { action: "publish", topic: "devices/pump/state" }).effect, "next");
});
