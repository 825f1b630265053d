// The exports of a component, called with the values that the engine passes.

import assert from "node:assert/strict";
import { test } from "node:test";

import { type Answer, type Authenticator, type Grant, type Outcome } from "#dunlin";
import { challenge, defineAcl, defineAuth, denied, granted, http, next, unavailable } from "#dunlin";

import { exportAcl, exportAuth } from "../sdk/engine/exports.ts";
import type * as wit from "../sdk/internal/wit.ts";

const EMPTY = new Uint8Array();
const CLIENT: wit.Client = { clientId: "c", username: null, attributes: [], address: null, listener: "l" };
const REQUEST: wit.Request = { ...CLIENT, password: null, certificate: null, userProperties: [], method: null, data: EMPTY };
const QUESTION: wit.Question = { action: "publish", topic: "a", qos: "exactly-once", retain: false, userProperties: [] };

const errors: string[] = [];
const imports: wit.Imports = {
  log: { write: (level, line) => errors.push(`${level} ${line}`) },
  metrics: { add: () => assert.fail(), set: () => assert.fail() },
  random: { getRandomBytes: () => assert.fail() },
  clientCertificate: { alternativeNames: (type) => [`${type} name`], fingerprint: () => "ab" },
};

function startAuth(authenticator: Authenticator): ReturnType<typeof exportAuth>[1] {
  const [plugin, auth] = exportAuth(defineAuth(() => authenticator), "{}", imports);
  plugin.configure("{}");
  return auth;
}

function lower(outcome: unknown): wit.Outcome {
  return startAuth({ authenticate: () => outcome as Outcome, resume: next }).authenticate(REQUEST);
}

function assertFault(call: () => unknown, message: RegExp): void {
  errors.length = 0;
  assert.throws(call);
  assert.match(errors.join("\n"), /^error uncaught exception/);
  assert.match(errors.join("\n"), message);
}

test("each outcome has its variant", () => {
  assert.deepEqual(lower(next()), { tag: "next" });
  assert.deepEqual(lower(denied("not-authorized")), { tag: "denied", val: { tag: "not-authorized" } });
  assert.deepEqual(lower(unavailable("down")), { tag: "denied", val: { tag: "unavailable", val: "down" } });
  const step = { data: Uint8Array.of(1), state: Uint8Array.of(2) };
  assert.deepEqual(lower(challenge(step.data, step.state)), { tag: "continue", val: step });
  const anonymous = { username: null, attributes: [], expiresIn: null, rules: null, data: EMPTY };
  assert.deepEqual(lower(granted({ username: null })), { tag: "granted", val: anonymous });
  assert.deepEqual(lower(granted({ username: "u", rules: [], attributes: { a: "b" }, expiresInSeconds: 0.2, recheckSeconds: 30 })), {
    tag: "granted",
    val: { username: "u", attributes: [["a", "b"], ["$recheck", "30"]], expiresIn: 1, rules: [], data: EMPTY },
  });
});

test("an invalid outcome is a logged fault", () => {
  assertFault(() => lower(Promise.resolve(granted({ username: "u" }))), /remove `async`/);
  for (const outcome of [undefined, null, true, "granted", [], {}, { type: "grant" }, { type: "granted" }, { type: "denied" }]) {
    assertFault(() => lower(outcome), /must be/);
  }
});

test("a missing or invalid value never widens a grant", () => {
  const grants: [object, RegExp][] = [
    [{ username: undefined }, /`username` must be a string/],
    [{ username: "\ud800" }, /unpaired surrogate/],
    [{ rule: [] }, /unknown key `rule`/],
    [{ rules: undefined }, /`rules` must be an array/],
    [{ rules: null }, /`rules` must be an array/],
    [{ rules: [{ permission: "all", filter: "#" }] }, /but is "all"/],
    [{ expiresInSeconds: NaN }, /but is NaN/],
    [{ expiresInSeconds: -1 }, /but is -1/],
    [{ attributes: new Map([["a", "b"]]) }, /`attributes` must be an array/],
    [{ attributes: { a: 1 } }, /each value in `attributes`/],
  ];
  for (const [grant, message] of grants) assertFault(() => lower(granted({ username: "u", ...grant } satisfies Grant)), message);
});

test("challenges and rechecks need resume", () => {
  for (const outcome of [challenge(EMPTY, EMPTY), granted({ username: "u", recheckSeconds: 1 })]) {
    assertFault(() => startAuth({ authenticate: () => outcome }).authenticate(REQUEST), /needs the handler `resume`/);
  }
  assert.deepEqual(startAuth({ authenticate: next }).resume(REQUEST, EMPTY, EMPTY), { tag: "denied", val: { tag: "bad-method" } });
});

test("a certificate has its alternative names and its fingerprint", () => {
  let seen: unknown;
  const auth = startAuth({
    authenticate({ certificate }) {
      seen = certificate;
      return next();
    },
  });
  auth.authenticate({ ...REQUEST, certificate: { commonName: null, subject: "O=x" } });
  const names = { dns: ["dns name"], email: ["email name"], uri: ["uri name"], ip: ["ip name"] };
  assert.deepEqual(seen, { commonName: undefined, subject: "O=x", fingerprint: "ab", ...names });
});

test("a missing grant names plugin.json", () => {
  const auth = startAuth({ authenticate: () => unavailable(http.send({ method: "GET", url: "/", timeoutMs: 1 }).text()) });
  assertFault(() => auth.authenticate(REQUEST), /add "http" to `grants` in plugin.json/);
});

test("an exception in configure rejects the configuration", () => {
  const [plugin] = exportAuth(defineAuth(() => assert.fail("no url")), "the manifest", imports);
  assert.equal(plugin.describe(), "the manifest");
  assert.throws(() => plugin.configure("{}"), (thrown) => typeof thrown === "string" && thrown.includes("no url"));
});

test("an ACL plugin answers each question, or fails", () => {
  const answers: unknown[] = [{ effect: "deny" }, { effect: "allow", ttlMs: 5, scope: "#" }, true];
  const authorize = (_client: unknown, { qos }: { qos: number }): Answer => answers[qos] as Answer;
  const [plugin, acl] = exportAcl(defineAcl(() => ({ authorize })), "{}", imports);
  plugin.configure("{}");
  assert.deepEqual(acl.authorize(CLIENT, [{ ...QUESTION, qos: "at-most-once" }, { ...QUESTION, qos: "at-least-once" }]), [
    { effect: "deny", ttlMs: 0, scope: null },
    { effect: "allow", ttlMs: 5, scope: "#" },
  ]);
  assertFault(() => acl.authorize(CLIENT, [QUESTION]), /the answer must be an object/);
});
