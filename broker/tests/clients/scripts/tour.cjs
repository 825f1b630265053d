// Goes over all pages and actions of the dashboard: with each role, with a slow API, and with a node down. It finds the pages
// through the navigation and its links, and the actions by `data-operation`. Prints all problems at the end.
//
// Changes are intercepted, so that the fixtures last. They are sent to the broker afterwards, to check the caller's rights.
//
// Arguments: URL of the dashboard, the admin token, MQTT URL, and the token of a person with the role operate.
"use strict";
const assert = require("node:assert/strict");
const fs = require("node:fs");
const path = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { withPage } = require("./chromium.cjs");
const { FILE, FIXTURE, VALUES, seed, waitFor } = require("./tour-fixtures.cjs");

const [url, token, broker, personToken] = process.argv.slice(2);
const SOURCES = path.join(__dirname, "../../../assembly/admin/src/page");
const ACTIONS = "main [data-operation]", BUTTONS = "main :is(button, summary)", SEARCHES = "main [type=search]";
const FILTERS = "main :is([type=search], [type=radio], [type=checkbox], select):not(form *)";
/** Callers with the controls that they use. The admin comes first, and gets the checks that don't depend on the role. */
const CALLERS = [
  { name: "admin", token, uses: [ACTIONS, BUTTONS, FILTERS], isThorough: true },
  { name: "operate", token: personToken, uses: [ACTIONS, SEARCHES] },
  { name: "read", token: token + " as read", uses: [ACTIONS, BUTTONS] },
  { name: "tenant", token: token + " of acme", uses: [ACTIONS, BUTTONS, FILTERS], isTenant: true },
];
/** Operations that destroy nothing although they are no GET, and those that only count until they are confirmed. */
const HARMLESS = /^(check_.*|preview_rule|read_user_file|hash_passwords|upload_file|sign_out)$/;
const COUNTING = ["disconnect_clients", "ban_clients"];
/** Maximum number of steps of a dialog, such as Review and Apply. */
const STEPS = 4;
/** Time for a refusal. An accepted change can wait longer for the node that is down. */
const REFUSAL_TIMEOUT_MS = 5000;
const LAPTOP = { width: 1280, height: 800 }, PHONE = { phone: true, dark: true, width: 390 };

const problems = new Set(), met = new Set();
/** All operations of the API, as `GET me` lists them for the admin. */
let operations;

const send = (token, method, path, body) => fetch(`${url}api/v1/${path}`,
  { method, body, headers: { Authorization: "Bearer " + token, "Content-Type": "application/json" } });
const apiOf = (token) => async (request, body) => {
  const response = await send(token, ...request.split(" "), JSON.stringify(body));
  assert.ok(response.ok, `${request}: ${response.status} ${response.ok || await response.text()}`);
  return response.json();
};
const api = apiOf(token);
const routeOf = (path) => path.split("?")[0];
const partsOf = (address) => routeOf(address).slice(1).split("/").map(decodeURIComponent);
const pageOf = (address) => partsOf(address)[0];

function operationOf({ method, path }) {
  const fitting = Object.entries(operations).filter(([, one]) =>
    one.method === method && new RegExp(`^${one.path.replace(/\{\w+\}/g, "[^/]+")}$`).test(routeOf(path)));
  return (fitting.find(([, one]) => !one.path.includes("{")) ?? fitting[0])?.[0];
}

function isChange(request) {
  const operation = operationOf(request), parameters = new URLSearchParams(request.path.split("?")[1]);
  if (request.method === "GET" || HARMLESS.test(operation) || parameters.get("dry_run") === "true") return false;
  return !COUNTING.includes(operation) || parameters.get("confirm") === "true";
}

