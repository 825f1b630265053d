// @ts-check
// Changes managed settings and rules, reloads a file, and reads the differences of a shadow plugin.
//
// Arguments: URL of the dashboard, MQTT URL, start of the tokens, and configuration file.
"use strict";
const assert = require("node:assert/strict");
const { createHash } = require("node:crypto");
const fs = require("node:fs");
const mqtt = require("mqtt");
const { withPage } = require("./chromium.cjs");

const [url, broker, token, file] = process.argv.slice(2);

const call = (page, operation, body) =>
  page.call(async (operation, body) => (await import("./api.js")).callOperation(operation, {}, body), operation, body);
/** Changes settings as another admin would. */
const set = (page, values) => call(page, "update_settings", { set: values });
const press = (page, label) => page.click("dialog[open] button:enabled", label);

async function close(page, label = "Done") {
  await press(page, label);
  await page.until("no dialog", () => !document.querySelector("dialog"));
}

async function apply(page) {
  await press(page, "Apply");
  await page.shows(/Saved as version \d+[^]*Applied/);
  await close(page);
}

async function changeSettings(page) {
  await page.open(url + "#settings/managed");
  await page.shows(/tenants\.zenith\s+Read-only, from [^\n]*dunlin\.toml[^\n]*\s+View/);
  await page.click("button:enabled", "Add settings");
  const { result } = await page.send("Runtime.evaluate", { expression: "document.querySelector('[type=file]')" });
  await page.send("DOM.setFileInputFiles", { objectId: result.objectId, files: [__filename] });
  const digest = createHash("sha256").update(fs.readFileSync(__filename)).digest("hex");
  await page.until("the path of the upload", (path) => document.querySelector("textarea").value.includes(path), "sha256:" + digest);
  await page.enter("TOML", '[[tenants]]\nname = "acme"\nmax_conections = 5');
  await press(page, "Review");
  await page.shows("max_connections");
  await page.enter("TOML", '[[tenants]]\nname = "acme"\nmax_connections = 5');
  await press(page, "Review");
  await page.shows(/tenants\.acme\.max_connections: 5[^]*Valid/);

  await set(page, { "limits.connections": 500 });
  await apply(page);
  await page.shows(/tenants\.acme\s+Managed/);
  await page.click("button", "Add settings");
  await press(page, "Review");
  await page.shows("tenants.acme exists already");
  await close(page, "Cancel");

  await page.click("[aria-label='Delete limits.connections']");
  await apply(page);
  await page.click("a", "History");
  await page.shows(/3 \(current\)[^]*by admin[^]*500 → not set/);
  await page.click("[aria-label='Roll back to version 2']");
  await apply(page);
  await page.click("a", "Managed");
  await page.shows("limits.connections = 500");
}

async function editTogether(page) {
  const edit = async (limit, others) => {
    await page.click("[aria-label='Edit tenants.acme']");
    await page.enter("TOML", `[[tenants]]\nname = "acme"\n${limit}`);
    await set(page, others);
    await press(page, "Review");
  };
  await edit("max_connections = 6", { "tenants.acme.max_sessions": 9 });
  await page.shows(/Differences\s+\S+: 5 → 6\s+\S+ Valid/);
  await apply(page);
  await page.click("a", "History");
  await page.click("[aria-label='Undo version 6']");
  await page.shows(/Differences\s+\S+: 6 → 5\s+\S+ Valid/);
  await set(page, { "tenants.later": {} });
  await apply(page);
  await page.click("a", "Managed");
  await page.shows(/tenants\.later\s+Managed/);

  await edit("max_connections = 7\nmax_sessions = 9", { "tenants.acme.max_connections": 8 });
  await page.shows("by admin: tenants.acme.max_connections: 5 -> 8");
  await close(page, "Cancel");
  await page.click("[aria-label='Delete tenants.later']");
  await page.shows("removing the tenant later disconnects 0 clients");
  await close(page, "Cancel");
}

async function reloadFile(page) {
  const original = fs.readFileSync(file, "utf8");
  for (const [line, expected] of [["colour = 1", /Failed[^]*colour[^]*Done/], ['data_dir = "other"', /Reloaded\s+Needs a restart:\s+data_dir/]]) {
    fs.writeFileSync(file, line + "\n" + original);
    await page.click("button", "Reload files");
    await press(page, "Reload");
    await page.shows(expected);
    await page.screenshot("settings-reload");
    await close(page);
  }
  fs.writeFileSync(file, original);
}

