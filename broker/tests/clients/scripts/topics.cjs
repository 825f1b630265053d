// Uses the pages Topics and Messages with many topics, unusual payloads and stored values. Fails if the browser's
// console shows anything.
//
// Arguments: URL of the dashboard and MQTT URL of the broker.
"use strict";
const assert = require("node:assert");
const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const mqtt = require("mqtt");
const { getJson, withPage } = require("./chromium.cjs");

const [url, broker] = process.argv.slice(2);
const EXACT = '{"serial":9007199254740993,"price":1.10,"big":1e400,"b":2,"b":3,"motor":{"rpm":[1,2],"note":"a\\"}"}}';
const CONFIG = "homeassistant/sensor/garden_temperature/config";

/** Waits until the message rate of the topics below `factory` meets a condition. */
async function waitForFactoryRate(isExpected) {
  for (;;) {
    const { topics } = await getJson(url + "api/v1/topics/tree");
    if (isExpected(topics.find(({ topic }) => topic === "factory").messages_per_second)) return;
    await sleep(250);
  }
}

/** Publishes retained messages, and starts a camera and a thermometer. Returns a function that stops them. */
async function publish() {
  const connect = (clientId) => mqtt.connectAsync(broker, { clientId });
  const clients = await Promise.all(["plant", "camera", "thermometer"].map(connect)), [plant, camera, thermometer] = clients;
  for (let i = 0; i < 2400; i++) plant.publish(`factory/hall${i % 2 ? 7 : 0}/sensor${i >> 1}`, "running", { retain: true });
  plant.publish("home/log", "word ".repeat(2000), { retain: true });
  await plant.publishAsync(CONFIG, EXACT, { retain: true, qos: 1 });
  await waitForFactoryRate((rate) => rate > 0);
  const timers = [setInterval(() => camera.publish("home/camera", Buffer.alloc(900)), 20),
    setInterval(() => thermometer.publish("home/temperature", (21 + Math.sin(Date.now() / 2000)).toFixed(2)), 300)];
  return () => {
    timers.forEach(clearInterval);
    return Promise.all(clients.map((client) => client.endAsync(true)));
  };
}

async function browse(page) {
  // The retained messages count in the rates for up to 15 seconds, and the page can pause its updates for 10 more.
  await waitForFactoryRate((rate) => rate === 0);
  await page.open(url + "#topics");
  await page.shows(/2,404 topics[^]*camera\s+900 bytes, binary[^]*… 10,000 bytes/);
  await page.click(".branch", "factory");
  await page.shows(/hall0\s+1,200 topics\s+hall7\s+1,200 topics/);
  await page.click(".branch", "hall7");
  await page.shows(/sensor0\s+running[^]*\b100 of 1,200 shown/);
  await page.click("button", "Show more");
  await page.shows("1,000 of 1,200 shown");
  await page.click(".branch", "hall7");

  await page.click("label", "List");
  await page.click("th button", "Messages/s");
  await page.until("the camera first", () => document.querySelector("tbody a").textContent === "home/camera");
  await page.press("/");
  await page.type("hall7");
  await page.shows('1,200 topics match "hall7"');
  await page.type("7");
  await page.shows('No topic matches "hall77"');
  await page.call(() => document.activeElement.select());
  await page.type("+/#");
  await page.shows('2,404 topics match "+/#"');
}

async function inspect(page) {
  await page.open(url + "#topics/" + encodeURIComponent("home/temperature"));
  await page.shows(/Value[^]*Recent values\s+[\d:]+\s+2\d\.\d\d\s+thermometer/);
  await page.open(url + "#topics/" + encodeURIComponent(CONFIG));
  await page.shows(/Retained[^]*serial\s+9007199254740993\s+price\s+1\.10\s+big\s+1e400\s+b\s+2\s+b\s+3\s+motor\s+rpm\s+\[1, 2\]/);
  const indents = await page.call(() => ["motor", "rpm"].map((key) => [...document.querySelectorAll(".indented dt")]
    .find((term) => term.textContent === key).getBoundingClientRect().left));
  assert(indents[0] < indents[1], `nested JSON is not indented: ${indents}`);
  await page.click(".current button", "Raw");
  assert.equal(await page.until("the raw payload", () => document.querySelector("dialog pre").textContent), EXACT);
  await page.click("dialog button", "Done");
  await page.click("button", "Delete retained");
  await page.shows(`1 retained message with ${EXACT.length}\u00a0bytes is lost.`);
  await page.click("dialog button.main");
  await page.until("the empty message", () => document.querySelector(".current .payload").textContent === "empty");
}

