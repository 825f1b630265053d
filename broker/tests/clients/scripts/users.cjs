// Manages users and rules in the dashboard of a new broker, with the keyboard only.
//
// Arguments: URL of the dashboard and MQTT URL of the broker.
"use strict";
const mqtt = require("mqtt");
const { withPage } = require("./chromium.cjs");

const [url, broker] = process.argv.slice(2);

/** Logs in with imported and generated passwords. */
async function importUsers(page) {
  const logIn = async (username, password) => (await mqtt.connectAsync(broker, { username, password, reconnectPeriod: 0 })).endAsync();
  const press = (label) => page.click("dialog button:enabled", label);
  await page.send("Page.setDownloadBehavior", { behavior: "deny" });
  await page.call(() => {
    const create = URL.createObjectURL;
    URL.createObjectURL = (blob) => create(globalThis.saved = blob);
  });
  await page.activate("Import …");
  for (const [csv, expected] of [["name,pasword\neve,x", "needs a header"], ["name\nada", "ada exists already"],
    ["user_id,password_hash,salt\neve,ab,cd", "files from EMQX"],
    ['Name;Password\neve;"ä;""b"\npump;', /2 new[^]*1 generated password/]]) {
    await page.enter("CSV", csv);
    await press("Review");
    await page.shows(expected);
    await page.until("an enabled button", () => !document.querySelector("dialog .main").disabled);
  }
  await page.capture("users-import");
  await press("Import");
  await page.shows("2 users imported.");
  await logIn("eve", 'ä;"b');
  await logIn("pump", (await page.call(() => globalThis.saved.text())).match(/"pump",(\w{28})/)[1]);

  await page.shows(/pump\s+Managed[^]*Version\s7/);
  await page.activate("Password of eve");
  await page.activate("Generate password");
  const password = await page.call(() => document.querySelector("dialog pre").textContent);
  await page.screenshot("users-generate");
  await press("Change");
  await page.shows("Password changed.");
  await logIn("eve", password);
}

withPage(async (page) => {
  const closed = () => page.until("no dialog", () => !document.querySelector("dialog"));
  const enabled = () => page.until("an enabled button", () => !document.querySelector("dialog .main").disabled);
  await page.look({});
  await page.open(url + "#users");
  await page.shows("No users.");
  await page.activate("Add user …");
  await page.shows("clients without a valid login are disconnected");
  await page.type("ada");
  await page.tabTo("Password");
  await page.type("secret");
  await page.capture("users-add");
  await page.press("Enter");
  await closed();
  // The first user leaves this tab signed in.
  await page.shows(/ada\s+Managed/);
  await page.send("Page.reload");
  await page.shows(/ada\s+Managed/);
  await page.capture("users");

  await page.activate("Access rules");
  await page.shows("No rules.");
  await page.activate("Add rule …");
  await page.shows("may only use topics that a rule allows");
  await page.tabTo("User name");
  await page.type("ada");
  await page.tabTo("Topic filter");
  await page.type("home/#/lamp");
  await page.press("Enter");
  await page.shows("is not a topic filter");
  await enabled();
  await page.capture("rules-add");
  await page.call(() => { document.querySelector("[name=topic]").value = "home/#"; });
  await page.press("Enter");
  await closed();
  await page.shows("Managed rule 1");
  await page.capture("rules");

  // Another operator changes something while the dialog is open.
  await page.activate("Delete rule 1");
  await page.shows("may use all topics");
  await page.call(async () => (await import("./api.js")).post("users", { name: "bob", password: "secret" }));
  await page.activate("Delete");
  await page.shows("the change was not applied");
  await enabled();
  await page.press("Enter");
  await page.shows("No rules.");

  await page.open(url + "#users");
  await page.shows(/bob\s+Managed/);
  await page.activate("Password of bob");
  await page.type("other");
  await page.press("Enter");
  await page.shows("Password changed.");
  await page.shows(/Version\s5/);
  await page.activate("Delete bob");
  await page.activate("Delete");
  await page.until("no bob", () => !document.querySelector("table").innerText.includes("bob"));
  await importUsers(page);
  const errors = page.output.filter((line) => !/status of (400|409)/.test(line));
  if (errors.length) throw new Error(errors.join("\n"));
}).then(() => console.log("ok"), (error) => {
  console.error(error);
  process.exit(1);
});
