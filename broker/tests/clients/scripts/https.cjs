// Uses the MQTT client and the API of a dashboard that has TLS with a self-signed certificate.
//
// Argument: URL of the dashboard.
"use strict";
const { withPage } = require("./chromium.cjs");

const [url] = process.argv.slice(2);

withPage(async (page) => {
  await page.send("Security.setIgnoreCertificateErrors", { ignore: true });
  await page.look({});
  await page.open(url + "#messages");
  await page.shows(/connected to wss:/);
  await page.open(url + "#users");
  await page.shows("No users.");
  await page.activate("Add user …");
  await page.shows("clients without a valid login are disconnected");
  await page.type("ada");
  await page.tabTo("Password");
  await page.type("secret");
  await page.press("Enter");
  await page.shows(/ada\s+Managed/);
}).then(() => console.log("ok"), (error) => {
  console.error(error);
  process.exit(1);
});