async function decodeSparkplug(page) {
  const edge = await mqtt.connectAsync(broker, { clientId: "edge" });
  const send = (topic, name, retain) => edge.publishAsync(topic,
    fs.readFileSync(`${__dirname}/../../../../sdk/tests/sdk/sparkplug/${name}.bin`), { qos: 1, retain });
  const show = async (topic, name) => {
    await send(topic, name, false);
    await page.open(url + "#topics/" + encodeURIComponent(topic));
  };
  await show("spBv1.0/plant/NBIRTH/meter", "scalars");
  await page.shows(/UInt64\s+18446744073709551615\s+Float\s+21\.3\s[^]*Sparkplug B, sequence number 3/);
  await show("spBv1.0/plant/NBIRTH/mill", "structures");
  await page.shows(/motor\s+rpm\s+-900[^]*t \(historical\)\s+3/);
  await show("acme/spBv1.0/plant/NDATA/edge", "data");
  await page.shows(/alias 7\s+65531[^]*without a birth certificate/);
  await send("acme/$sparkplug/certificates/spBv1.0/plant/NBIRTH/edge", "birth", true);
  await page.shows(/Hall\/Temperature\s+-5/);
  await page.call(() => document.querySelector("input[type=search]").select());
  await page.type("spBv1.0");
  await page.shows("4 topics match");
  await page.capture("topic-sparkplug");
  await edge.endAsync();
}

async function receive(page) {
  await page.open(url + "#messages");
  await page.shows(/connected to ws:/);
  await page.tabTo("Topic filter");
  await page.type("home/#");
  await page.press("Enter");
  await page.shows(/home\/camera\s+900 bytes, binary/);
  await page.click("button", "Pause");
  await page.click("button[aria-label='Raw payload of home/camera']");
  await page.shows("0378  00 00 00 00 00 00 00 00\n0380  00 00 00 00\n");
}

/** Submits a form with these values, or these states of its checkboxes. */
const submit = (page, selector, values) => page.call((selector, values) => {
  const form = document.querySelector(selector);
  for (const [name, value] of Object.entries(values)) form.elements[name][value === true ? "checked" : "value"] = value;
  form.requestSubmit();
}, selector, values);

async function subscribe(page, sensor) {
  await page.click("dialog button", "Done");
  await page.click("button", "Resume");
  await page.click("button[aria-label='Unsubscribe from home/#']");
  await submit(page, "form.add", { filter: "$share/group/notes" });
  await page.shows("The broker rejected the subscription to $share/group/notes");
  await sensor.publishAsync("notes/kept", "Old", { qos: 1, retain: true });
  await submit(page, "form.add", { filter: "notes/#" });
  await page.shows(/notes\/kept\s+Old/);
  const chips = await page.call(() => [...document.querySelectorAll(".chips li")].map((chip) => chip.textContent));
  assert.deepEqual(chips, ["3notes/#×"], "a rejected subscription is gone, and no label is used twice");

  await submit(page, "form.publisher", { topic: "notes/kept", payload: "", retain: true });
  await page.shows(/An empty retained message deletes the value[^]*1 retained message with 3\sbytes is lost/);
  await page.click("dialog button.main");
  await page.shows("notes/kept has no retained message now.");

  for (let i = 0; i < 200; i++) sensor.publish("notes/filler", "x");
  await sensor.publishAsync("notes/" + "long".repeat(200), '{"Levels":[5,7,9]}');
  await page.shows(/Only the latest 200 of [\d,]+ messages[^]*Levels\s+\[5, 7, 9\]/);
  // The focus is still in the field for the topic filter, where a slash is text.
  await page.press("Escape");
  await page.press("/");
  await page.type(" LEVELS ");
  await page.until("one message", () => document.querySelectorAll(".stream li a").length === 1);
  await page.send("Emulation.setDeviceMetricsOverride", { width: 1280, height: 800, deviceScaleFactor: 1, mobile: false });
  const [height, width] = await page.call(() =>
    [document.querySelector(".stream li").offsetHeight, document.querySelector(".stream .payload").offsetWidth]);
  assert(height < 200 && width > 300, `the row is ${height} px tall, and its payload ${width} px wide`);
}

