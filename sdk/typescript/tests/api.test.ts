// The functions that plugins call, with the fake of the broker.

import assert from "node:assert/strict";
import { test } from "node:test";

import { crypto, decodeText, defineAuth, encodeText, equalBytes, http, HttpError, log, metrics, next } from "#dunlin";
import { property, randomBytes, TokenError, topic } from "#dunlin";
import { FakeBroker } from "#dunlin/testing";

function start(): FakeBroker {
  const broker = new FakeBroker();
  broker.startAuth(defineAuth(() => ({ authenticate: next })), {});
  return broker;
}

test("filters match as in the MQTT standard", () => {
  const matching = ["a/b a/b", "a/+ a/b", "a/+ a/", "+/+ /a", "a/# a", "a/# a/b/c", "# a/b", "$SYS/# $SYS/a", "a/# a/#", "a/+ a/+"];
  const others = ["a/b a/b/c", "a/b a", "a/+ a", "a/+/# a", "+ /a", "a/# ab", "# $SYS/a", "+/a $SYS/a", "a/+ a/#"];
  for (const pair of [...matching, ...others]) {
    const [filter = "", name = ""] = pair.split(" ");
    assert.equal(topic.matches(filter, name), matching.includes(pair), pair);
  }
});

test("names with separators or wildcards are no level", () => {
  const names = ["pump 7", "", "$SYS", "a/b", "+", "a#", "\0"];
  assert.deepEqual(names.filter((name) => topic.isLevel(name)), ["pump 7", "", "$SYS"]);
  assert.deepEqual(names.filter((name) => topic.isFirstLevel(name)), ["pump 7", ""]);
});

test("different bytes stay different", () => {
  assert.equal(decodeText(encodeText("\ufeffa")), "\ufeffa");
  assert.equal(decodeText(Uint8Array.of(0xff)), undefined);
  assert.deepEqual(["ab", "ac", "a", "ab\0"].map((text) => equalBytes(encodeText("ab"), encodeText(text))), [true, false, false, false]);
  start();
  assert.notDeepEqual(randomBytes(16), randomBytes(16));
  assert.throws(() => randomBytes(4097), RangeError);
});

test("log lines and metrics reach the broker", () => {
  const broker = start();
  log.warn("a\ud800");
  metrics.add("logins");
  metrics.add("logins", 2);
  metrics.set("load", 0.5);
  assert.deepEqual(broker.logs, [{ level: "warn", line: "a\ufffd" }]);
  assert.deepEqual([...broker.metrics], [["logins", 3], ["load", 0.5]]);
  assert.throws(() => metrics.add("logins", -1), TypeError);
});

test("HTTP has responses and errors", () => {
  start().responses.push({ status: 404, headers: { ETag: "1" }, body: '{"é":1}' }, new HttpError("not-granted", "no origin"));
  const request = { method: "GET", url: "http://127.0.0.1/", timeoutMs: 1 };
  const response = http.send(request);
  assert.deepEqual([response.status, property(response.headers, "etag"), response.json()], [404, "1", { é: 1 }]);
  assert.throws(() => http.send(request), new HttpError("not-granted", "no origin"));
});

test("passwords, tokens and HMAC are verified", () => {
  const broker = start();
  broker.passwords.set("hash", "secret");
  broker.tokens.set("good", { sub: "pump" }).set("old", new TokenError("expired"));
  assert.deepEqual([crypto.verifyPassword("hash", "secret"), crypto.verifyPassword("hash", "other")], [true, false]);
  assert.throws(() => crypto.verifyPassword("secret", "secret"), /the hash is invalid/);
  assert.deepEqual(crypto.verifyToken("main", "good"), { sub: "pump" });
  assert.throws(() => crypto.verifyToken("main", "old"), new TokenError("expired"));
  assert.throws(() => crypto.verifyToken("main", "other"), new TokenError("invalid"));
  // RFC 4231, test case 2.
  assert.match(Buffer.from(crypto.hmacSha256("Jefe", "what do ya want for nothing?")).toString("hex"), /^5bdcc146bf60754e/);
});
