// Compares the SDK's UTF-8 classes with those of Node.js.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Utf8Decoder, Utf8Encoder } from "../sdk/engine/encoding.ts";

/** Bytes at the boundaries of the ranges in UTF-8 sequences. */
const EDGES = [0x00, 0x25, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc1, 0xc2, 0xe0, 0xed, 0xef, 0xf0, 0xf4, 0xf5];

test("all sequences of four boundary bytes decode as in Node.js", () => {
  const expected = new TextDecoder();
  const actual = new Utf8Decoder();
  for (const first of EDGES.filter((byte) => byte >= 0xbf)) {
    const bytes = Uint8Array.from(EDGES.flatMap((b) => EDGES.flatMap((c) => EDGES.flatMap((d) => [first, b, c, d, 0x20]))));
    assert.equal(actual.decode(bytes), expected.decode(bytes));
  }
});

test("a fatal decoder refuses invalid, overlong and incomplete sequences", () => {
  for (const bytes of [[0xff], [0xc0, 0x80], [0xed, 0xa0, 0x80], [0xf4, 0x90, 0x80, 0x80], [0xe2, 0x82]]) {
    assert.throws(() => new Utf8Decoder("utf-8", { fatal: true }).decode(Uint8Array.from(bytes)), TypeError);
  }
});

test("texts encode and decode as in Node.js", () => {
  for (const text of ["", "a%41\0", "\ufeffa", "a\ud800", "é€🔑".repeat(2000)]) {
    const bytes = new Utf8Encoder().encode(text);
    assert.deepEqual(bytes, new TextEncoder().encode(text));
    for (const ignoreBOM of [false, true]) {
      assert.equal(new Utf8Decoder("utf-8", { ignoreBOM }).decode(bytes), new TextDecoder("utf-8", { ignoreBOM }).decode(bytes));
    }
  }
});
