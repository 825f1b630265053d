// Bans and unbans from a client's panel, a problem and the page Bans, with the role operate.
//
// Arguments: URL of the dashboard, MQTT URL of the broker, and the start of the tokens.
"use strict";
const assert = require("node:assert");
const mqtt = require("mqtt");
const { withPage } = require("./chromium.cjs");

const [url, broker, token] = process.argv.slice(2);
const BANNED = { code: 0x8a };
const connect = (clientId, password = "secret") =>
  mqtt.connectAsync(broker, { clientId, username: "ada", password, protocolVersion: 5, reconnectPeriod: 0 }, false);
const choose = (page, name, value) => page.until(`the field ${name}`, (name, value) => {
  const select = document.querySelector(`dialog [name=${name}]`);
  select.value = value;
  return select.dispatchEvent(new Event("change"));
}, name, value);
const api = (role, path, body) => fetch(url + "api/v1/" + path, { method: body ? "POST" : "GET", body: JSON.stringify(body),
  headers: { Authorization: `Bearer ${token} as ${role}`, "Content-Type": "application/json" } });
const go = (page, hash) => page.call((hash) => { location.hash = hash; }, hash);

async function submit(page, notice) {
  await page.click("dialog button.main");
  await page.shows(notice);
  await page.until("no dialog", () => !document.querySelector("dialog"));
}

async function banFromPanel(page) {
  await connect("pump/7");
  await go(page, "clients/pump%2F7");
  await page.shows("Keep alive");
  await page.click(".panel button", "Ban");
  await choose(page, "kind", "device");
  await page.enter("Reason (optional)", "Floods the broker");
  await submit(page, "pump/7@127.0.0.1 was banned.");
  await assert.rejects(connect("pump/7"), BANNED);
}

async function banFromList(page) {
  await go(page, "bans");
  await page.shows(/Floods the broker\s+operate[^]*In (\d\d\smin|1\sh)/);
  await page.activate("Add ban …");
  await choose(page, "kind", "address");
  await page.enter("Value", "..");
  await page.press("Enter");
  await page.shows("not an IP address");
  await choose(page, "kind", "client");
  await choose(page, "seconds", "");
  await submit(page, /Never/);
}

async function startBan(page, kind, value) {
  await page.click("main button", "Add ban");
  await choose(page, "kind", kind);
  await page.enter("Value", value);
  await page.click("dialog button.main");
}

async function keepPermanentBan(page) {
  await startBan(page, "client", "..");
  await page.shows(/Already banned permanently[^]*Press Ban again/);
  await page.click("dialog button", "Cancel");
  const { bans } = await (await api("read", "bans")).json();
  assert.equal(bans.find(({ value }) => value === "..").until_at, null);
}

async function banPattern(page) {
  await connect("cp-1");
  await startBan(page, "client", "cp-*");
  await page.shows("1 matching client, 1 connected.");
  await connect("cp-2");
  await submit(page, /client_id=cp-\S+ was banned/);
  await assert.rejects(connect("cp-3"), BANNED);
  await page.click('button[aria-label^="Unban client_id="]');
  await submit(page, "was unbanned.");
  await connect("cp-3");
}

async function showWarning(page) {
  assert((await api("admin", "users", { name: "bob@acme", password: "a long secret" })).ok);
  await startBan(page, "user", "bob");
  await page.shows(/bob was banned[^]*does not apply to the users of tenants/);
  await page.click("dialog button", "Done");
}

async function unban(page) {
  await go(page, "bans");
  for (const value of ["..", "pump/7@127.0.0.1", "bob"]) {
    await page.click(`button[aria-label="Unban ${value}"]`);
    await submit(page, value + " was unbanned.");
  }
  await page.shows("No bans.");
  await connect("pump/7");
}

async function banFromProblem(page) {
  await go(page, "overview");
  const timer = setInterval(() => connect("guesser", "wrong").catch(() => {}), 200);
  await page.shows("Ban address");
  await page.capture("ban-problem");
  await page.click(".attention button", "Ban address");
  clearInterval(timer);
  await submit(page, "127.0.0.1 was banned.");
  // The broker closes connections from a banned address without a CONNACK.
  await assert.rejects(connect("other"));
}

withPage(async (page) => {
  await page.look({});
  await page.open(`${url}#token=${encodeURIComponent(token + " as operate")}`);
  await page.shows("role operate");
  for (const step of [banFromPanel, banFromList, keepPermanentBan, banPattern, showWarning, unban, banFromProblem]) await step(page);
  // Browsers always log the responses for the invalid address, for questions, and for the client whose session the ban has ended.
  assert.deepEqual(page.output.filter((line) => !/(400|428).*\/bans\?|404.*\/client\?id=pump/.test(line)), []);
  console.log("ok");
}).then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
