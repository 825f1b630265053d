// Finds the busiest client in the dashboard, sorts and filters the list of clients, and opens clients with unusual IDs.
//
// Arguments: URL of the dashboard and MQTT URL of the broker.
"use strict";
const assert = require("node:assert");
const mqtt = require("mqtt");
const { withPage } = require("./chromium.cjs");

const [url, broker] = process.argv.slice(2);
const LONG_ID = "long-" + "x".repeat(20_000) + "-end";

const connect = (clientId, options = {}) =>
  mqtt.connectAsync(broker, { clientId, protocolVersion: 5, reconnectPeriod: 0, ...options });
const click = (page, text) => page.until(text, (text) => {
  const found = [...document.querySelectorAll("main :is(a, button, label)")].find((one) => one.textContent === text);
  found?.click();
  return Boolean(found);
}, text);
const startsWith = (page, id) => page.until(`${id} in the first row`,
  (id) => document.querySelector(".split tbody a")?.textContent === id, id);

async function sortAndFilter(page) {
  await page.open(url + "#overview");
  await page.shows(/Busiest clients[^]*video[^]*KiB\/s/);
  await click(page, "All clients by rate");
  await startsWith(page, "video");
  await page.shows("3 connected, 1 offline");
  await page.tabTo("Client");
  await page.press("Enter");
  await startsWith(page, "..");
  await page.press("Enter");
  await startsWith(page, "video");
  await page.until("the order", () => document.querySelector("[aria-sort=descending]").textContent === "Client");
  await click(page, "Offline");
  await startsWith(page, "sleeper");
  await click(page, "All");
  await page.call(() => document.querySelector("main input[type=search]").focus());
  await page.type("door bell");
  await page.shows('No client matches "door bell".');
  await page.until("a link to refusals", () => document.querySelector(".pager a").hash === "#refused?client=door+bell");
}

async function showLongId(page) {
  for (const [layout, how] of Object.entries({ phone: { phone: true }, light: {} })) {
    await page.look(how);
    for (const [name, address, text] of [["overview", "overview", /Busiest clients[^]*long-x+…x+-end/],
      ["list", "clients", /Messages in[^]*long-x+…x+-end/], ["panel", "clients/" + LONG_ID, "Full client ID"]]) {
      await page.open(`${url}#${address}`);
      await page.shows(text);
      const over = await page.call(() => Math.max(...[...document.querySelectorAll("html, .panel")]
        .map((one) => one.scrollWidth - one.clientWidth)));
      if (over > 0) throw new Error(`the ${name} is ${over} px too wide in the ${layout} layout`);
      await page.screenshot(`long-id-${name}-${layout}`);
    }
  }
}

async function showInvisibleCharacters(page) {
  const odd = await connect(" line1\nline2\u202e ");
  await odd.publishAsync("odd/a\u202eb\u00a0", "one\ntwo", { retain: true, qos: 1 });
  await odd.publishAsync("$SYS/\u202e", "");
  for (const [address, text] of [["clients", "␣line1\\nline2\\u{202e}␣"], ["refused", "$SYS/\\u{202e}"],
    ["topics", "a\\u{202e}b\\u{a0}"], ["topics/" + encodeURIComponent("odd/a\u202eb\u00a0"), "one\ntwo"]]) {
    await page.open(`${url}#${address}`);
    await page.shows(text);
    assert(!await page.call(() => document.body.innerText.includes("\u202e")), address);
  }
  await page.screenshot("invisible-characters");
}

async function formatDelays(page) {
  const texts = await page.call(async () => [0.256, 850.4, 1500, 1_140_000, 13_421_773, 18_000_000].map((await import("./history.js")).delay));
  assert.deepEqual(texts.map((text) => text.replaceAll("\u00a0", " ")), ["0.26 ms", "850 ms", "1.5 s", "19 min", "over 3.7 h", "5 h"]);
}

async function disconnectDots(page) {
  await page.open(url + "#clients/..");
  await click(page, "Disconnect");
  await page.tabTo("Disconnect");
  await page.press("Enter");
  await page.shows(".. was disconnected");
}

async function main() {
  const sleeper = await connect("sleeper", { clean: false, properties: { sessionExpiryInterval: 600 } });
  await sleeper.endAsync();
  const [video, long] = [await connect("video"), await connect(LONG_ID, { username: "u".repeat(500) })];
  await connect("..");
  await long.subscribeAsync("t".repeat(900));
  setInterval(() => video.publish("frames", Buffer.alloc(900)), 20);
  setInterval(() => long.publish("state", "on"), 1000);
  await withPage(async (page) => {
    await page.look({});
    await sortAndFilter(page);
    await showLongId(page);
    await showInvisibleCharacters(page);
    await formatDelays(page);
    if (page.output.length) throw new Error("unexpected console output:\n" + page.output.join("\n"));
    await disconnectDots(page);
  });
  console.log("ok");
}

main().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
