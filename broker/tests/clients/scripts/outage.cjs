// Opens the dashboard of a cluster whose node "south" has failed before, checks the overview, alarms and charts, and manages the
// other nodes.
//
// Arguments: token, and URL of the dashboard.
"use strict";
const assert = require("node:assert/strict");
const { withPage } = require("./chromium.cjs");

const [token, url] = process.argv.slice(2);

/** Waits until the element that matches the selector names the failed node. */
const admitsGap = (page, selector) => page.until(`the missing node in ${selector}`,
  (selector) => /No response from[^.]* south\b/.test(document.querySelector(selector).innerText), selector);

async function manageNodes(page) {
  await page.activate("Add a node …");
  await page.shows("valid for one node and one day");
  await page.activate("Create token");
  await page.shows(/DUNLIN__CLUSTER__TOKEN=\S+ dunlin serve --join 127\.0\.0\.1:/);
  await page.press("Enter");
  await page.activate("Drain east");
  await page.shows(/Drain east\?[^]*disconnects its 0 clients/);
  await page.activate("Drain");
  await page.click("button", "Resume");
  await page.shows("east accepts clients again.");
}

async function checkAxes(page) {
  const axis = (values) => page.call(async (values) => (await import("./axis.js")).axisFromZero([values]), values);
  const repeat = (value, times) => Array(times).fill(value);
  assert.deepEqual(await axis([33, 34, 35]), [0, 40]);
  assert.deepEqual(await axis([...repeat(2, 299), 30_000]), [0, 4], "an outlier is cut off");
  assert.deepEqual(await axis([...repeat(2, 270), ...repeat(700, 30)]), [0, 800], "a lasting rise is no outlier");
  assert.deepEqual(await axis([...repeat(0, 299), 70]), [0, 80], "the only activity is no outlier");
}

withPage(async (page) => {
  await page.look({});
  await page.open(`${url}#token=${encodeURIComponent(token)}`);
  await page.shows("2 of 3 nodes running");
  await page.shows("south is down");
  await page.shows("Outage of south since");
  await admitsGap(page, ".summary");
  await admitsGap(page, ".history");
  await page.until("the time of the outage in the problem", () => {
    const since = (selector) => document.querySelector(selector).textContent.match(/since .*?\d\d:\d\d:\d\d/)?.[0];
    return since(".attention") === since(".outages");
  });
  const markAt = () => page.call(() => parseFloat(document.querySelector(".plot .starts").getAttribute("d").slice(1)));
  const inFiveMinutes = await markAt();
  await page.tabTo("5 min");
  await page.call(() => document.querySelector("input[value='24 h']").click());
  await page.until("the mark closer to the end", (before) =>
    parseFloat(document.querySelector(".plot .starts").getAttribute("d").slice(1)) > before, inFiveMinutes);
  await checkAxes(page);

  await page.open(url + "#alarms");
  await page.shows(/south is down[^]*Active/);
  await page.press("/");
  await page.type("west");
  await page.until("no alarms", () => !document.querySelector(".alarms [data-row]"));
  await admitsGap(page, "main");
  assert.doesNotMatch(await page.call(() => document.body.innerText), /No alarm/, "south may have one that matches");
  await page.call(() => document.activeElement.select());
  await page.type(" SOUTH is down ");
  await page.shows(/south is down[^]*Active/);

  await page.open(url + "#cluster");
  await page.shows("2 of 3 nodes running. south is down.");
  await page.shows(/down since [^\n]*\d\d:\d\d:\d\d/);
  await page.send("Emulation.setFocusEmulationEnabled", { enabled: true });
  await page.tabTo("Copy");
  await page.press("Enter");
  await page.shows("Copied");
  await manageNodes(page);
  assert.deepEqual(page.output, []);
}).then(() => console.log("ok"), (error) => {
  console.error(error);
  process.exit(1);
});
