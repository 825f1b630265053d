// Encoding of ordered rules.

import assert from "node:assert/strict";
import { test } from "node:test";

import { type OrderedRule, orderedRules } from "#dunlin";

test("order and conditions are encoded as denials", () => {
  const rest: OrderedRule = { effect: "allow", filter: "#" };
  const rules = orderedRules(
    [{ effect: "allow", filter: "a", qos: [1, 0], retain: false }, { effect: "deny", filter: "b" }, rest],
    [{ effect: "deny", filter: "c" }, rest],
  );
  assert.deepEqual(
    rules.map((rule) => `${rule.permission} ${rule.filter}`),
    [
      "deny $ordered/write",
      "deny $ordered/allow/qos=0,1/retain=false",
      "deny a",
      "deny $ordered/write",
      "deny b",
      "write #",
      "deny $ordered/read",
      "deny c",
      "read #",
    ],
  );
});

test("rules that the broker would misread are errors", () => {
  assert.throws(() => orderedRules([{ effect: "deny", filter: "$ordered/allow/qos=0" }], []), /reserves/);
  assert.throws(() => orderedRules([{ effect: "deny", filter: "a", qos: [] }], []), /qos/);
  assert.throws(() => orderedRules([], [{ effect: "deny", filter: "a", retain: true }]), /retain/);
});
