// Uses every page as the admin of a tenant. Fails if a request is refused, a link leads to a closed page, or another
// tenant appears.
//
// Arguments: URL of the dashboard, MQTT URL of the broker, and the operator's token.
"use strict";
const assert = require("node:assert/strict");
const mqtt = require("mqtt");
const { withPage } = require("./chromium.cjs");

const [url, broker, token] = process.argv.slice(2);

/** Rest of the address of each page, and text that it shows in the end. */
const PAGES = {
  overview: ["", /Tenant acme[^]*1 of 5/],
  clients: ["/" + encodeURIComponent("$tenant/acme/pump"), /1 connected[^]*Subscriptions/],
  topics: ["/" + encodeURIComponent("$tenant/acme/hall/door"), "1 message from the stream acme.history"],
  messages: ["", "$tenant/acme/hall/door"],
  queues: ["/acme.jobs", /No workers[^]*Topic filters/],
  streams: ["/acme.history", /Readers[^]*Topic filters/],
  presence: ["", /pump\s+Online/],
  refused: ["", /intruder\s+user ada@acme/],
  users: ["/rules", /bob@acme\s+Read and write\s+hall\/#/],
  tokens: ["", "Add token"],
  bans: ["", "$tenant/acme/stolen"],
  audit: ["", /grace\s+Change\s+POST bans/],
};

async function api(path, body) {
  const response = await fetch(`${url}api/v1/${path}`, { method: body ? "POST" : "GET", body: JSON.stringify(body),
    headers: { Authorization: "Bearer " + token, "Content-Type": "application/json" } });
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

/** Gives each tenant a client with a retained message, and a refused login. */
async function startClients() {
  await api("acl?confirm=true", { clients: "all", access: "readwrite", topic: "#" });
  for (const tenant of ["acme", "zenith"]) {
    const login = { username: "ada@" + tenant, password: "secret", reconnectPeriod: 0 };
    await api("users", { name: login.username, password: login.password });
    const pump = await mqtt.connectAsync(broker, { ...login, clientId: "pump" });
    await pump.publishAsync("hall/owner", tenant, { qos: 1, retain: true });
    await assert.rejects(mqtt.connectAsync(broker, { ...login, clientId: "intruder", password: "wrong" }));
  }
}

const submit = (page, selector, values) => page.call((selector, values) => {
  const form = document.querySelector(selector);
  for (const [name, value] of Object.entries(values)) form.elements[name].value = value;
  form.requestSubmit();
}, selector, values);

async function makeChanges(page) {
  for (const [address, button, values, result] of [
    ["users", "Add user", { name: "bob@acme", password: "secret" }, "User added."],
    ["users/rules", "Add rule", { user: "bob@acme", topic: "hall/#" }, "Rule added."],
    ["queues", "Add queue", { name: "jobs", topics: "hall/#" }, "The queue acme.jobs was declared."],
    ["streams", "Add stream", { name: "acme.history", topics: "$tenant/acme/#" }, "The stream acme.history was declared."],
    ["bans", "Add ban", { value: "$tenant/acme/stolen" }, "$tenant/acme/stolen was banned."],
  ]) {
    await page.open(`${url}#${address}`);
    await page.click("button:enabled", button);
    await page.until("the dialog", () => document.querySelector("dialog[open] .fields"));
    await submit(page, "dialog[open] .fields", values);
    await page.shows(result);
    await page.until("the new entry", (text) => document.querySelector("main").textContent.includes(text), Object.values(values)[0]);
  }
  await page.open(url + "#messages");
  await page.shows("connected to ws:");
  await submit(page, "form.add", { filter: "#" });
  await page.shows("$tenant/acme/hall/owner");
  await submit(page, "form.publisher", { topic: "hall/door", payload: "ajar", qos: "1", type: "text/plain", expiry: "1", unit: "3600" });
  await page.shows(/\$tenant\/acme\/hall\/door\s+ajar/);
}

async function visitAllPages(page) {
  for (const [name, [rest, text]] of Object.entries(PAGES)) {
    await page.open(`${url}#${name}${rest}`);
    await page.until(name, (name) => document.querySelector("h1").textContent.toLowerCase().includes(name), name.replace("overview", "tenant"));
    await page.shows(text);
    const linked = await page.call(() => [...document.querySelectorAll("a:not([hidden], .skip)")].map(({ hash }) => hash.match(/\w+/)[0]));
    assert.deepEqual([...new Set(linked)], Object.keys(PAGES), name);
    assert.doesNotMatch(await page.call(() => document.body.textContent), /zenith/);
  }
  await page.open(url + "#clients" + PAGES.clients[0]);
  await page.click("button", "Trace");
  await page.shows("Stop the trace");
  await page.open(url + "#queues/acme.jobs/dead-letters");
  await page.shows("No dead letters");
  await page.open(url + "#topics?search=%2B/owner");
  await page.shows('1 topic matches "+/owner"');
  await page.open(url + "#settings");
  await page.shows("Tenant acme");
}

withPage(async (page) => {
  await page.look({});
  await page.open(`${url}#token=${encodeURIComponent(token + " of acme")}`);
  await page.shows(/grace · role admin · tenant acme[^]*Live/);
  await startClients();
  await makeChanges(page);
  await visitAllPages(page);
  assert.deepEqual(page.output, []);
  assert.deepEqual((await api("audit?kind=refused")).entries, []);
  console.log("ok");
}).then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
