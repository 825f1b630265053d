// Declares a stream, and views and exports the history of its topics. Fails if the browser's console shows anything.
//
// Arguments: URL of the dashboard and MQTT URL of the broker.
"use strict";
const assert = require("node:assert");
const mqtt = require("mqtt");
const { getJson, withPage } = require("./chromium.cjs");

const [url, broker] = process.argv.slice(2);
/** More values than the broker's recent ones, and more than the page reads completely. */
const TEMPERATURES = 150, VIBRATIONS = 1200;

const temperature = (i) => (21 + Math.sin(i / 20)).toFixed(3);
/** Waits until the chart has a number of points. Its path repeats the first one. */
const charts = (page, points) => page.until(`a chart of ${points} values`, (points) =>
  document.querySelector(".chart:not([hidden]) .line-0").getAttribute("d").split("L").length === points + 1, points);

async function declare(page, sensor) {
  await page.open(url + "#streams");
  await page.shows("No streams.");
  await page.activate("Add stream …");
  const shown = await page.call(() => [...document.querySelectorAll("dialog .pairs input")].map((it) => [it.name, it.placeholder]));
  await page.type("history");
  await page.enter("Topic filters, one per line", "sensors/#");
  await page.activate("Add");
  await page.shows(/Replay[^]*'\$stream\/history@earliest'[^]*They subscribe to \$stream\/history/);
  const { definition } = await getJson(url + "api/v1/streams/history");
  const defaults = { partitions: "1", ...definition };
  assert.deepEqual({ topics: ["sensors/#"], ...Object.fromEntries(shown) }, defaults, "the form shows the defaults");

  for (let i = 0; i < TEMPERATURES; i++) await sensor.publishAsync("sensors/temperature", temperature(i), { qos: 1 });
  await Promise.all(Array.from({ length: VIBRATIONS }, (_, i) => sensor.publishAsync("sensors/vibration", String(i), { qos: 1 })));
  await sensor.subscribeAsync("$stream/history/sensors/door", { qos: 1 });
  await page.shows(/Messages\s+1,350[^]*Readers\s+sensor sensors\/door\s+up to date/);
}

async function view(page, sensor) {
  await page.enter("Topic", "sensors/temperature");
  await page.press("Enter");
  await page.shows(`${TEMPERATURES} messages from the stream history.`);
  await charts(page, TEMPERATURES);
  await page.tabTo("Value. Arrow keys read values.");
  await page.press("ArrowLeft");
  assert.equal(await page.call(() => document.querySelector(".key b").textContent), temperature(TEMPERATURES - 2));

  // A new message continues the history, once.
  await sensor.publishAsync("sensors/temperature", "23.5", { qos: 1 });
  await page.shows(new RegExp(`${TEMPERATURES + 1} messages from[^]*Stored values\\s+[\\d:]+\\s+23\\.5\\s+sensor`));
  await page.click(".stored label", "Live");
  await page.shows("Recent values");
  await page.click(".stored label", "All");
  await charts(page, TEMPERATURES + 1);
}

async function download(page) {
  await page.open(url + "#topics/" + encodeURIComponent("sensors/vibration"));
  await page.shows("1,200 messages from the stream history. The chart has the lowest, highest and last value");
  const messages = (await page.download("Export", "history.jsonl")).trimEnd().split("\n").map((line) => JSON.parse(line));
  assert.deepEqual(messages.map(({ topic, payload }) => [topic, payload]),
    Array.from({ length: VIBRATIONS }, (_, i) => ["sensors/vibration", String(i)]));
}

async function leave(page, sensor) {
  await sensor.publishAsync("home/lamp", "on", { qos: 1, retain: true });
  await page.open(url + "#topics/" + encodeURIComponent("home/lamp"));
  await page.shows(/Retained[^]*Recent values/);
  assert(await page.call(() => document.querySelector(".stored").hidden), "no stream covers the topic");
  await page.open(url + "#streams/history");
  await page.shows("Stored on");
  await page.activate("Delete history");
  await page.shows("This deletes 1,351 messages.");
  await page.activate("Delete");
  await page.shows(/No streams\.[^]*deleted with 1,351 messages/);
}

async function main() {
  const sensor = await mqtt.connectAsync(broker, { clientId: "sensor" });
  await withPage(async (page) => {
    await page.look({});
    for (const step of [declare, view, download, leave]) await step(page, sensor);
    assert.deepEqual(page.output, []);
  });
  await sensor.endAsync(true);
  console.log("ok");
}

main().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
