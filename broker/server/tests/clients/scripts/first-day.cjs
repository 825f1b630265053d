// Opens every page of the dashboard on a new broker without clients.
//
// Arguments: directory for screenshots, and URL of the dashboard.
"use strict";
const fs = require("node:fs");
const { withPage } = require("./chromium.cjs");

const [screenshots, url] = process.argv.slice(2);
/** Text on each page while there is no data. */
const PAGES = {
  overview: "dunlin sub",
  alarms: "No alarms",
  clients: "No client has connected yet",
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
  settings: "admin.address",
};

withPage(async (page) => {
  fs.mkdirSync(screenshots, { recursive: true });
  await page.look({});
  for (const [name, text] of Object.entries(PAGES)) {
    await page.open(`${url}#${name}`);
    await page.shows(text);
    await page.screenshot(`${screenshots}/${name}-first-day.png`);
  }
  if (page.output.length) throw new Error("unexpected console output:\n" + page.output.join("\n"));
}).then(() => console.log("ok"), (error) => {
  console.error(error);
  process.exit(1);
});
