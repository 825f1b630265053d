// Logs in to the dashboard with the link from `dunlin dashboard`.
//
// Arguments: URL of the dashboard, and the link.
"use strict";
const { withPage } = require("./chromium.cjs");

const [url, link] = process.argv.slice(2);

withPage(async (page) => {
  await page.look({});
  await page.open(url);
  await page.shows("Sign in");
  await page.open(link);
  await page.shows("Live");
  const address = await page.call(() => location.href);
  if (address !== url) throw new Error(`the address is ${address}`);
  // Other pages of the dashboard use the same token in this browser tab.
  await page.open(url + "#clients");
  await page.shows("No client has connected yet");
}).then(() => console.log("ok"), (error) => {
  console.error(error);
  process.exit(1);
});