/** Returns the same text for addresses that differ only in objects which the tour need not open one by one. */
function kindOf(address) {
  const isDistinct = (part, at) => /^[a-z-]*$/.test(part) || (at === 1 && FIXTURE.test(part));
  const parameters = [...new URLSearchParams(address.split("?")[1]).keys()];
  return partsOf(address).map((part, at) => (isDistinct(part, at) ? part : "*")).join("/") + "?" + parameters;
}

/** Answers changes with an error in place of the broker, and holds back reads on request. */
class Interceptor {
  #held = null;

  async start(page) {
    this.page = page;
    page.on("Fetch.requestPaused", ({ requestId, request: { method, url } }) => {
      if (isChange({ method, path: url.split("/api/v1/")[1] })) return this.#refuse(requestId);
      return this.#held ? this.#held.push(requestId) : this.#pass(requestId);
    });
    await page.send("Fetch.enable", { patterns: [{ urlPattern: "*/api/v1/*" }] });
  }
  hold() {
    this.#held = [];
  }
  /** Lets the newest request pass first, so that older answers arrive late. */
  async release() {
    const held = this.#held ?? [];
    this.#held = null;
    for (const requestId of held.reverse()) await this.#pass(requestId);
  }
  // This fails if the page has aborted the request.
  #pass = (requestId) => this.page.send("Fetch.continueRequest", { requestId }).catch(() => {});
  #refuse = (requestId) => this.page.send("Fetch.fulfillRequest", { requestId, responseCode: 503,
    responseHeaders: [{ name: "Content-Type", value: "application/json" }], body: btoa('{"error":"intercepted by the test"}') });
}

/** The visit of one caller. */
class Tour {
  /** Addresses by their kind, kinds of the controls that were used, and intercepted changes. */
  addresses = new Map();
  used = new Set();
  changes = new Map();
  hasMetMissing = false;

  constructor(page, caller) {
    this.page = page;
    this.caller = caller;
    this.place = caller.name;
  }

  probe(name, ...values) {
    return this.page.call((name, values) => globalThis.probe[name](...values), name, values);
  }

  expect(isRight, problem) {
    if (!isRight) problems.add(`${this.place}: ${problem}`);
  }

