// Manages users, rules and tokens in the dashboard of a new broker, mostly with the keyboard.
//
// Arguments: URL of the dashboard and MQTT URL of the broker.
"use strict";
const assert = require("node:assert/strict");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const mqtt = require("mqtt");
const { withPage } = require("./chromium.cjs");

const [url, broker] = process.argv.slice(2);

const connect = (username, password) => mqtt.connectAsync(broker, { username, password, reconnectPeriod: 0 });
const logIn = async (username, password) => (await connect(username, password)).endAsync();
const request = (method, route, body, token = process.env.ADMIN_TOKEN) => fetch(new URL("api/v1/" + route, url),
  { method, headers: { Authorization: "Bearer " + token, "Content-Type": "application/json" }, body: JSON.stringify(body) });

/** Sends a request as another operator would. */
async function colleague(method, route, body) {
  const response = await request(method, route, body);
  assert.equal(response.status, 200, `${method} ${route}`);
  return response.json();
}

const closed = (page) => page.until("no dialog", () => !document.querySelector("dialog"));
const opened = (page) => page.until("a dialog", () => !!document.querySelector("dialog[open]"));
const press = (page, label) => page.click("dialog[open] form:not([aria-busy]) footer button", label);
const lacks = (page, text) => page.until("no " + text, (text) => document.querySelector("main table")?.innerText.includes(text) === false, text);
const set = (page, selector, value) => page.call((selector, value) => {
  const input = document.querySelector(selector);
  input.value = value;
  for (const type of ["input", "change"]) input.dispatchEvent(new Event(type, { bubbles: true }));
}, selector, value);

/** Opens the dialog of an action, after its button has appeared. */
async function open(page, name) {
  await closed(page);
  await page.until(name, (name) => [...document.querySelectorAll("main button")].some((one) => (one.ariaLabel ?? one.textContent) === name), name);
  await page.activate(name);
  await opened(page);
}

/** Returns the secret that a dialog shows once, and closes the dialog. */
async function takeSecret(page) {
  const secret = await page.until("a secret", () => document.querySelector("dialog[open] pre")?.textContent);
  await press(page, "Done");
  await closed(page);
  return secret;
}

async function addUser(page) {
  await page.shows("No users.");
  await open(page, "Add user …");
  await page.shows("clients without a valid login are disconnected");
  await page.type("ada");
  await page.tabTo("Password");
  await page.type("secret");
  // An unrelated change is no conflict.
  await colleague("POST", "users", { name: "nevada", generate: true });
  await page.press("Enter");
  await page.shows(/\bada\s+Managed/);
  // The first user leaves this tab signed in.
  await page.send("Page.reload");
  await page.shows(/\bada\s+Managed/);
  await page.enter("User name", " NEV ");
  await page.until("one user", () => document.querySelectorAll("main tr[data-id]").length === 1);
  await page.shows("nevada");
  await set(page, "main input[type=search]", "");
  await page.shows(/\bada\s+Managed/);
}

