// Signs people in and out through a real OpenID provider.
//
// Argument: an admin token. Prints the issuer, then reads the URL of the dashboard.
"use strict";
const assert = require("node:assert/strict");
const { once } = require("node:events");
const readline = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { withPage } = require("./chromium.cjs");
const { startProvider } = require("./provider.cjs");

const [adminToken] = process.argv.slice(2);
let url;

const api = (token, path, method = "GET") => fetch(`${url}api/v1/${path}`, { method, headers: { Authorization: "Bearer " + token } });
const tokenOf = (page) => page.call(() => sessionStorage.getItem("token"));
const addressOf = (page) => page.call(() => location.href);
const useProvider = (page) => page.click("button:not([hidden])", "Use single sign-on");

async function signIn(page, login) {
  await useProvider(page);
  await page.until("the provider's form", (login) => {
    const { elements } = document.forms[0];
    elements.login.value = login;
    elements.password.value = "any";
    return true;
  }, login);
  await page.click("button", "Sign-in");
  await page.click("button", "Continue");
}

async function failToSignIn(page) {
  await page.open(url + "?code=foreign&state=foreign");
  await page.shows("This sign-in was not started in this browser tab.");
  await useProvider(page);
  await page.click("a", "Cancel");
  await page.shows("The identity provider refused the sign-in: End-User aborted interaction (access_denied)");
  await signIn(page, "eve");
  await page.shows(/Sign-in failed: .*role[^]*Use single sign-on/);
  assert.equal(await addressOf(page), url);
  assert.ok(!await tokenOf(page));
  await page.capture("sign-in");
  await page.send("Network.clearBrowserCookies");
}

async function signInAndOut(page) {
  await page.open(url + "#messages");
  await signIn(page, "ada");
  await page.shows(/Ada Lovelace · role operate\s+Sign out[^]*connected to ws:/);
  assert.equal(await addressOf(page), url + "#messages");
  await page.enter("Topic filter", "notes/#");
  await page.press("Enter");
  await page.enter("Topic", "notes/ada");
  await page.enter("Payload", "for operators only");
  await page.activate("Publish");
  await page.shows(/notes\/ada\s+for operators only/);

  const token = await tokenOf(page);
  assert.equal((await api(token, "clients")).status, 200);
  await page.click("button", "Sign out");
  await page.click("button", "Yes, sign me out");
  await page.shows("Signed out.");
  assert.equal((await api(token, "clients")).status, 401);
  assert.deepEqual(await page.call(() => Object.values(sessionStorage).filter(Boolean)), []);
}

async function endSignInOfTenant(page) {
  await signIn(page, "grace");
  await page.shows(/Grace Hopper · role admin · tenant acme[^]*Tenant acme/);
  await page.open(url + "#messages");
  await page.shows(/connected to ws:[^]*Subscribe to a topic filter/);
  assert.equal((await api(adminToken, "sign-ins/Grace%20Hopper", "DELETE")).status, 200);
  await page.shows("Your sign-in has ended.");
  // The provider still knows the person.
  await useProvider(page);
  await page.shows(/Grace Hopper[^]*connected to ws:/);
}

// The broker reuses the provider's last answer for a second.
async function waitUntilProviderIsMissed() {
  const request = { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify({ redirect_url: url }) };
  for (let attempt = 0; (await fetch(`${url}sign-in/start`, request)).status !== 503; attempt++) {
    assert.ok(attempt < 100, "the broker still starts sign-ins");
    await sleep(200);
  }
}

async function workWithoutProvider(page) {
  await waitUntilProviderIsMissed();
  const token = await tokenOf(page);
  assert.equal((await api(token, "clients")).status, 200);
  await page.call(() => sessionStorage.clear());
  await page.open(url + "?again#audit");
  await useProvider(page);
  await page.shows("Sign-in failed: ");
  await page.enter("Token", adminToken);
  await page.press("Enter");
  await page.shows(/Ada Lovelace\s+Change\s+POST publish[^]*Ada Lovelace\s+Sign-in/);
  await page.click("summary", "Signed in (1)");
  await page.click("button", "End sign-ins …");
  await page.shows("This ends 1 sign-in");
  await page.click("dialog button", "End sign-ins");
  await page.shows("1 sign-in ended.");
  assert.equal((await api(token, "clients")).status, 401);
}

async function main() {
  const dashboardUrl = once(readline.createInterface({ input: process.stdin }), "line").then(([line]) => line);
  const provider = await startProvider(dashboardUrl);
  console.log(provider.issuer);
  url = await dashboardUrl;
  await provider.ready;
  await withPage(async (page) => {
    await page.look({});
    for (const step of [failToSignIn, signInAndOut, endSignInOfTenant, provider.stop, workWithoutProvider]) await step(page);
    // Browsers log refused requests, and the provider's pages have a blocked font and a form without `autocomplete`.
    assert.deepEqual(page.output.filter((line) => !/status of (401|403|50[23])/.test(line) && !line.includes(provider.issuer)), []);
  });
  console.log("ok");
}

main().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
