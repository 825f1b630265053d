// Manages a queue and its dead letters with the keyboard.
//
// Arguments: URL of the dashboard, MQTT URL of the broker, and the start of the tokens.
"use strict";
const assert = require("node:assert");
const mqtt = require("mqtt");
const { withPage } = require("./chromium.cjs");

const [url, broker, token] = process.argv.slice(2);
/** More dead letters than fit on a page. */
const FAILURES = 28;
const UNSPECIFIED_ERROR = 0x80;

const api = (page, path) => page.call(async (path) => (await import("./api.js")).get(path), path);
const isFocused = (page, selector) => page.until(`the focus on ${selector}`, (it) => document.activeElement.matches(it), selector);
/** Returns the labels of the buttons that the user can press, without those that only show something. */
const enabled = (page) => page.call(() => [...new Set([...document.querySelectorAll("main button:enabled:not(.raw)")]
  .filter((button) => button.offsetParent).map((button) => button.textContent))]);

const changeAsColleague = (page, patch) => page.call(async (body) => {
  await fetch("api/v1/queues/jobs", { method: "PATCH", headers: { Authorization: "Bearer " + sessionStorage.getItem("token") }, body });
}, JSON.stringify(patch));
const connectFailingWorker = () => mqtt.connectAsync(broker, { clientId: "resizer", protocolVersion: 5,
  customHandleAcks: (topic, payload, packet, answer) => answer(UNSPECIFIED_ERROR) });
const confirm = (page) => page.click("dialog .main");

async function logIn(page, role, address) {
  await page.call((token) => sessionStorage.setItem("token", token), `${token} as ${role}`);
  await page.open(`${url}?${role}#${address}`);
}

