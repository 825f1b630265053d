// Handles the dead letters of the webhook `app`, which has two partitions, and whose server rejects each message.
//
// Arguments: URL of the dashboard and MQTT URL of the broker.
"use strict";
const assert = require("node:assert");
const mqtt = require("mqtt");
const { withPage } = require("./chromium.cjs");

const [url, broker] = process.argv.slice(2);

withPage(async (page) => {
  const pump = await mqtt.connectAsync(broker);
  for (const topic of ["up/flow", "up/level", "up/pressure"]) await pump.publishAsync(topic, "1", { qos: 1 });
  await page.look({});
  await page.open(url + "#bridges");
  await page.shows("3 dead letters");
  await page.click("button", "Retry now");
  await page.shows("Retrying app");
  await page.click("a.button", "3 dead letters");
  await page.shows(/skipped by app[^]*By partition, oldest first in each[^]*the server answered 400[^]*partition \d/);
  await page.activate("Delete up/flow");
  await page.click("dialog .main");
  await page.shows("1 dead letter deleted.");
  await page.click("button", "Delete all …");
  await page.shows("This deletes 2 dead letters");
  await page.click("dialog .main");
  await page.shows("No dead letters.");
  assert.deepEqual(page.output, []);
  console.log("ok");
}).then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
