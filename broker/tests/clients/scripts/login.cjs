// Logs in to the dashboard with the link from the broker's start, and with that from `dunlin dashboard`.
//
// Arguments: URL of the dashboard, and the two links.
"use strict";
const { withPage } = require("./chromium.cjs");

const [url, printed, link] = process.argv.slice(2);

async function logIn(page, link) {
  await page.open(link);
  await page.shows("Live");
  const address = await page.call(() => location.href);
  if (address !== url) throw new Error(`the address is ${address}`);
}

withPage(async (page) => {
  await page.look({});
  await page.open(url);
  await page.shows("Sign in");
  await logIn(page, printed);
  await page.click("button", "Sign out");
  await page.shows("Signed out.");
  await page.open(printed);
  await page.shows(/already used or has expired[^]*dunlin dashboard/);
  await logIn(page, link);
  // Other pages of the dashboard use the same token in this browser tab.
  await page.open(url + "#clients");
  await page.shows("No clients.");
}).then(() => console.log("ok"), (error) => {
  console.error(error);
  process.exit(1);
});
