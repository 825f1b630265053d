// Finds the busiest client in the dashboard, sorts and filters the list of clients, opens clients with unusual IDs, and
// ends sessions one by one and by filter.
//
// Arguments: URL of the dashboard and MQTT URL of the broker.
"use strict";
const assert = require("node:assert");
const mqtt = require("mqtt");
const { getJson, withPage } = require("./chromium.cjs");

const [url, broker] = process.argv.slice(2);
const LONG_ID = "long-" + "x".repeat(20_000) + "-end";
const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 600 } };

const connect = (clientId, options = {}) =>
  mqtt.connectAsync(broker, { clientId, protocolVersion: 5, reconnectPeriod: 0, ...options });
const click = (page, text) => page.until(text, (text) => {
  const found = [...document.querySelectorAll("main :is(a, button, label)")].find((one) => one.textContent === text);
  found?.click();
  return Boolean(found);
}, text);
const startsWith = (page, id) => page.until(`${id} in the first row`,
  (id) => document.querySelector(".split tbody a")?.textContent === id, id);

async function sortAndFilter(page) {
  await page.open(url + "#overview");
  await page.shows(/Busiest clients[^]*video[^]*KiB\/s/);
  await click(page, "All clients by rate");
  await startsWith(page, "video");
  await page.shows("3 connected, 1 offline");
  await click(page, "Totals");
  await page.shows("Totals of the current connection");
  await page.until("the order by totals", () => document.querySelector("[aria-sort=descending]").textContent === "Messages in");
  await page.tabTo("Client");
  await page.press("Enter");
  await startsWith(page, "..");
  await page.press("Enter");
  await startsWith(page, "video");
  await page.until("the order", () => document.querySelector("[aria-sort=descending]").textContent === "Client");
  await click(page, "Offline");
  await startsWith(page, "sleeper");
  await click(page, "All");
  await page.call(() => document.querySelector("main input[type=search]").focus());
  await page.type("door bell ");
  await page.shows("No matching clients.");
  await page.until("a link to refusals", () => document.querySelector(".matches a").hash === "#refused?client=door+bell");
}

async function showLongId(page) {
  for (const [layout, how] of Object.entries({ phone: { phone: true }, light: {} })) {
    await page.look(how);
    for (const [name, address, text] of [["overview", "overview", /Busiest clients[^]*long-x+…x+-end/],
      ["list", "clients", /Messages in[^]*long-x+…x+-end/], ["panel", "clients/" + LONG_ID, "Full client ID"]]) {
      await page.open(`${url}#${address}`);
      await page.shows(text);
      const over = await page.call(() => Math.max(...[...document.querySelectorAll("html, .panel")]
        .map((one) => one.scrollWidth - one.clientWidth)));
      if (over > 0) throw new Error(`the ${name} is ${over} px too wide in the ${layout} layout`);
      await page.screenshot(`long-id-${name}-${layout}`);
    }
  }
}

async function showInvisibleCharacters(page) {
  const odd = await connect(" line1\nline2\u202e ");
  await odd.publishAsync("odd/a\u202eb\u00a0", "one\ntwo", { retain: true, qos: 1 });
  await odd.publishAsync("$SYS/\u202e", "");
  for (const [address, text] of [["clients", "␣line1\\nline2\\u{202e}␣"], ["refused", "$SYS/\\u{202e}"],
    ["topics", "a\\u{202e}b\\u{a0}"], ["topics/" + encodeURIComponent("odd/a\u202eb\u00a0"), "one\ntwo"]]) {
    await page.open(`${url}#${address}`);
    await page.shows(text);
    assert(!await page.call(() => document.body.innerText.includes("\u202e")), address);
  }
  await page.screenshot("invisible-characters");
}

async function formatDelays(page) {
  const texts = await page.call(async () => [0.256, 850.4, 1500, 1_140_000, 13_421_773, 18_000_000].map((await import("./history.js")).delay));
  assert.deepEqual(texts.map((text) => text.replaceAll("\u00a0", " ")), ["0.26 ms", "850 ms", "1.5 s", "19 min", "over 3.7 h", "5 h"]);
}

/** Opens the dialog of an action, and waits for its text. */
async function ask(page, label, text) {
  await page.click("main button", label);
  await page.until("the dialog", () => document.querySelector("dialog[open]") !== null);
  await page.shows(text);
}
async function confirm(page, notice) {
  await page.click("dialog button.main");
  await page.shows(notice);
}

async function disconnectDots(page) {
  await page.open(url + "#clients/..");
  await ask(page, "Disconnect …", "The session ends, and loses 0 subscriptions and 0 queued messages.");
  await confirm(page, ".. was disconnected");
}

