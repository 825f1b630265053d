// Manages users and rules in the dashboard of a new broker, with the keyboard only.
//
// Arguments: directory for screenshots, and URL of the dashboard.
"use strict";
const fs = require("node:fs");
const path = require("node:path");
const { withPage } = require("./chromium.cjs");

const [screenshots, url] = process.argv.slice(2);
fs.mkdirSync(screenshots, { recursive: true });

withPage(async (page) => {
  const activate = async (name) => {
    await page.tabTo(name);
    await page.press("Enter");
  };
  const closed = () => page.until("no dialog", () => !document.querySelector("dialog"));
  const enabled = () => page.until("an enabled button", () => !document.querySelector("dialog .main").disabled);
  const capture = async (name) => {
    for (const [suffix, look] of [["phone", { phone: true }], ["dark", { dark: true }], ["light", {}]]) {
      await page.look(look);
      const width = await page.call(() => document.documentElement.scrollWidth);
      if (look.phone && width > 390) throw new Error(`${name} is wider than a phone`);
      await page.screenshot(path.join(screenshots, `${name}-${suffix}.png`));
    }
  };
  await page.look({});
  await page.open(url + "#users");
  await page.shows("No users.");
  await activate("Add user …");
  await page.shows("clients without a valid login are disconnected");
  await page.type("ada");
  await page.tabTo("Password");
  await page.type("secret");
  await capture("users-add");
  await page.press("Enter");
  await closed();
  // The first user makes a token necessary. This tab has it, also after a reload.
  await page.shows(/ada\s+Managed/);
  await page.send("Page.reload");
  await page.shows(/ada\s+Managed/);
  await capture("users");

  await activate("Access rules");
  await page.shows("No rules.");
  await activate("Add rule …");
  await page.shows("may only use topics that a rule allows");
  await page.tabTo("User name");
  await page.type("ada");
  await page.tabTo("Topic filter");
  await page.type("home/#/lamp");
  await page.press("Enter");
  await page.shows("is not a topic filter");
  await enabled();
  await capture("rules-add");
  await page.call(() => { document.querySelector("[name=topic]").value = "home/#"; });
  await page.press("Enter");
  await closed();
  await page.shows("Managed rule 1");
  await capture("rules");

  // Another operator changes something while the dialog is open.
  await activate("Delete rule 1");
  await page.shows("may use all topics");
  await page.call(async () => (await import("./api.js")).post("users", { name: "bob", password: "secret" }));
  await activate("Delete");
  await page.shows("the change was not applied");
  await enabled();
  await page.press("Enter");
  await page.shows("No rules.");

  await page.open(url + "#users");
  await page.shows(/bob\s+Managed/);
  await activate("Password of bob");
  await page.type("other");
  await page.press("Enter");
  await page.shows("Password changed.");
  await page.shows(/Version\s5/);
  await activate("Delete bob");
  await activate("Delete");
  await page.until("no bob", () => !document.querySelector("table").innerText.includes("bob"));
  const errors = page.output.filter((line) => !/status of (400|409)/.test(line));
  if (errors.length) throw new Error(errors.join("\n"));
}).then(() => console.log("ok"), (error) => {
  console.error(error);
  process.exit(1);
});
