// Fills a cluster with at least one of each object of the dashboard, in the states that offer each action.
"use strict";
const assert = require("node:assert/strict");
const { once } = require("node:events");
const http = require("node:http");
const { setTimeout: sleep } = require("node:timers/promises");
const mqtt = require("mqtt");

const UNSPECIFIED_ERROR = 0x80, WAIT_TIMEOUT_MS = 60_000;
/** A name without a place for a line break. */
const LONG = "W".repeat(200);
const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 3600 } };

/** Matches the names of the objects that the tour opens one by one. Of all other objects, it opens one for each page. */
exports.FIXTURE = /\b(pump|greeting|jobs|history|app|ada)-\d$|W{200}$/;

/** Values for the fields of forms by their names, and for single operations. The admin of `acme` may enter all of them. */
exports.VALUES = {
  any: { topic: "tour", filter: "tour/#", topics: "tour/#", user: "ada@acme", password: "a chosen password", "Client ID": "pump-1" },
  create_user: { name: "tour@acme" },
  create_ban: { value: "$tenant/acme/tour" },
  create_token: { topics: null },
  update_user: { expires: "2100-01-01T00:00" },
  update_settings: { toml: "limits.connections = 500" },
};
/** Content for fields that take a file. */
exports.FILE = "name,password\nimported@acme,a chosen password\n";

async function waitFor(what, condition) {
  for (const start = Date.now(); !await condition(); await sleep(100)) assert.ok(Date.now() - start < WAIT_TIMEOUT_MS, "no " + what);
}
exports.waitFor = waitFor;

/** `api` sends a request such as "POST users" as the operator, and `tenantApi` as the admin of `acme`. */
exports.seed = async function seed(api, tenantApi, broker) {
  // A node that drains offers Resume.
  await api("POST nodes/south/drain");
  await api("POST acl?confirm=true", { clients: "all", access: "readwrite", topic: "#" });
  await api("POST acl", { clients: "all", access: "deny", topic: "forbidden/" + LONG });
  await addComponents(api);
  // Only the operator may add the first user.
  await api("POST users", { name: LONG, generate: true });
  const [client] = await Promise.all([addFleet(api, broker, ""), addFleet(tenantApi, broker, "acme")]);
  // The second ban is the operator's, so the tenant's admin cannot lift it.
  for (const value of [LONG, "$tenant/acme/stolen-2"]) await api("POST bans", { kind: "client", value, reason: LONG.slice(100) });
  await api("POST bans?confirm=true", { kind: "client", value: "retired-*", pattern: true });
  await fillWebhook(api, client);
  await assert.rejects(mqtt.connectAsync(broker, { clientId: "intruder", username: "ada-1", password: "wrong", reconnectPeriod: 0 }));
};

/** Adds a webhook, a bridge, a rule, a tenant, and the data of a tenant that was removed. */
async function addComponents(api) {
  // A status 400 makes a dead letter, and a status 500 blocks the queue. The bridge finds no broker here.
  const server = http.createServer(async (request, response) => {
    response.statusCode = Buffer.concat(await request.toArray()).includes("rejected") ? 400 : 500;
    response.end();
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  const address = "127.0.0.1:" + server.address().port;
  const rule = { filter: "sensors/+", topic: "alerts/{1}", when: [{ at: "{payload.celsius}", is: ">", value: 30 }] };
  await api("POST settings?confirm=true", { set: {
    "tenants.gone.max_connections": 5,
    "tenants.zenith.max_connections": 5,
    "webhooks.app-1": { url: `http://${address}/`, topics: ["hook/#"] },
    "bridges.cloud": { addresses: [address], topics: [{ filter: "hook/#", qos: 1 }] },
    "plugins.rules": { path: "builtin:rules", grants: { broker: true }, limits: { deadline: "5s" }, config: { rules: [rule] } },
  } });
  await api("POST publish", { topic: "$tenant/gone/state", payload: "1", qos: 1, retain: true });
  await api("POST settings?confirm=true", { unset: ["tenants.gone"] });
}

/** Adds the objects that both the operator and a tenant can have. Returns a connected client. */
async function addFleet(api, broker, tenant) {
  const prefix = tenant && `$tenant/${tenant}/`, username = tenant ? "ada@" + tenant : "ada-1";
  const [queue, stream] = ["jobs-1", "history-1"].map((name) => (tenant ? `${tenant}.${name}` : name));
  const { password } = await api("POST users", { name: username, generate: true, attributes: { site: "north" } });
  await api("POST acl", { clients: "user", user: username, access: "read", topic: "$queue/" + queue });
  await api("PUT queues/" + queue, { topics: [prefix + "jobs/#"], max_deliveries: 1 });
  await api("PUT streams/" + stream, { topics: [prefix + "greeting-1"] });
  await api("POST tokens", { name: "backend-1", role: "publish", topics: ["commands/#"] });
  await api("POST bans", { kind: "client", value: prefix + "stolen-1", seconds: 3600 });
  const connect = (clientId, more) =>
    mqtt.connectAsync(broker, { clientId, username, password, protocolVersion: 5, reconnectPeriod: 0, ...more });

  const offline = await connect("pump-2", PERSISTENT);
  await offline.subscribeAsync("greeting-1", { qos: 1 });
  await offline.endAsync();
  const online = await connect("pump-1", { will: { topic: "wills/" + LONG.toLowerCase(), payload: "gone" } });
  await online.subscribeAsync("greeting-2");
  for (const value of ["1", "3", "2"]) await online.publishAsync("greeting-1", value, { qos: 1, retain: true });
  await online.publishAsync(tenant ? "greeting-2" : LONG, JSON.stringify({ [LONG]: LONG }), { qos: 1, retain: true });
  await assert.rejects(online.publishAsync("forbidden/" + LONG, "", { qos: 1 }));
  if (!tenant) await connect(LONG);

  const worker = await connect("worker", { customHandleAcks: (topic, payload, packet, answer) => answer(UNSPECIFIED_ERROR) });
  await worker.subscribeAsync("$queue/" + queue, { qos: 1 });
  await online.publishAsync("jobs/" + LONG, LONG, { qos: 1 });
  await waitFor("dead letter in " + queue, async () => (await api("GET queues/" + queue)).dead_letters > 0);
  await worker.endAsync();
  await online.publishAsync("jobs/waiting", "", { qos: 1 });
  await api("POST users/" + username, { generate: true, keep_old_seconds: 3600 });
  return online;
}

async function fillWebhook(api, client) {
  const has = (check) => async () => (await api("GET bridges")).bridges.some((one) => one.name === "app-1" && check(one));
  await waitFor("webhook", has(() => true));
  await client.publishAsync("hook/first", "rejected", { qos: 1 });
  await waitFor("dead letter of the webhook", has((one) => one.dead_letters > 0));
  await client.publishAsync("hook/second", "failing", { qos: 1 });
  await waitFor("message that blocks the webhook", has((one) => one.blocking_message));
}
