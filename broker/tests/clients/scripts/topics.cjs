// Uses the pages Topics and Messages with many topics and unusual payloads. Fails if the browser's console shows
// anything.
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
  await page.capture("topic-tree");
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
  await page.capture("topic-values");
  await page.open(url + "#topics/" + encodeURIComponent(CONFIG));
  await page.shows(/Retained[^]*serial\s+9007199254740993\s+price\s+1\.10\s+big\s+1e400\s+b\s+2\s+b\s+3\s+motor/);
  const indents = await page.call(() => ["motor", "rpm", "0"].map((key) => [...document.querySelectorAll(".indented dt")]
    .find((term) => term.textContent === key).getBoundingClientRect().left));
  assert(indents[0] < indents[1] && indents[1] < indents[2], `nested JSON is not indented: ${indents}`);
  await page.capture("topic-json");
  await page.click(".current button", "Raw");
  assert.equal(await page.until("the raw payload", () => document.querySelector("dialog pre").textContent), EXACT);
  await page.click("dialog button", "Done");
  await page.click("button", "Delete retained");
  await page.click("dialog button[value=yes]");
  await page.shows(/Latest[^]*empty/);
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
  await page.capture("message-payloads");
  await page.click("button[aria-label='Raw payload of home/camera']");
  await page.shows("0378  00 00 00 00 00 00 00 00\n0380  00 00 00 00\n");
  await page.capture("raw-payload");
}

async function main() {
  const stop = await publish();
  await withPage(async (page) => {
    await page.look({});
    for (const step of [browse, inspect, decodeSparkplug, receive]) await step(page);
    assert.deepEqual(page.output, []);
  });
  await stop();
  console.log("ok");
}

main().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
