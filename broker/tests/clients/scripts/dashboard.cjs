// Uses the dashboard of a cluster under load: by keyboard, then page by page. Fails if the browser's console shows anything.
//
// Arguments: token, URL of the dashboard, and MQTT URLs of the nodes.
"use strict";
const net = require("node:net");
const mqtt = require("mqtt");
const { withPage } = require("./chromium.cjs");

const [token, dashboard, ...nodes] = process.argv.slice(2);
const PUMPS = 9, METERS = 60;

/**
 * Simulates a waterworks: subscribers, pumps and meters that publish, and a client that violates the access rules.
 * Returns a function that stops all clients.
 */
async function startWaterworks() {
  const clients = [];
  const connect = async (clientId, filters = [], options = {}) => {
    const client = await mqtt.connectAsync(nodes[clients.length % nodes.length], { clientId, protocolVersion: 5, ...options });
    clients.push(client);
    for (const filter of filters) await client.subscribeAsync(filter, { qos: 1 });
    return client;
  };
  await connect("control-room", ["water/#", "alarm/#"]);
  await connect("historian", ["water/#", "readings/#"], { clean: false, properties: { sessionExpiryInterval: 604_800 } });
  const timers = [];
  const repeat = (act, milliseconds) => timers.push(setInterval(act, milliseconds));
  for (let i = 0; i < PUMPS; i++) {
    const pump = await connect(`pump-${i + 1}`, [`water/pump-${i + 1}/command`]);
    const state = () => JSON.stringify({ running: i < 6, rpm: 1480 + i, bearing: { celsius: 52 + Math.random() } });
    repeat(() => pump.publish(`water/pump-${i + 1}/flow`, (118 + 9 * Math.sin(Date.now() / 9000 + i)).toFixed(1)), 150);
    repeat(() => pump.publish(`water/pump-${i + 1}/state`, state(), { qos: 1, retain: true }), 900);
  }
  for (let i = 0; i < METERS; i++) {
    const id = "meter-" + String(i + 1).padStart(4, "0"), meter = await connect(id, ["commands/" + id]);
    repeat(() => meter.publish("readings/" + id, (300 + i + Math.random()).toFixed(2), { qos: 1 }), 1500);
  }
  repeat(() => clients[0].publish("water/valve/override", "open", { qos: 1 }), 2000);
  return () => {
    timers.forEach(clearInterval);
    return Promise.all(clients.map((client) => client.endAsync(true)));
  };
}

/** TCP proxy between the browser and the broker, whose connections can be cut. */
function startProxy(port) {
  const open = new Set(), server = net.createServer((browserSocket) => {
    const brokerSocket = net.connect(port, "127.0.0.1");
    for (const [socket, other] of [[browserSocket, brokerSocket], [brokerSocket, browserSocket]]) {
      open.add(socket);
      socket.pipe(other);
      socket.on("error", () => other.destroy());
      socket.on("close", () => { open.delete(socket); other.destroy(); });
    }
  });
  const listen = (port) => new Promise((resolve) => server.listen(port, "127.0.0.1", () => resolve(server.address().port)));
  return { listen, cut: () => { server.close(); open.forEach((socket) => socket.destroy()); } };
}

/** Address of each page, and text that it shows when its data is loaded. */
const PAGES = {
  overview: ["", /3 of 3 nodes running[^]*up for[^]*Retained[^]*to clients/],
  alarms: ["alarms", /Active and past problems[^]*(No alarms|Reported by)/],
  clients: ["clients/historian", /historian[^]*water\/#/],
  topics: ["topics/" + encodeURIComponent("water/pump-1/flow"), /water\/pump-1\/flow[^]*Value/],
  messages: ["messages", /connected to ws:[^]*pump-\d/],
  cluster: ["cluster", /All three nodes are in sync[^]*leader/],
  explain: [`explain/control-room/${encodeURIComponent("water/valve/override")}/publish`, /Stopped at[^]*deny[^]*Not reached/],
  refused: ["refused?client=control&reason=denied", /control-room[^]*acl:2[^]*water\/valve\/override[^]*1 of 1 shown/],
  bridges: ["bridges", "Bridges and plugins"],
  settings: ["settings", /access\.acl_file[^]*dunlin\.toml/],
};

/** Logs in and uses several pages with the keyboard only. */
async function useKeyboard(page) {
  await page.shows("Sign in");
  await page.type("wrong");
  await page.press("Enter");
  await page.shows("Wrong token");
  await page.type(token);
  await page.press("Enter");
  await page.shows("up for");

  await page.tabTo("Clients");
  await page.press("Enter");
  await page.shows("control-room");
  await page.press("/");
  await page.type("histor");
  await page.shows(/\b1 client\b/);
  await page.press("Escape");
  await page.press("j");
  await page.press("Enter");
  await page.shows("Subscriptions");
  await page.activate("Disconnect historian");
  await page.shows("Disconnect historian?");
  await page.activate("Disconnect");
  await page.shows("historian was disconnected");
  await page.press("Escape");
  await page.until("a closed panel", () => document.querySelector(".panel").hidden);

  await page.tabTo("Messages");
  await page.press("Enter");
  await page.shows(/connected to ws:/);
  // The field keeps the focus after each subscription.
  await page.tabTo("Topic filter");
  for (const filter of ["water/#", "+/+/flow"]) {
    await page.type(filter);
    await page.press("Enter");
    await page.shows(filter);
  }
  await page.tabTo("Topic");
  await page.type("water/pump-1/command");
  await page.tabTo("Payload");
  await page.type("grüße");
  await page.tabTo("Publish");
  await page.press("Enter");
  await page.shows("Published to water/pump-1/command");
  await page.shows("grüße");
}

async function visitPages(page, url) {
  for (const [address, text] of Object.values(PAGES)) {
    await page.open(`${url}#${address}`);
    await page.shows(text);
  }
}

/** Tests that the last data stays visible while the broker is unreachable, and that the page then reconnects. */
async function interruptConnection(page, url, proxy, port) {
  await page.look({});
  await page.open(url + "#overview");
  // "Live" is left from the previous page, so it doesn't show that this page has its data.
  await page.shows(PAGES.overview[1]);
  await page.shows("Live");
  proxy.cut();
  await page.shows(/Broker unreachable[^]*Data from/);
  await page.screenshot("away");
  await proxy.listen(port);
  await page.shows("Live");
}

async function main() {
  const proxy = startProxy(new URL(dashboard).port), port = await proxy.listen(0), url = `http://127.0.0.1:${port}/`;
  const stop = await startWaterworks();
  await withPage(async (page) => {
    await page.look({});
    await page.open(url);
    await useKeyboard(page);
    await visitPages(page, url);
    // Ignore the 401 response to the wrong token, which browsers always log.
    const messages = page.output.filter((text) => !/^network: .* 401 /.test(text));
    if (messages.length) throw new Error("unexpected console output:\n" + messages.join("\n"));
    await interruptConnection(page, url, proxy, port);
  });
  proxy.cut();
  await stop();
  console.log("ok");
}

main().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