async function changeRules(page) {
  await page.activate("Access rules");
  await page.shows("No rules.");
  await open(page, "Add rule …");
  await page.shows("may only use topics that a rule allows");
  await page.enter("User name", "ada");
  await page.enter("Topic filter", "home/#/lamp");
  await page.press("Enter");
  await page.shows("is not a topic filter");
  await set(page, "[name=topic]", "home/#");
  await press(page, "Add");
  await page.shows("Managed rule 1");

  await colleague("POST", "acl", { clients: "user", user: "nevada", access: "read", topic: "desert/ada" });
  await colleague("POST", "acl", { clients: "all", access: "read", topic: "news" });
  await page.open(url + "#users");
  await page.click("a[aria-label='Rules of ada']");
  await page.shows(/Rules that apply to ada[^]*home\/#[^]*All clients/);
  await lacks(page, "desert");

  // The rule becomes the last one while the dialog is open, which has not warned of that.
  await open(page, "Delete rule 1");
  for (const id of [2, 3]) await colleague("DELETE", "acl/" + id);
  await press(page, "Delete");
  await page.shows(/Someone else has changed the rules[^]*may use all topics/);
  assert.equal((await colleague("GET", "acl")).total, 1);
  await press(page, "Delete");
  await page.shows("Rule deleted.");
  await page.open(url + "#users");
}

async function editUser(page) {
  await colleague("PATCH", "users/ada", { attributes: { fw: "1", room: "7", site: "north" } });
  await open(page, "Edit ada");
  await page.enter("Value of attribute 1", "2");
  await set(page, "[aria-label='Value of attribute 2']", "");
  await set(page, "[name=expires]", "2099-06-15T12:00");
  await page.click("dialog button", "Add attribute");
  for (const [name, value, problem] of [["vip", "", "vip needs a value"], ["site", "b", "site can only have one value"], ["", "", null]]) {
    await set(page, "[aria-label='Name of attribute 4']", name);
    await set(page, "[aria-label='Value of attribute 4']", value);
    if (!problem) break;
    await press(page, "Save");
    await page.shows(problem);
  }
  await colleague("PATCH", "users/ada", { attributes: { fw: "3", site: "south" } });
  await press(page, "Save");
  await page.shows('Someone else has changed this user: fw is now "3".');
  await press(page, "Save");
  await page.shows(/fw=2\s+site=south\s+Expires 15 Jun 2099/);
  await page.enter("Attribute, such as fw=1.*", "site=s*");
  await lacks(page, "nevada");
  assert.equal(await page.call(() => location.hash), "#users?attribute=site%3Ds*");
  await page.open(url + "#users?attribute=site%3Dnorth");
  await page.shows("Nothing matches.");
  await set(page, "input[aria-label^=Attribute]", "");
  await page.shows("nevada");
}

async function rotatePassword(page) {
  const device = await connect("ada", "secret"), ended = new Promise((resolve) => device.once("close", resolve));
  await open(page, "Set password ada");
  await page.shows("1 connected client");
  await page.tabTo("Generate a password");
  await page.press("Space");
  await set(page, "[name=overlap]", "3600");
  await press(page, "Set password");
  const password = await takeSecret(page);
  await set(page, "main select", "true");
  await lacks(page, "nevada");
  await page.shows(/Has not used the new password yet\s+Old password works until/);
  await open(page, "End old password ada");
  await page.shows("Disconnects 1 client with the old password");
  await press(page, "End old password");
  await ended;
  await logIn("ada", password);
  await set(page, "main select", "");

  await colleague("POST", "acl?confirm=true", { clients: "all", access: "read", topic: "news" });
  await colleague("POST", "acl", { clients: "user", user: "nevada", access: "read", topic: "desert" });
  await open(page, "Set password nevada");
  await page.enter("New password", "too late");
  await colleague("POST", "users/nevada", { generate: true });
  await press(page, "Set password");
  await page.shows("changed its password");
  await page.click("dialog button", "Cancel");
  await page.shows(/nevada\s+Managed[^]*Changed/);
  await open(page, "Delete nevada");
  await page.shows("Deletes 0 sessions with 0 queued messages, and 1 managed rule.");
  await press(page, "Delete");
  await lacks(page, "nevada");
}

async function importUsers(page, file) {
  async function choose(text) {
    fs.writeFileSync(file, text);
    await page.call(() => document.querySelector("[type=file]").dispatchEvent(new Event("click")));
    const { result } = await page.send("Runtime.evaluate", { expression: "document.querySelector('[type=file]')" });
    await page.send("DOM.setFileInputFiles", { objectId: result.objectId, files: [file] });
    await press(page, "Review");
  }
  await page.send("Page.setDownloadBehavior", { behavior: "deny" });
  // Collects the downloads, and loses the response to the first import.
  await page.call(() => {
    const create = URL.createObjectURL, send = fetch;
    let isLost = false;
    globalThis.saved = [];
    URL.createObjectURL = (blob) => {
      globalThis.saved.push(blob);
      return create(blob);
    };
    globalThis.fetch = async (address, options) => {
      const response = await send(address, options);
      if (isLost || !address.includes("users/import")) return response;
      isLost = true;
      throw new TypeError("lost");
    };
  });
  await open(page, "Import users …");
  await page.enter("Or its text", "name\n\nada");
  await press(page, "Review");
  await page.shows("line 3, column 1 (name): the user exists already");
  await set(page, "[name=existing]", "skip");
  const text = 'sep=;\nName;Password;\nada;other;\n\neve;"ä;""b";\npump;;\n';
  await choose(text + "eve;again;\n");
  await page.shows("users.csv: line 7, column 1 (name): the user is also in line 5");
  await choose(text);
  await page.shows(/2 new, 0 changed, 0 unchanged, 1 skipped[^]*1 generated password/);
  await colleague("POST", "users", { name: "unrelated", generate: true });
  await press(page, "Import");
  await page.shows("The users may exist now, so keep passwords.csv.");
  await press(page, "Import");
  await page.shows("2 users imported.");
  await press(page, "Done");

  const saved = await page.call(() => Promise.all(globalThis.saved.map(async (blob) => [...new Uint8Array(await blob.arrayBuffer())])));
  assert.equal(saved.length, 1);
  await logIn("pump", Buffer.from(saved[0]).toString().match(/^\ufeffname,password\npump,(\w{28})\n$/)[1]);
  await logIn("eve", 'ä;"b');
}

async function manageTokens(page) {
  await page.open(url + "#tokens");
  await open(page, "Add token …");
  await page.type("backend");
  await set(page, "[name=role]", "publish");
  await set(page, "[name=topics]", "pumps/+/set \n\nvalves/#");
  await set(page, "[name=expires]", "2099-06-15T12:00");
  await press(page, "Add");
  const token = await takeSecret(page);
  const publish = async (topic) => (await request("POST", "publish", { topic }, token)).status;
  assert.deepEqual([await publish("pumps/1/set"), await publish("lamps")], [200, 403]);
  await page.shows(/backend\s+publish\s+pumps\/\+\/set\s+valves\/#\s+Expires 15 Jun 2099/);
  assert.ok(!await page.call((token) => document.body.innerHTML.includes(token), token));
  await open(page, "Revoke backend");
  await press(page, "Revoke");
  await page.shows("Token revoked.");
  assert.equal(await publish("pumps/1/set"), 401);
}

const directory = fs.mkdtempSync(path.join(os.tmpdir(), "users-"));
withPage(async (page) => {
  await page.look({});
  await page.open(url + "#users");
  await addUser(page);
  await changeRules(page);
  await editUser(page);
  await rotatePassword(page);
  await importUsers(page, path.join(directory, "users.csv"));
  await manageTokens(page);
  const errors = page.output.filter((line) => !/status of (400|428)/.test(line));
  // The conflict of two passwords is the only other error.
  if (errors.length !== 1 || !/status of 409/.test(errors[0])) throw new Error(errors.join("\n"));
}).finally(() => fs.rmSync(directory, { recursive: true })).then(() => console.log("ok"), (error) => {
  console.error(error);
  process.exit(1);
});
