// Runs flows in Node-RED, with the defaults of its editor unless a case sets others.
// Arguments: an empty directory, the broker's port for Node-RED, its port for the publisher, and names of cases.
const assert = require("node:assert");
const { EventEmitter, once } = require("node:events");
const mqtt = require("mqtt");
const RED = require("node-red");

const [userDir, port, publisherPort, ...names] = process.argv.slice(2);

const brokerDefaults = { type: "mqtt-broker", broker: "127.0.0.1", port, clientid: "", cleansession: true, keepalive: 60 };
const inputDefaults = { type: "mqtt in", qos: "2", datatype: "auto-detect", nl: false, rap: true, rh: 0, inputs: 0 };
// Node-RED takes a node without a position for a configuration node.
const position = { z: "tab", x: 0, y: 0 };
const persistent = { cleansession: false, sessionExpiry: 3600 };

// Messages that each `mqtt in` node has emitted, by the node's ID.
const emitted = new Map();
const events = new EventEmitter();
let publisher;

const publish = (topic, payload, options) => publisher.publishAsync(topic, payload, { qos: 2, ...options });

// Replaces the flow with one broker connection and its `mqtt in` nodes. Returns the connection.
async function deploy(broker, inputs) {
  emitted.clear();
  const nodes = inputs.map((input) => ({ ...inputDefaults, ...position, id: input.topic, broker: "broker", wires: [["out"]], ...input }));
  nodes.forEach((node) => emitted.set(node.id, []));
  const out = { ...position, id: "out", type: "junction", wires: [[]] };
  const flows = [{ id: "tab", type: "tab" }, { ...brokerDefaults, id: "broker", ...broker }, ...nodes, out];
  const started = once(RED.events, "flows:started");
  await RED.runtime.flows.setFlows({ flows: { flows }, deploymentType: "full" });
  await started;
  return RED.nodes.getNode("broker");
}

// Checks that the next messages of each node are these, as "TOPIC PAYLOAD" in any order. Returns those of the last node.
async function expect(...expected) {
  const timer = setTimeout(() => assert.fail(`expected ${expected}, got ${JSON.stringify([...emitted])}`), 20_000);
  let next;
  for (const [node, messages] of emitted) {
    while (messages.length < expected.length) await once(events, "message");
    next = messages.splice(0);
    const texts = next.map(({ topic, payload }) => `${topic} ${payload}`);
    assert.deepStrictEqual({ [node]: texts.sort() }, { [node]: expected.sort() });
  }
  clearTimeout(timer);
  return next;
}

// Each of two nodes whose filters overlap emits each message once.
async function overlap() {
  for (const [home, session] of [["clean", {}], ["persistent", { ...persistent, clientid: "flows" }]]) {
    const door = `${home}/door`;
    await publish(door, "retained", { retain: true });
    const broker = await deploy({ protocolVersion: 5, ...session }, [{ topic: `${home}/#` }, { topic: door, qos: "1" }]);
    await expect(`${door} retained`);
    for (const qos of [0, 1, 2]) {
      await publish(door, `live with QoS ${qos}`, { qos });
      await expect(`${door} live with QoS ${qos}`);
    }
    if (home === "persistent") {
      await acknowledged(broker);
      await new Promise((resolve) => broker.disconnect(resolve));
      await publish(door, "first");
      await publish(door, "second");
      broker.connect();
      // Node-RED subscribes again on each connection.
      await expect(`${door} first`, `${door} second`, `${door} retained`);
    }
    await publish(door, "last");
    await expect(`${door} last`);
  }
}

// Waits until the broker has read the acknowledgements that Node-RED has sent.
const acknowledged = (broker) => broker.client.publishAsync("unused", "", { qos: 1 });

// A node for the queue `jobs` emits a waiting job and a new one.
async function queues() {
  for (const protocolVersion of [4, 5]) {
    for (const [filter, topic, session] of [
      ["$queue/jobs", "$queue/jobs", {}],
      ["$queue/jobs/jobs/+", "$queue/jobs/jobs/1", { clientid: "Node-RED-1" }],
      ["$share/jobs/jobs/#", "jobs/1", { clientid: "worker" }],
    ]) {
      await publish("jobs/1", "waiting");
      const broker = await deploy({ protocolVersion, ...session }, [{ topic: filter }]);
      await expect(`${topic} waiting`);
      await publish("jobs/1", "new");
      const [job] = await expect(`${topic} new`);
      if (protocolVersion === 5) assert.strictEqual(job.userProperties["original-topic"] ?? job.topic, "jobs/1");
      await acknowledged(broker);
      await deploy({}, []);
    }
  }
}

// A node for the stream `log` emits its messages.
async function streams() {
  await publish("log/1", "stored");
  for (const protocolVersion of [4, 5]) {
    await deploy({ protocolVersion }, [{ topic: "$stream/log@earliest/#" }]);
    await expect("$stream/log@earliest/log/1 stored");
  }
}

async function main() {
  RED.init({
    userDir,
    flowFile: "flows.json",
    httpAdminRoot: false,
    httpNodeRoot: false,
    credentialSecret: false,
    telemetry: { enabled: false },
    externalModules: { palette: { allowInstall: false } },
    nodesIncludes: ["10-mqtt.js", "05-junction.js"],
    logging: { console: { level: "error" } },
  });
  RED.hooks.add("onSend", (sent) => {
    sent.forEach(({ source, msg }) => emitted.get(source.id)?.push(msg));
    events.emit("message");
  });
  const started = once(RED.events, "flows:started");
  await RED.start();
  await started;
  publisher = await mqtt.connectAsync(`mqtt://127.0.0.1:${publisherPort}`, { reconnectPeriod: 0 });
  for (const name of names) {
    await { overlap, queues, streams }[name]();
    console.log(`${name}: ok`);
  }
  await publisher.endAsync();
  await RED.stop();
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
