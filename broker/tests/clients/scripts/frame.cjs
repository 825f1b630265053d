// Tests the frame of the dashboard (sign-in, addresses, navigation), and the states of its shared parts.
//
// Arguments: URL of the dashboard, and the admin token.
"use strict";
const assert = require("node:assert/strict");
const { once } = require("node:events");
const { withPage } = require("./chromium.cjs");

const [url, token] = process.argv.slice(2);

async function enterToken(page, text, expected) {
  await page.until("an empty field", () => document.activeElement.name === "token" && !document.activeElement.value);
  await page.type(text);
  await page.press("Enter");
  await page.shows(expected);
}

async function waitForProvider(page) {
  await page.open(url);
  await page.shows("Enter an admin token");
  await page.call(() => sessionStorage.setItem("sign-in", '{"secret":"s","page":""}'));
  await page.send("Fetch.enable", { patterns: [{ urlPattern: "*/sign-in/finish" }] });
  const paused = once(page, "Fetch.requestPaused");
  await page.open(url + "?code=c&state=s");
  const [{ requestId }] = await paused;
  await page.shows("Waiting for the identity provider");
  await page.send("Fetch.fulfillRequest", { requestId, responseCode: 502, body: "" });
  await page.shows("Sign-in failed: HTTP status 502");
  await page.send("Fetch.disable");
}

async function enterTokens(page) {
  await enterToken(page, `“${token}”`, "Wrong token");
  await page.open(url + "?control#token=a%0Ab%00");
  await page.shows("The token is not valid.");
  await enterToken(page, token + " as jürgen", "role read");
  await page.click("button", "Sign out");
  await page.shows("Signed out.");
  await enterToken(page, ` ${token} `, "role admin");
}

async function useNavigation(page) {
  await page.open(url + "#clients/100%");
  await page.until("the panel of this ID", () => document.querySelector(".panel h2").textContent === "100%");
  await page.open(url + "#constructor");
  await page.shows("up for");
  const covered = await page.call(() => [...document.querySelectorAll("nav a")].filter((link) => {
    const { left, right, bottom } = link.getBoundingClientRect();
    return !link.contains(document.elementFromPoint((left + right) / 2, bottom - 2));
  }).map(({ textContent }) => textContent));
  assert.deepEqual(covered, []);
  await page.send("Page.reload");
  await page.until("a new page", () => document.activeElement === document.body && document.querySelector("h1"));
  await page.activate("Skip to content");
  assert.equal(await page.call(() => document.activeElement.id), "main");
  await page.activate("Settings");
  await page.shows("admin.address");
}

async function readDisabledButton(page) {
  for (const dark of [true, false]) {
    await page.look({ dark });
    const [text, ground, opacity] = await page.call(() => {
      const button = Object.assign(document.createElement("button"), { className: "main", disabled: true });
      const style = getComputedStyle(document.querySelector("main").appendChild(button));
      return [style.color, style.backgroundColor, style.opacity];
    });
    // This is the contrast ratio of WCAG, with a simpler gamma curve.
    const luminance = (colour) => colour.match(/\d+/g).reduce((sum, value, at) => sum + [0.2126, 0.7152, 0.0722][at] * (value / 255) ** 2.2, 0.05);
    const ratio = luminance(text) / luminance(ground);
    assert.ok(opacity === "1" && Math.max(ratio, 1 / ratio) >= 4.5, `${text} on ${ground}`);
  }
}