async function limitExpiry(page) {
  const isTooLong = (days) => page.call((days) => {
    const { expiry, unit } = document.querySelector("form.publisher").elements;
    expiry.value = days;
    unit.value = "86400";
    unit.dispatchEvent(new Event("change"));
    return expiry.validity.rangeOverflow;
  }, days);
  assert.deepEqual([await isTooLong(49_710), await isTooLong(99_999)], [false, true]);
}

async function declare(name, settings) {
  const headers = { Authorization: "Bearer " + process.env.ADMIN_TOKEN, "Content-Type": "application/json" };
  const response = await fetch(`${url}api/v1/streams/${name}`, { method: "PUT", headers, body: JSON.stringify(settings) });
  assert(response.ok, await response.text());
}

async function chartStoredValues(page, sensor) {
  const send = (payload) => sensor.publishAsync("tank/level", String(payload), { qos: 1 });
  await declare("older", { topics: ["tank/#"] });
  // An expired message only stays stored behind one that has not expired.
  await send(2);
  const brief = await mqtt.connectAsync(broker, { protocolVersion: 5 });
  await brief.publishAsync("tank/level", "1", { qos: 1, properties: { messageExpiryInterval: 1 } });
  await brief.endAsync();
  await declare("split", { topics: ["tank/#"], partitions: 4 });
  await Promise.all(Array.from({ length: 1200 }, (_, i) => send({ 333: -40, 777: 500, 1199: 99 }[i] ?? 20 + i % 3)));
  const showsValue = (value) => page.until("the value " + value, (value) => document.querySelector(".key b").textContent === value, value);

  await page.open(`${url}#topics/${encodeURIComponent("tank/level")}/split`);
  await page.shows("1,200 messages from the stream split. The chart has the lowest, highest and last value");
  await showsValue("99");
  const [low, high] = await page.call(() => [".low", ".high"].map((end) => +document.querySelector(end).textContent));
  assert(low <= -40 && high >= 500, `the axis from ${low} to ${high} lacks an extreme`);
  for (const value of ["7.50", "8"]) {
    await send(value);
    await showsValue(value);
  }
  await page.shows("1,202 messages from the stream split.");

  while ((await getJson(url + "api/v1/streams/older/messages?limit=2")).messages[1].payload === "1") await sleep(100);
  for (const [address, button] of [["#streams/older", ".feed button"], ["#topics/tank%2Flevel/older", ".stored:not([hidden]) button"]]) {
    await page.call(() => document.querySelector("#notice").replaceChildren());
    await page.open(url + address);
    await page.click(button, "Export");
    await page.shows("It has 1,203 messages. Left out: 1 expired message.");
  }
}

async function main() {
  const stop = await publish(), sensor = await mqtt.connectAsync(broker, { clientId: "sensor" });
  await withPage(async (page) => {
    await page.look({});
    for (const step of [browse, inspect, decodeSparkplug, receive, subscribe, limitExpiry, chartStoredValues]) await step(page, sensor);
    assert.deepEqual(page.output, []);
  });
  await stop();
  await sensor.endAsync(true);
  console.log("ok");
}

main().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
