// Run with `npm test`. `dunlin plugin test` runs cases.jsonl with the compiled plugin.

import assert from "node:assert/strict";
import { test } from "node:test";

import { denied, granted, HttpError, next, unavailable } from "#dunlin";
import { FakeBroker } from "#dunlin/testing";

import plugin from "./plugin.ts";

const config = { url: "http://127.0.0.1:8080/login" };
const login = { username: "pump", password: "secret" };

test("an explicit yes grants access to own topics", () => {
  const broker = new FakeBroker();
  broker.responses.push({ status: 200, body: '{"authenticated": true}' });

  const outcome = broker.startAuth(plugin, config).authenticate(login);

  const rules = [
    { permission: "read-write", filter: "devices/%u/#" },
    { permission: "read", filter: "news" },
  ] as const;
  assert.deepEqual(outcome, granted({ username: "pump", rules }));
  const headers = [["content-type", "application/json"]];
  assert.deepEqual(broker.requests, [{ method: "POST", url: config.url, headers, body: JSON.stringify(login), timeoutMs: 2000 }]);
});

test("an explicit no and status 401 refuse the login", () => {
  const broker = new FakeBroker();
  broker.responses.push({ status: 200, body: '{"authenticated": false}' }, { status: 401 });
  const auth = broker.startAuth(plugin, config);

  assert.deepEqual(auth.authenticate(login), denied("bad-credentials"));
  assert.deepEqual(auth.authenticate(login), denied("bad-credentials"));
});

test("an outage is not a wrong password", () => {
  const broker = new FakeBroker();
  broker.responses.push({ status: 503 }, new HttpError("timed-out"));
  const auth = broker.startAuth(plugin, config);

  assert.deepEqual(auth.authenticate(login), unavailable("the login service answered with status 503 and no decision"));
  assert.deepEqual(auth.authenticate(login), unavailable("no response from the login service: the request timed out"));
});

test("missing and binary passwords don't reach the service", () => {
  const broker = new FakeBroker();
  const auth = broker.startAuth(plugin, config);

  assert.deepEqual(auth.authenticate({ username: "pump" }), next());
  assert.deepEqual(auth.authenticate({ username: "pump", password: Uint8Array.of(0xff) }), denied("bad-credentials"));
  assert.deepEqual(broker.requests, []);
});
