// Pages through the audit trail, filters and downloads it, and signs out of tokens.
//
// Arguments: URL of the dashboard and the start of the tokens.
"use strict";
const assert = require("node:assert/strict");
const { withPage } = require("./chromium.cjs");

const [url, token] = process.argv.slice(2);
/** Number of changes, which is more than fit on a page. */
const BANS = 55;

const ban = (role, value) => fetch(url + "api/v1/bans", { method: "POST", body: JSON.stringify({ kind: "client", value }),
  headers: { Authorization: `Bearer ${token} as ${role}`, "Content-Type": "application/json" } });
const showsRows = (page, number) =>
  page.until(`${number} rows`, (number) => document.querySelectorAll(".audit [data-row]").length === number, number);

async function signIn(page, role) {
  await page.shows("Enter an admin token");
  await page.type(`${token} as ${role}`);
  await page.press("Enter");
  await page.shows("· role " + role);
}

async function useLesserRoles(page) {
  for (const [role, expected] of [["metrics", "The dashboard needs the role read."], ["read", "up for"]]) {
    await page.open(url + "#audit");
    await signIn(page, role);
    await page.shows(expected);
    assert.doesNotMatch(await page.call(() => document.body.innerText), /Audit/);
    await page.click("button", "Sign out");
    await page.shows("Signed out.");
    assert.doesNotMatch(await page.call(() => document.body.textContent), /role |up for/);
    assert.ok(!await page.call(() => sessionStorage.getItem("token")));
  }
}

async function filter(page) {
  await page.open(url + "#audit");
  await signIn(page, "admin");
  await page.shows(/read\s+Refused\s+POST bans\s+403/);
  await page.click("button", "Details");
  await page.shows(/Address\s+127\.0\.0\.1[^]*role operate/);
  // Neither the sign-in form nor the lesser roles have added an entry.
  await page.open(url + "#audit?kind=refused");
  await showsRows(page, 1);
  for (const [filters, rows] of [["since=2100-01-01T00:00", 0], ["search=PUMP-17+", 1], ["until=2020-01-01T00:00", 0], ["", 50]]) {
    await page.open(`${url}#audit?${filters}`);
    await (rows ? showsRows(page, rows) : page.shows("No entry matches the filters."));
  }
}

async function pageAndDownload(page) {
  await page.enter("Caller name", " Operate ");
  await page.until("only one caller", () => !document.querySelector(".audit").textContent.includes("Refused"));
  assert.equal(await page.call(() => location.hash), "#audit?caller=Operate");
  await page.click("button", "Next");
  await showsRows(page, BANS - 50);
  await page.click("button", "Download …");
  const entries = (await page.download("Download", "audit.jsonl")).trimEnd().split("\n").map((line) => JSON.parse(line));
  assert.deepEqual(entries.map(({ caller }) => caller), Array(BANS).fill("operate"));
  await page.click("button", "Previous");
  await showsRows(page, 50);
}

withPage(async (page) => {
  await page.look({});
  await useLesserRoles(page);
  for (let i = 0; i < BANS; i++) assert.ok((await ban("operate", "pump-" + i)).ok);
  assert.equal((await ban("read", "meter")).status, 403);
  await filter(page);
  await pageAndDownload(page);
  // Each of the three sign-in forms has asked once whether a token is needed.
  assert.deepEqual(page.output.map((line) => line.replace(/.*status of (\d+).*api\/v1\//, "$1 ")), Array(3).fill("401 me"));
  console.log("ok");
}).then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