async function endOnlyTheNamedSession(page, publisher) {
  const other = await connect("other", PERSISTENT);
  await other.subscribeAsync("mail", { qos: 1 });
  await other.endAsync();
  for (const text of ["one", "two"]) await publisher.publishAsync("mail", text, { qos: 1 });
  const showsOffline = (id) => page.until(id, (id) => document.querySelector(`.panel [aria-label="End session ${id}"]`) !== null, id);
  for (const id of ["sleeper", "other"]) {
    await page.open(`${url}#clients/${id}`);
    await showsOffline(id);
  }
  await ask(page, "End session", "Deletes 1 subscription and 2 queued messages.");
  await page.call(() => history.back());
  await showsOffline("sleeper");
  await page.until("no dialog", () => !document.querySelector("dialog"));
  await page.call(() => history.forward());
  await showsOffline("other");
  await ask(page, "End session", "End session other?");
  await confirm(page, "The session of other was deleted.");
  await page.shows("No session has this client ID");
  assert.equal((await getJson(url + "api/v1/clients/sleeper")).client_id, "sleeper");
}

async function findOnlineClients(page) {
  await page.open(url + "#presence");
  await page.shows(/Presence is off[^]*video\s+Online/);
  await page.enter("Client ID", " VID ");
  await page.shows(/\b1 online[^]*video/);
  await page.enter("Client ID", "state");
  await page.shows("No matching clients.");
}

async function actOnFirmware(page) {
  const charger = (id, fw) => connect(id, { properties: { userProperties: { fw } } });
  const [, , newer] = await Promise.all([charger("cp-1", "1.2"), charger("cp-2", "1.2"), charger("cp-3", "1.3")]);
  await page.open(url + "#clients/cp-1");
  await page.click(".panel a", "fw=1.2");
  await page.shows(/2 clients: 2 connected[^]*cp-2\s+fw=1\.2/);
  await ask(page, "Disconnect all matching", /property=fw=1\.2[^]*2 matching clients, 2 connected\. Those that match when you confirm/);
  await confirm(page, "2 clients disconnected.");
  await page.shows("No matching clients.");
  await ask(page, "Ban all matching", "0 matching clients");
  await confirm(page, "was banned.");
  await assert.rejects(charger("cp-4", "1.2"), { code: 0x8a });
  await newer.publishAsync("still", "connected", { qos: 1 });
}

async function findOldPasswords(page) {
  async function post(path, body) {
    const headers = { Authorization: "Bearer " + process.env.ADMIN_TOKEN, "Content-Type": "application/json" };
    const response = await fetch(url + "api/v1/" + path, { method: "POST", headers, body: JSON.stringify(body) });
    assert(response.ok, await response.text());
  }
  await post("users", { name: "ada", password: "the-old-password", attributes: { site: "north" } });
  await connect("tablet", { username: "ada", password: "the-old-password" });
  await post("users/ada", { password: "the-new-password", keep_old_seconds: 600 });
  await page.open(url + "#clients?uses_old_password=true&attribute=site%3Dn*");
  await page.shows(/\b1 client:[^]*tablet\s+Old password · site=north/);
  await page.enter("Attribute, such as site=north", "site=north");
  await click(page, "Connected");
  await page.until("the filter in the address", () => /attribute=site%3Dnorth.*state=connected/.test(location.hash));
  await page.call(() => document.querySelector("main").replaceChildren());
  await page.send("Page.reload");
  await page.until("the same filter", () => document.querySelector("[name=attribute]").value === "site=north"
    && document.querySelector("[name=state]:checked").value === "Connected");
  await page.click("main a", "tablet");
  await page.shows(/Password\s+Old password[^]*Attributes\s+site=north/);
}

async function main() {
  const sleeper = await connect("sleeper", PERSISTENT);
  await sleeper.endAsync();
  const [video, long] = [await connect("video"), await connect(LONG_ID, { username: "u".repeat(500) })];
  await connect("..");
  await long.subscribeAsync("t".repeat(900));
  const timers = [setInterval(() => video.publish("frames", Buffer.alloc(900)), 20), setInterval(() => long.publish("state", "on"), 1000)];
  await withPage(async (page) => {
    await page.look({});
    await sortAndFilter(page);
    await showLongId(page);
    await showInvisibleCharacters(page);
    await formatDelays(page);
    if (page.output.length) throw new Error("unexpected console output:\n" + page.output.join("\n"));
    timers.forEach(clearInterval);
    await disconnectDots(page);
    await endOnlyTheNamedSession(page, video);
    await findOnlineClients(page);
    await actOnFirmware(page);
    await findOldPasswords(page);
    // Browsers always log the responses for ended sessions and for previews.
    assert.deepEqual(page.output.filter((line) => !/status of (404|428)/.test(line)), []);
  });
  console.log("ok");
}

main().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