async function writeRule(page, sensor) {
  await page.open(url + "#rules");
  await page.click("button:enabled", "Add rule");
  await page.type("sensors/+");
  await page.activate("Add condition");
  await page.type("{payload.celsius}");
  await page.enter("Value", "30");
  await page.enter("Result topic", "alerts/{1}");
  await page.until("the recent message", () => document.querySelector("[name=sample-payload]").value.includes("31.5"));
  for (const [payload, expected] of [["{paylod}", /payload: [^]*paylod/], ["{payload.kelvin}", /cannot derive[^]*kelvin/],
    ['{"fahrenheit": {payload.celsius|multiply:1.8|add:32|round:1}}', /alerts\/hall QoS 1\s+\{"fahrenheit": 88.7\}/]]) {
    await page.enter("Result payload", payload);
    await press(page, "Preview");
    await page.shows(expected);
  }
  await page.enter("Message payload", '{"celsius": 20}');
  await press(page, "Preview");
  await page.shows("No result");
  await press(page, "Review");
  await apply(page);
  await page.shows("if {payload.celsius} > 30");

  await page.click("[aria-label='Edit rule 1 of rules']");
  await page.enter("Value", "5");
  await press(page, "Review");
  await page.shows(/Differences\s+\S+: 30 → 5\s+\S+ Valid/);
  await apply(page);
  await sensor.subscribeAsync("alerts/#");
  const alert = new Promise((resolve) => sensor.once("message", (_, payload) => resolve(JSON.parse(payload))));
  await sensor.publishAsync("sensors/hall", '{"celsius": 10}');
  assert.deepEqual(await alert, { fahrenheit: 50 });
  await page.shows("> 5");

  await page.click("[aria-label='Edit rule 1 of rules']");
  for (const value of ["89014103211118510720", "30,5"]) {
    await page.enter("Value", value);
    await press(page, "Review");
    await page.shows(`cannot read the value \`${value}\``);
  }
  await page.enter("Value", "9007199254740993");
  await press(page, "Review");
  await apply(page);
  await page.shows("> 9007199254740993");

  await set(page, { "plugins.rules.config.rules.1": { filter: "broken", topic: "out/{payload.id}" } });
  await sensor.publishAsync("broken", "{}", { qos: 1 });
  await page.shows(/rules: 1 of \d+ results? failed/);
  await page.until("the failure in the row of its rule", () => {
    const [working, broken] = [...document.querySelectorAll(".rules [data-row]")].map((row) => row.textContent);
    return !working.includes("failed") && /out\/\{payload\.id\}.*1 result failed/.test(broken);
  });
  await page.click("[aria-label='Delete rule 1 of rules']");
  await page.until("only the deleted rule", () => /^(?![^]*broken)[^]*sensors/.test(document.querySelector("dialog .differences").innerText));
  await apply(page);
  await page.open(url + "#bridges");
  await sensor.publishAsync("broken", "{}", { qos: 1 });
  await page.shows(/results? failed/);
}

async function checkPreviewLimits(page) {
  const message = { topic: "a", payload: JSON.stringify({ list: Array(30).fill(1) }) };
  const preview = (rule) => call(page, "preview_rule", { rule: { filter: "a", topic: "b", ...rule }, message });
  const split = await preview({ direction: "out", split: "{payload.list}" });
  assert.deepEqual([split.error, split.total, split.messages.length], [null, 30, 20]);
  assert.match((await preview({ filter: "c" })).error, /doesn't match/);
  assert.match((await preview({ format: "text", payload: { from_file: file } })).error, /payload.*string/);
}

async function compareShadow(page, sensor) {
  const acl = (topic) => ({ path: "builtin:acl-pattern", limits: { deadline: "50ms" }, config: { rules: [{ topic }], otherwise: "deny" } });
  await set(page, { "plugins.acl": acl("sensors/attic"), "plugins.next": { ...acl("other"), shadows: "acl" } });
  await sensor.publishAsync("sensors/attic", "{}", { qos: 1 });
  await page.open(url + "#bridges");
  await page.shows(/Shadow plugin next[^]*publish sensors\/attic\s+allow → deny/);
}

withPage(async (page) => {
  const sensor = await mqtt.connectAsync(broker, { clientId: "sensor" });
  await sensor.publishAsync("sensors/hall", '{"celsius": 31.5}', { qos: 1 });
  await page.look({});
  await page.open(`${url}#token=${encodeURIComponent(token + " as admin")}`);
  await page.shows("up for");
  await changeSettings(page);
  await editTogether(page);
  await writeRule(page, sensor);
  await checkPreviewLimits(page);
  await compareShadow(page, sensor);
  await page.open(url + "#settings/managed");
  await reloadFile(page);
  assert.deepEqual(page.output.filter((line) => !/status of (409|422)/.test(line)), []);
  console.log("ok");
}).then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
