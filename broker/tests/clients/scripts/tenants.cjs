// Follows a tenant that has reached its quota to its clients, topics and presence. Fails if the browser's console shows anything.
//
// Arguments: URL of the dashboard and MQTT URL of the broker.
"use strict";
const assert = require("node:assert");
const mqtt = require("mqtt");
const { withPage } = require("./chromium.cjs");

const [url, broker] = process.argv.slice(2);

/** Finds the topic of a tenant's device, charts a JSON field, and reads why the device is offline. */
async function findDevice(page) {
  const meter = await mqtt.connectAsync(broker, { clientId: "meter/1", username: "bob@zenith", reconnectPeriod: 0 });
  let volts = 220;
  const timer = setInterval(() => meter.publish("meter-1", JSON.stringify({ amps: 2, line: { volts: volts++ } })), 300);
  await page.enter("Search topics", "meter");
  await page.shows('1 topic matches "meter"');
  await page.click("a", "$tenant/zenith/meter-1");
  await page.shows("line.volts");
  await page.tabTo("Field in the chart");
  await page.press("l");
  await page.until("a chart of the field", () => document.querySelector(".topic .key b").textContent >= 220);
  await page.enter("Search topics", "");
  await page.shows(/\$tenant\s+2 topics[^]*acme[^]*manual[^]*zenith/);
  await page.screenshot("topic-field");
  clearInterval(timer);
  meter.stream.destroy();

  await page.open(url + "#presence");
  await page.shows(/meter\/1\s+Offline\s+Connection lost/);
  await page.click("a", "meter/1");
  await page.shows(/Last seen[^]*Connection lost/);
  await page.screenshot("last-seen");
  assert.deepEqual(page.output.filter((line) => !/status of 404/.test(line)), []);
}

async function addTenant(page) {
  await page.open(url + "#tenants");
  await page.click("button", "Add tenant");
  await page.enter("TOML", '[[tenants]]\nname = "nadir"');
  for (const label of ["Review", "Apply", "Done"]) await page.click("dialog[open] button", label);
  await page.click("a", "nadir");
  await page.click("a", "Show settings");
  await page.shows(/tenants\.nadir\s+Managed/);
}

withPage(async (page) => {
  const pump = await mqtt.connectAsync(broker, { clientId: "pump", username: "ada@acme" });
  await pump.publishAsync("hall/manual", "x".repeat(2000), { qos: 1, retain: true });
  await page.look({});
  await page.open(url);
  await page.shows(/The tenant acme has reached a quota\s+View tenant\s+Details\s+(?!The tenant)\w/);
  await page.activate("Details");
  await page.shows("The tenant acme has reached max_stored_bytes");
  for (const [link, expected] of [["Show clients", "$tenant/acme/pump"], ["Show topics", "$tenant/acme/hall/manual"]]) {
    await page.call(() => { location.hash = "#tenants/acme"; });
    await page.shows(/acme\s+1 of 5[^]*Storage full\s+zenith\s+0[^]*Working/);
    await page.activate(link);
    await page.shows(expected);
  }
  assert.deepEqual(page.output, []);
  await pump.endAsync();
  await findDevice(page);
  await addTenant(page);
  console.log("ok");
}).then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
