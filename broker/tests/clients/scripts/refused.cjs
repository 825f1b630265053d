// Follows a denied message and one for a failed bridge through the pages Refused, Explain, Clients and Bridges.
//
// Arguments: URL of the dashboard and MQTT URL of the broker.
"use strict";
const mqtt = require("mqtt");
const { withPage } = require("./chromium.cjs");

const [dashboard, broker] = process.argv.slice(2);
const DENIED = "water/valve/override";

async function filterRefusals(page) {
  await page.open(dashboard + "#refused");
  await page.shows("2 of 2 shown");
  await page.press("/");
  await page.type("nobody");
  await page.shows("No matching entries.");
  await page.until("the filter in the address", () => location.hash === "#refused?client=nobody");
  await page.open(dashboard + "#refused?reason=Publish+denied");
  await page.shows(/pump[^]*127\.0\.0\.1[^]*acl:2[^]*1 of 1 shown/);
  await page.call(() => document.querySelector(".refused .action a").click());
  await page.shows(/Stopped at "[^]*Not reached/);
}

async function traceDeniedMessage(page, pump) {
  await page.open(dashboard + "#clients/pump");
  await page.shows("Subscriptions");
  await page.call(() => [...document.querySelectorAll(".panel button")].find((it) => it.textContent === "Trace").click());
  const timer = setInterval(() => pump.publish(DENIED, "open", { qos: 1 }), 200);
  await page.shows(/PUBACK sent, id \d+\s+denied: \S*acl:2/);
  clearInterval(timer);
  await page.screenshot("trace-denied");
}

async function main() {
  const pump = await mqtt.connectAsync(broker, { clientId: "pump", protocolVersion: 4 });
  for (const topic of [DENIED, "$SYS/mine", "up/flow"]) await pump.publishAsync(topic, "1", { qos: 1 });
  await withPage(async (page) => {
    await page.look({});
    await filterRefusals(page);
    await traceDeniedMessage(page, pump);
    await page.open(dashboard + "#explain/pump/up%2Fflow/publish");
    await page.shows('Stopped at "Bridges and webhooks": Bridge "cloud" is not connected');
    await page.open(dashboard + "#explain//flow/publish/ada");
    await page.shows(/as user ada[^]*no rule allows/);
    await page.open(dashboard + "#bridges");
    await page.shows(/Not connected[^]*1 of 500[^]*Last success\s+never/);
    if (page.output.length) throw new Error("unexpected console output:\n" + page.output.join("\n"));
  });
  await pump.endAsync();
  console.log("ok");
}

main().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
