// Tests the queue `jobs` and the stream `log` with MQTT.js. Argument: URL.
const assert = require("node:assert");
const { on } = require("node:events");
const mqtt = require("mqtt");

const connect = (options) => mqtt.connectAsync(process.argv[2], { reconnectPeriod: 0, protocolVersion: 5, ...options });

async function receive(client, filter, count, properties) {
  const [events, packets] = [on(client, "message"), []];
  await client.subscribeAsync(filter, { qos: 1, properties });
  for await (const [, , packet] of events) {
    if (packets.push(packet) === count) return packets;
  }
}

async function rejectedJobsReturn(publisher) {
  for (const job of ["first", "second"]) await publisher.publishAsync("jobs/a", job, { qos: 1 });
  const attempts = [];
  const worker = await connect({
    customHandleAcks(topic, payload, packet, done) {
      attempts.push(`${topic} ${payload} ${packet.properties.userProperties["delivery-count"]}`);
      done(attempts.length === 1 ? 0x80 : 0);
    },
  });
  await receive(worker, "$queue/jobs", 2);
  assert.deepStrictEqual(attempts, ["jobs/a first 1", "jobs/a first 2", "jobs/a second 1"]);
  await worker.endAsync();
}

async function bothVersionsReplay(publisher) {
  const before = Date.now();
  for (const value of ["old", "new"]) await publisher.publishAsync("log/a", value, { qos: 1 });
  const [reader, oldReader] = [await connect(), await connect({ protocolVersion: 4 })];
  const [, second] = await receive(reader, "$stream/log", 2, { userProperties: { "stream-offset": "-5m" } });
  const { offset, ts } = second.properties.userProperties;
  assert.deepStrictEqual([`${second.payload}`, offset], ["new", "1"]);
  assert.ok(Math.abs(ts / 1000 - before) < 60_000, ts);
  const [last] = await receive(oldReader, "$stream/log@last/log/#", 1);
  assert.deepStrictEqual([last.topic, `${last.payload}`], ["log/a", "new"]);
  await Promise.all([reader.endAsync(), oldReader.endAsync()]);
}

async function main() {
  const publisher = await connect();
  await rejectedJobsReturn(publisher);
  await bothVersionsReplay(publisher);
  await publisher.endAsync();
  console.log("ok");
}

main();