  /** Runs a part of the tour. Its failure doesn't keep the others from running. */
  async attempt(place, part) {
    this.place = `${this.caller.name}, ${place.slice(0, 150)}`;
    await part().catch((error) => this.expect(false, error.message));
    await this.probe("closeDialogs");
    // The browser logs each error status. `settle` judges them.
    for (const line of this.page.output.splice(0)) this.expect(/^network: .*status of \d+.*\/api\/v1\//.test(line), "console: " + line);
  }

  async signIn() {
    await this.page.open(`${url}?${encodeURIComponent(this.caller.name)}#token=${encodeURIComponent(this.caller.token)}`);
    this.pages = await this.page.until("the navigation", (name) => decodeURIComponent(location.search) === "?" + name
      && document.querySelector("h1") && document.querySelector("nav [aria-current]")
      && [...document.querySelectorAll("nav a:not(.brand)")].map(({ hash }) => hash), this.caller.name);
    for (const address of this.pages) this.addresses.set(kindOf(address), address);
    for (const request of await this.probe("settle")) met.add(operationOf(request));
  }

  /** Waits for all answers, and checks them and what the page makes of them. Returns the page's state and its changes. */
  async settle() {
    const requests = await this.probe("settle"), shown = await this.probe("read"), changes = requests.filter(isChange);
    for (const request of requests) {
      met.add(operationOf(request));
      this.expect(![401, 403, 500].includes(request.status), `${request.method} ${request.path}: ${request.status}`);
    }
    for (const change of changes) this.changes.set(JSON.stringify(change), change);
    this.expect(!shown.failure, shown.failure);
    if (this.caller.lacksNode) this.checkMissing(requests, shown);
    else for (const { state, notes } of shown.views) this.expect(state === "complete", `a view is ${state}: ${notes}`);
    for (const link of shown.links) {
      this.expect(this.pages.includes("#" + pageOf(link)), "link to a closed page: " + link);
      if (!this.addresses.has(kindOf(link))) this.addresses.set(kindOf(link), link);
    }
    return { ...shown, changes };
  }

  checkMissing(requests, { views, warnings, unfounded }) {
    const latest = new Map(requests.map((request) => [routeOf(request.path), request]));
    for (const [route, { missing }] of latest) {
      if (!missing.length) continue;
      this.hasMetMissing = true;
      const own = views.filter(({ question }) => routeOf(question) === route);
      this.expect(own.every(({ state }) => state !== "complete"), `${route} lacks a node, but its view is complete`);
      this.expect((warnings + own.map(({ notes }) => notes)).includes("south"), `${route} lacks a node, but no warning names it`);
      this.expect(!unfounded.length, `${route} lacks a node, but the page says: ${unfounded}`);
    }
  }

  async go(address) {
    // The polls of the previous page must not count as requests of this one.
    await this.settle();
    await this.probe("go", address);
    return this.settle();
  }

  /** Opens each address, including those that it finds on the way. */
  async visitAll() {
    await this.signIn();
    for (const address of this.addresses.values()) {
      await this.attempt(address, async () => {
        await this.go(address);
        if (this.caller.isThorough) await this.checkLayout(kindOf(address));
      });
      for (const selector of this.caller.uses) await this.useAll(address, selector);
    }
  }

  /** Checks the page or its dialog for the keyboard, and on a phone and a laptop. */
  async checkLayout(name) {
    for (const barrier of await this.probe("barriers")) this.expect(false, barrier);
    for (const layout of [PHONE, LAPTOP]) {
      await this.page.look(layout);
      const over = await this.probe("overflow", layout.width);
      this.expect(over <= 0, `${over} px wider than ${layout.width} px`);
      await this.page.screenshot(`tour-${name.replace(/\W+/g, "-").slice(0, 60)}-${layout.width}`);
    }
  }

  /** Uses one control of each kind on a page. A tenant's admin uses each action, because its rights depend on the object. */
  async useAll(address, selector) {
    const idOf = ({ key, kind, operation }) => pageOf(address) + (operation && this.caller.isTenant ? key : kind);
    for (;;) {
      const control = (await this.probe("controls", selector)).find((one) => !this.used.has(idOf(one)));
      if (!control) return;
      this.used.add(idOf(control));
      await this.attempt(`${control.key} on ${address}`, async () => {
        if (control.isFilter) await this.useFilter(address, control);
        else await (control.operation ? this.useAction(control) : this.useButton(control));
        if (routeOf((await this.probe("read")).address) !== routeOf(address)) await this.go(address);
      });
    }
  }

  async useFilter(address, { key }) {
    await this.probe("vary", key, this.caller.lacksNode ? "matches-nothing" : "-1");
    await this.settle();
    // Some actions are for all that match.
    if (this.caller.uses.includes(ACTIONS)) await this.useAll(address, ACTIONS);
    await this.probe("restore");
    await this.settle();
  }

  async useButton({ key }) {
    await this.probe("complete", key, VALUES.any, FILE);
    await this.probe("click", key);
    const { changes, dialog } = await this.settle();
    this.expect(!changes.length, "a button without `data-operation` sends a change");
    if (dialog && this.caller.isThorough) await this.checkLayout(key);
  }

  async useAction({ key, operation }) {
    const values = { ...VALUES.any, ...VALUES[operation] };
    await this.probe("complete", key, values, FILE);
    let shown = await this.press(key);
    if (!shown.dialog) return this.expect(shown.changes.length, "the action does nothing");
    this.expect(!shown.changes.length, "a change is sent before its confirmation");
    if (this.caller.isThorough) await this.leaveAndReopen(key);

    for (let step = 0; step < STEPS && shown.dialog && !shown.changes.length; step++) {
      const [confirm] = await this.probe("controls", "dialog[open] form.fields > footer > .main");
      // An action that only reads can end with its result.
      if (!confirm) break;
      await this.probe("complete", confirm.key, values, FILE);
      if (!step) {
        await this.useDialogButtons();
        // An upload changes another field.
        await this.probe("complete", confirm.key, values, FILE);
      }
      shown = await this.press(confirm.key);
    }
    const isRead = operations[operation].method === "GET";
    this.expect(shown.changes.length || isRead, "the dialog sends nothing, so `VALUES` may need an entry: " + shown.dialog);
  }

  /** Presses the buttons among the fields of a dialog, such as Preview. Those that add fields could make the form invalid. */
  async useDialogButtons() {
    await this.settle();
    for (const { key } of await this.probe("controls", "dialog[open] button:not(form > footer > *)")) {
      if (/ (Add|Remove|Delete)\b/.test(key)) continue;
      await this.probe("click", key);
      this.expect(!(await this.settle()).changes.length, key + " sends a change");
    }
  }

  /** Clicks a button. The admin double-clicks, and the second click hits whatever the first has put in the button's place. */
  async press(key) {
    if (!this.caller.isThorough) {
      await this.probe("click", key);
      return this.settle();
    }
    const place = await this.probe("locate", key);
    await this.page.mouseClick(place, 1);
    const first = await this.settle();
    await this.page.mouseClick(place, 2);
    const second = await this.settle(), changes = [...first.changes, ...second.changes];
    this.expect(first.changes.length <= 1 && !second.changes.length, `a double click on ${key} sends ${changes.length} changes`);
    this.expect(!first.dialog === !second.dialog, `the second click on ${key} opens or closes a dialog`);
    return { ...second, changes };
  }

  /** Leaves a dialog with the browser's Back button, and opens it again with the keyboard. */
  async leaveAndReopen(key) {
    await this.checkLayout(key);
    await this.probe("prepareBack");
    await this.probe("back");
    const { dialog, changes } = await this.settle();
    this.expect(!dialog && !changes.length, "Back leaves the dialog open, or sends its change");
    await this.probe("focus", key);
    await this.page.press("Enter");
    assert.ok((await this.settle()).dialog, "Enter does not open the dialog");
  }

  /** Opens all addresses again while the broker does not answer. Those of one page follow each other. */
  async visitSlowly() {
    const { interceptor } = this.page;
    let { address: previous } = await this.probe("read");
    for (const address of [...this.addresses.values()].sort()) {
      await this.attempt("slow API, " + address, async () => {
        const isNewPage = pageOf(address) !== pageOf(previous), [, oldObject = ""] = partsOf(previous);
        const hasNewObject = !isNewPage && FIXTURE.test(oldObject) && !decodeURIComponent(address).includes(oldObject.slice(-50));
        const checkPanel = ({ panel }) => this.expect(!hasNewObject || !panel.includes(oldObject), "the panel still shows " + oldObject);
        const asked = (await this.settle()).views.map(({ question }) => question);
        interceptor.hold();
        await this.probe("go", address);
        const shown = await this.probe("readNextFrame");
        for (const { question, state, isEmpty } of shown.views) {
          const isNew = question && (isNewPage || !asked.includes(question));
          this.expect(!isNew || (state === "loading" && isEmpty), `the view of ${question} is ${state} without an answer`);
        }
        if (isNewPage && shown.pending.length) {
          this.expect(shown.isLoading, "the page does not say that it is loading");
          this.expect(!shown.unfounded.length, "without an answer, the page says: " + shown.unfounded);
        }
        checkPanel(shown);
        // The answers for the previous object arrive last.
        if (!isNewPage) for (const other of [previous, address]) await this.probe("go", other);
        await interceptor.release();
        checkPanel(await this.settle());
        if (isNewPage) await this.searchSlowly();
      });
      await interceptor.release();
      previous = address;
    }
  }

  /** Checks that the rows of a list disappear when the broker is asked for others. */
  async searchSlowly() {
    const { interceptor } = this.page;
    const [search] = await this.probe("controls", SEARCHES);
    if (!search) return;
    interceptor.hold();
    await this.probe("vary", search.key, "unanswered");
    const { pending, isLoading } = await this.probe("readNextFrame");
    this.expect(isLoading || !pending.some((path) => path.includes("unanswered")), "a search shows the rows of the previous one");
    await this.probe("restore");
    await interceptor.release();
  }

  /** Sends the intercepted changes to the broker. They may fail for each other's effects, but not for the caller's rights. */
  async sendChanges() {
    this.place = `${this.caller.name}, at the broker`;
    await Promise.all([...this.changes.values()].map(async ({ method, path, body }) => {
      const response = await Promise.race([send(this.caller.token, method, path, body), sleep(REFUSAL_TIMEOUT_MS)]);
      if ([401, 403, 500].includes(response?.status)) this.expect(false, `${method} ${path} ${body}: ${await response.text()}`);
    }));
  }
}

/** Repeats a tour without the node `south`. It also opens the objects that may have disappeared with the node. */
async function visitWithoutNode({ page, caller, addresses }) {
  const tour = new Tour(page, { name: caller.name + " without south", token: caller.token, uses: [SEARCHES], lacksNode: true });
  tour.addresses = new Map(addresses);
  await tour.visitAll();
  tour.expect(tour.hasMetMissing, "no answer lacked a node");
}

async function signOut(tour) {
  await tour.signIn();
  await tour.page.click("button", "Sign out");
  await tour.page.shows("Signed out.");
  met.add("sign_out");
}

/** An operation that the dashboard names, but has not called, belongs to an action or page that the fixtures don't lead to. */
function checkCoverage() {
  for (const file of fs.readdirSync(SOURCES).filter((name) => name.endsWith(".js"))) {
    for (const [, id] of fs.readFileSync(path.join(SOURCES, file), "utf8").matchAll(/"(\w+)"/g)) {
      if (Object.hasOwn(operations, id) && !met.has(id)) problems.add(`${file} names ${id}, which the tour has not met`);
    }
  }
}

async function prepare(page) {
  page.interceptor = new Interceptor();
  await page.interceptor.start(page);
  await page.send("Page.addScriptToEvaluateOnNewDocument", { source: fs.readFileSync(path.join(__dirname, "tour-probe.js"), "utf8") });
  await page.send("Page.setDownloadBehavior", { behavior: "deny" });
  await page.send("Emulation.setFocusEmulationEnabled", { enabled: true });
  await page.look(LAPTOP);
}

/** Much of a tour is waiting, so the admin has one browser, and the other callers share a second. */
async function main(first, second) {
  ({ operations } = await api("GET me"));
  await Promise.all([seed(api, apiOf(CALLERS[3].token), broker), prepare(first), prepare(second)]);
  const [admin, operate, read, tenant] = CALLERS.map((caller) => new Tour(caller.isThorough ? first : second, caller));
  await Promise.all([
    admin.visitAll().then(() => admin.visitSlowly()),
    operate.visitAll().then(() => read.visitAll()).then(() => tenant.visitAll()),
  ]);
  console.log("stop south");
  await waitFor("missing node", async () => (await api("GET nodes")).nodes.some(({ status }) => /down|unreachable/.test(status)));
  await Promise.all([admin, tenant].map(visitWithoutNode));
  // The admin's changes come last, because they can remove the objects and the access of the others.
  for (const tour of [tenant, read, operate]) await tour.sendChanges();
  await signOut(operate);
  await admin.sendChanges();
  checkCoverage();
}

withPage((first) => withPage((second) => main(first, second))).catch((error) => problems.add(error.stack)).then(() => {
  // Clients and servers of the fixtures would keep the process alive.
  process.stdout.write(([...problems].join("\n") || "ok") + "\n", () => process.exit(problems.size ? 1 : 0));
});
