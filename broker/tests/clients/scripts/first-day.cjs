// Opens every page of the dashboard on a new broker without clients.
//
// Argument: URL of the dashboard.
"use strict";
const { withPage } = require("./chromium.cjs");

const [url] = process.argv.slice(2);
/** Text on each page while there is no data. */
const PAGES = {
  overview: "dunlin sub",
  alarms: "No alarms",
  clients: "No clients.",
  topics: "dunlin pub",
  messages: "Subscribe to a topic filter",
  queues: "dunlin queues add",
  streams: "dunlin streams add",
  rules: "No rules yet",
  presence: "Presence is off",
  cluster: "dunlin cluster init",
  refused: "Nothing has been refused or dropped",
  explain: "Check whether a message would be delivered",
  bridges: "No bridges, webhooks or connectors",
  users: "No users.",
  tokens: "Add token",
  bans: "No bans.",
  tenants: "No tenants yet.",
  audit: "No entries yet.",
  settings: "admin.address",
};

withPage(async (page) => {
  await page.look({});
  for (const [name, text] of Object.entries(PAGES)) {
    await page.open(`${url}#${name}`);
    await page.shows(text);
    await page.screenshot(`${name}-first-day`);
  }
  if (page.output.length) throw new Error("unexpected console output:\n" + page.output.join("\n"));
}).then(() => console.log("ok"), (error) => {
  console.error(error);
  process.exit(1);
});
