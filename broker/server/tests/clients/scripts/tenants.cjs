// Follows a tenant that has reached its quota to its clients and topics. Fails if the browser's console shows anything.
//
// Arguments: directory for screenshots, URL of the dashboard, and MQTT URL of the broker.
"use strict";
const assert = require("node:assert");
const mqtt = require("mqtt");
const { withPage } = require("./chromium.cjs");

const [screenshots, url, broker] = process.argv.slice(2);

withPage(async (page) => {
  const pump = await mqtt.connectAsync(broker, { clientId: "pump", username: "ada@acme" });
  await pump.publishAsync("hall/manual", "x".repeat(2000), { qos: 1, retain: true });
  await page.open(url);
  await page.shows("The tenant acme has reached max_stored_bytes");
  for (const [link, expected] of [["Show clients", "$tenant/acme/pump"], ["Show topics", "$tenant/acme/hall/manual"]]) {
    await page.call(() => { location.hash = "#tenants/acme"; });
    await page.shows(/acme\s+1 of 5[^]*Storage full\s+zenith\s+0[^]*Working/);
    await page.capture(screenshots, "tenants");
    await page.activate(link);
    await page.shows(expected);
  }
  assert.deepEqual(page.output, []);
  await pump.endAsync();
  console.log("ok");
}).then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