/** Runs in the page. Returns the state and the text of a view after each answer. */
async function statesOfView() {
  const { view } = await import("./loading.js"), { h } = await import("./dom.js"), { RequestError } = await import("./words.js");
  const ended = new AbortController(), requests = [], states = [];
  let question = "first";
  const one = view(ended.signal, {
    question: () => question,
    fetch: () => requests[requests.push(Promise.withResolvers()) - 1].promise,
    show: ({ text }) => [h("button", "Sort"), h("p.nothing", text.toString())],
  });
  document.querySelector("main").append(one.node);
  const turn = () => new Promise((resolve) => setTimeout(resolve));
  const note = async () => {
    await turn();
    states.push(`${one.node.dataset.state}: ${one.node.innerText.replace(/\s+/g, " ").replace(/\d\d:\d\d:\d\d/, "TIME").trim()}`);
  };
  const answer = (outcome) => {
    one.update();
    requests.at(-1)[outcome instanceof Error ? "reject" : "resolve"](outcome);
    return note();
  };
  await note();
  await answer({ text: "None." });
  await answer(new RequestError("busy", 503));
  await answer({ text: "None.", missing: ["south"], warnings: ["One ` too many."] });
  await answer(new RequestError("invalid", 400));
  await answer({ text: "First." });

  one.node.querySelector("button").focus();
  one.update();
  const late = requests.at(-1);
  question = "second";
  one.update();
  late.resolve({ text: "Late." });
  await note();
  requests.at(-1).resolve({ text: "Second." });
  await note();
  states.push("focus: " + document.activeElement.textContent);
  await answer({ text: { toString() { throw new Error("fault of the page"); } } });
  ended.abort();
  return states;
}

/** Runs in the page. Returns the position in a list with short pages after a double click on Next, and the text of a search while the user types. */
async function statesOfList() {
  const { pagedView, searchField } = await import("./lists.js");
  const ended = new AbortController(), turn = () => new Promise((resolve) => setTimeout(resolve));
  const fetch = async (question) => ({ rows: [1, 2], total: 6, next: question.includes("after") ? "4" : "2" });
  const { node } = pagedView(ended.signal, { path: () => "rows", limit: 50, entries: ({ rows }) => rows, show: () => "Rows", fetch });
  document.querySelector("main").append(node);
  await turn();
  for (const detail of [1, 2]) {
    node.querySelector("button:last-child").dispatchEvent(new globalThis.MouseEvent("click", { detail, bubbles: true }));
    await turn();
  }
  ended.abort();

  const { promise: searched, resolve } = Promise.withResolvers(), search = searchField("Name", resolve);
  search.text();
  search.node.value = " Pump ";
  search.node.dispatchEvent(new Event("input"));
  const whileTyping = search.text();
  await searched;
  return [node.querySelector(".pager p").textContent, whileTyping, search.text(), search.matches(null, "PUMP-7")];
}

async function checkSharedParts(page) {
  assert.deepEqual(await page.call(statesOfView), [
    "loading: ",
    "complete: Sort None.",
    "old: Busy. This is the state of TIME. Sort None.",
    "partial: No response from south, so this is incomplete. One ` too many. Sort",
    "refused: Invalid.",
    "complete: Sort First.",
    "loading: ",
    "complete: Sort Second.",
    "focus: Sort",
    "refused: Fault of the page.",
  ]);
  assert.deepEqual(await page.call(statesOfList), ["3–4 of 6", "", "Pump", true]);
}

async function showFailureOfPage(page) {
  // Every page has a heading, so this breaks the next one.
  await page.call(() => {
    const create = document.createElement;
    document.createElement = (name) => {
      if (name !== "h1") return create.call(document, name);
      delete document.createElement;
      throw new Error("fault of the page");
    };
    location.hash = "bans";
  });
  await page.shows(/Cannot show this page\s+Fault of the page\./);
  await page.click("button", "Retry");
  await page.shows("No bans.");
}

withPage(async (page) => {
  await page.look({ width: 1280, height: 800 });
  for (const step of [waitForProvider, enterTokens, useNavigation, readDisabledButton, checkSharedParts, showFailureOfPage]) await step(page);
  assert.deepEqual(page.output.filter((line) => !/status of (401|404|502)|^Error: fault of the page/.test(line)), []);
  console.log("ok");
}).then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