async function declare(page) {
  await page.open(url + "#queues");
  await page.shows("Sign in");
  await logIn(page, "admin", "queues/mail");
  await page.shows("Read-only: declared in [[queues]] of the configuration");
  assert.deepEqual(await enabled(page), ["Add queue …"]);

  await page.activate("Add queue …");
  // The queue in the configuration has the defaults, which the form claims to know.
  const { definition } = await api(page, "queues/mail");
  const shown = await page.call(() => [...document.querySelectorAll("dialog .pairs :is(input, select)")]
    .map(({ name, placeholder, value }) => [name, placeholder ?? value]));
  assert.deepEqual({ topics: ["mail/#"], ...Object.fromEntries(shown) }, { key: "none", partitions: "1", ...definition });

  await page.type("jobs");
  await page.enter("Topic filters, one per line", "jobs/#\nurgent/new \n");
  await page.enter("Maximum size", "64 KiB");
  await page.enter("Ack timeout", "soon");
  await page.enter("Maximum deliveries", "1");
  await page.press("Enter");
  await page.shows(/ack_timeout.*a duration/);
  await isFocused(page, "dialog [name=max_deliveries]");
  await page.enter("Ack timeout", "10m");
  await page.press("Enter");
  await page.shows(/was declared[^]*The filter "urgent\/new " only matches/);
  await page.click("dialog button", "Done");
  await page.shows(/They subscribe to \$queue\/jobs[^]*jobs\/#\s+urgent\/new␣[^]*Ack timeout\s+10m/);

  // An edit keeps the settings that it doesn't touch, even if they have changed since the dialog opened.
  const before = (await api(page, "queues/jobs")).definition;
  await page.activate("Edit jobs");
  await page.enter("Key", "level:2");
  await changeAsColleague(page, { retry_delay: "2s" });
  await page.press("Enter");
  await page.shows("The queue jobs was changed.");
  await page.click("dialog button", "Done");
  assert.deepEqual((await api(page, "queues/jobs")).definition, { ...before, key: "level:2", retry_delay: "2s" });

  await page.activate("Edit jobs");
  await page.enter("First retry delay", "3s");
  await changeAsColleague(page, { retry_delay: "4s" });
  await page.press("Enter");
  await page.shows("Someone else has changed retry_delay from 2s to 4s");
  await page.click("dialog button", "Cancel");
  await changeAsColleague(page, { remove_topics: ["urgent/new "], add_topics: ["urgent/+"] });
}

async function fail(page, publisher) {
  for (let i = 1; i <= FAILURES; i++) {
    await publisher.publishAsync(`jobs/${i}`, `{"image":"<b>${i}</b>"}`, { qos: 1, properties: { userProperties: { tenant: "north" } } });
  }
  await page.shows(new RegExp(`jobs\\s+2 topic filters\\s+${FAILURES}\\s[^]*No workers`));
  const worker = await connectFailingWorker();
  await diagnose(page, worker);
  await page.open(`${url}?admin#queues/jobs`);
  await page.shows(new RegExp(`${FAILURES} dead letters[^]*resizer\\s+0 in flight`));
  await worker.endAsync();
  await page.shows("None connected.");
}

/** Subscribes the worker while its packets are traced, and explains its subscription. */
async function diagnose(page, worker) {
  await page.open(`${url}?admin#clients/resizer`);
  await page.click("button", "Trace");
  // A packet in the trace shows that it has started.
  const timer = setInterval(() => worker.publish("mail/hello", ""), 100);
  await page.until("a note without a warning", () => document.querySelector(".trace small").textContent === "stored in queue mail");
  clearInterval(timer);
  await worker.subscribeAsync("$queue/jobs", { qos: 1 });
  await page.shows(/Moved to dead letters, jobs\/\d+\nqueue jobs, delivery 1 failed/);
  await page.shows(/Subscriptions\s+\$queue\/jobs/);
  await page.click(".panel a", "Explain");
  await page.shows(/The message is delivered[^]*Permission to consume[^]*consumes the queue jobs/);
}

async function repair(page) {
  await page.activate("Dead letters");
  await page.shows(/jobs\/1\s+image "<b>1<\/b>"\s+Raw\s+tenant: north\s+.*0x80.*\s+.*delivery 1 to resizer/);
  await page.activate("Retry jobs/1");
  await page.shows("1 dead letter moved to the queue.");
  await page.shows("jobs/26");
  const isInRow = (topic) => page.until(`the focus on ${topic}`, (topic) => document.activeElement.matches("li")
    && document.activeElement.querySelector("code").textContent === topic, topic);
  await isInRow("jobs/2");
  await page.tabTo("Retry jobs/3");
  await page.press("j");
  await isInRow("jobs/4");
  await page.click(".pager button", "Next");
  await page.shows("jobs/28");
  await page.activate("Delete jobs/27");
  await confirm(page);
  await page.shows("26–26 of 26");
  assert.deepEqual(await page.call(() => [...document.querySelectorAll(".letters li > div > code")].map((it) => it.textContent)), ["jobs/28"]);
  await page.activate("Delete jobs/28");
  await confirm(page);
  // The empty last page gives way to the one before it.
  await page.shows(/jobs\/2\s/);
  const { messages, dead_letters: dead } = await api(page, "queues/jobs");
  assert.deepEqual([messages, dead], [1, FAILURES - 3]);
}

async function operate(page, publisher) {
  await logIn(page, "operate", "queues/jobs/dead-letters");
  await page.click("button", "Retry all …");
  await page.shows(`This moves ${FAILURES - 3} dead letters`);
  // A dead letter that arrives after the question stays.
  await publisher.publishAsync("jobs/late", "", { qos: 1 });
  const worker = await connectFailingWorker();
  await worker.subscribeAsync("$queue/jobs/jobs/late", { qos: 1 });
  await page.shows(`of ${FAILURES - 2}`);
  await worker.endAsync();
  await confirm(page);
  await page.shows(`${FAILURES - 3} dead letters moved`);
  await page.shows("jobs/late");
  await page.click("button", "Delete all …");
  await page.shows("This deletes 1 dead letter,");
  await confirm(page);
  await page.shows("No dead letters.");
  await page.activate("jobs");
  await page.shows(new RegExp(`Messages\\s+${FAILURES - 2}\\s`));
  assert.deepEqual(await enabled(page), ["Purge …"]);
  await page.activate("Purge jobs");
  await page.shows(`This deletes ${FAILURES - 2} waiting messages`);
  await page.shows("Messages that arrive until you confirm are included too.");
  await confirm(page);
  await page.shows(`${FAILURES - 2} messages deleted.`);
}

async function remove(page, publisher) {
  await assert.rejects(async () => {
    for (let i = 0; i < 100; i++) await publisher.publishAsync("jobs/large", Buffer.alloc(10_000), { qos: 1 });
  }, /Quota exceeded/);
  await logIn(page, "admin", "queues/jobs");
  await page.shows(/Full\. New messages are refused[^]*Edit …/);
  await page.activate("Edit jobs");
  await page.enter("Maximum age", "1h");
  await page.press("Enter");
  await page.shows(/max_age: unlimited → 1h[^]*can delete stored messages/);
  await isFocused(page, "dialog [name=max_age]");
  assert.equal((await api(page, "queues/jobs")).definition.max_age, "unlimited");
  await page.click("dialog .check");
  await page.click("dialog .main");
  await page.shows("The queue jobs was changed.");
  await page.activate("Delete jobs");
  await page.shows(/This deletes \d+ messages\./);
  await changeAsColleague(page, { add_topics: ["other/#"] });
  await confirm(page);
  await page.shows("Someone else has changed or replaced jobs");
  await page.click("dialog button", "Cancel");
  await page.until("no dialog", () => !document.querySelector("dialog"));
  await page.click(".panel button", "Delete");
  await confirm(page);
  await page.shows(/The queue jobs was deleted with \d+ messages/);
  await page.until("one queue", () => document.querySelector("tbody").rows.length === 1 && document.querySelector(".panel").hidden);
}

async function main() {
  const publisher = await mqtt.connectAsync(broker, { protocolVersion: 5 });
  await withPage(async (page) => {
    await page.look({});
    for (const step of [declare, fail, repair, operate, remove]) await step(page, publisher);
    // Browsers always log the responses to the missing token, the invalid timeout, the conflict and the unconfirmed limit.
    assert.deepEqual(page.output.filter((line) => !/status of (400|401|409|428)/.test(line)), []);
  });
  await publisher.endAsync();
  console.log("ok");
}

main().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
