// Controls headless Chromium through the DevTools protocol: opens pages, types text and takes screenshots.
"use strict";
const { spawn } = require("node:child_process");
const { EventEmitter } = require("node:events");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const readline = require("node:readline");

/**
 * Time limits for a page to show something and for the whole run. Both are shorter than the limit of the calling test.
 */
const WAIT_TIMEOUT_MS = 20_000, TOTAL_TIMEOUT_MS = 280_000;
const FLAGS = ["--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--hide-scrollbars",
  "--disable-dev-shm-usage", "--disable-background-networking", "--disable-component-update", "--disable-sync",
  "--disable-ipc-flooding-protection", "--remote-debugging-port=0", ...(process.getuid() === 0 ? ["--no-sandbox"] : [])];
/** Directory for screenshots. No test checks them, and they take a third of the time, so they are only taken on request. */
const SCREENSHOTS = process.env.DUNLIN_SCREENSHOTS;
/** Token with which each page is signed in from the start. */
const TOKEN = process.env.ADMIN_TOKEN;
const KEYS = { Enter: 13, Escape: 27, Tab: 9, Space: 32, ArrowLeft: 37 };
const TEXTS = { Enter: "\r", Space: " " };
const windowSize = (isPhone) => (isPhone ? { width: 390, height: 844 } : { width: 1440, height: 900 });

/** Returns the response to a GET request with the token of the pages. */
exports.getJson = async (url) => (await fetch(url, { headers: { Authorization: "Bearer " + TOKEN } })).json();

/** Opens a page in a new browser and passes it to `use`. Always stops the browser afterwards. */
exports.withPage = async function withPage(use) {
  const profile = fs.mkdtempSync(path.join(os.tmpdir(), "dashboard-"));
  const browser = spawn("chromium-headless-shell", [...FLAGS, `--user-data-dir=${profile}`, "about:blank"],
    { detached: true, stdio: ["ignore", "ignore", "pipe"] });
  const ended = new Promise((resolve) => browser.on("exit", resolve));
  let timer;
  const timeout = new Promise((_, reject) => {
    timer = setTimeout(() => reject(new Error("timeout")), TOTAL_TIMEOUT_MS);
  });
  const used = address(browser).then(openPage).then(use);
  try {
    return await Promise.race([used, timeout]);
  } finally {
    clearTimeout(timer);
    process.kill(-browser.pid, "SIGKILL");
    await ended;
    fs.rmSync(profile, { recursive: true, force: true, maxRetries: 10 });
  }
};

async function address(browser) {
  for await (const line of readline.createInterface({ input: browser.stderr })) {
    const [, address] = line.match(/^DevTools listening on (.*)$/) ?? [];
    if (address) return address;
  }
  throw new Error("Chromium did not start");
}

async function openPage(url) {
  const socket = new WebSocket(url);
  await new Promise((resolve, reject) => {
    socket.onopen = resolve;
    socket.onerror = ({ error }) => reject(error);
  });
  const waiting = new Map(), page = new Page();
  let last = 0;
  const send = (method, params = {}, sessionId = undefined) => {
    socket.send(JSON.stringify({ id: ++last, method, params, sessionId }));
    return new Promise((resolve, reject) => waiting.set(last, { resolve, reject }));
  };
  socket.addEventListener("message", ({ data }) => {
    const { id, method, params, result, error } = JSON.parse(data);
    if (!id) return page.record(method, params);
    const { resolve, reject } = waiting.get(id);
    waiting.delete(id);
    error ? reject(new Error(error.message)) : resolve(result);
  });
  const { targetId } = await send("Target.createTarget", { url: "about:blank" });
  const { sessionId } = await send("Target.attachToTarget", { targetId, flatten: true });
  page.send = (method, params) => send(method, params, sessionId);
  for (const domain of ["Page", "Runtime", "Log"]) await page.send(domain + ".enable");
  const source = `if (location.protocol.startsWith("http")) sessionStorage.setItem("token", ${JSON.stringify(TOKEN)})`;
  if (TOKEN) await page.send("Page.addScriptToEvaluateOnNewDocument", { source });
  return page;
}

/** A browser tab. It emits the events of the DevTools protocol under their names. */
class Page extends EventEmitter {
  /** Errors, policy violations and console output of the page. */
  output = [];

  record(method, params) {
    this.emit(method, params);
    if (method === "Log.entryAdded") this.output.push(`${params.entry.source}: ${params.entry.text} ${params.entry.url ?? ""}`);
    if (method === "Runtime.exceptionThrown") this.output.push(params.exceptionDetails.exception?.description ?? params.exceptionDetails.text);
    if (method === "Runtime.consoleAPICalled") this.output.push(params.args.map((one) => one.description ?? one.value).join(" "));
  }

  open(url) {
    return this.send("Page.navigate", { url });
  }

  /** Sets the colour scheme (`dark`) and the window size (`phone`, `width`, `height`). */
  async look({ dark = false, phone = false, ...size }) {
    await this.send("Emulation.setDeviceMetricsOverride", { ...windowSize(phone), ...size, deviceScaleFactor: 1, mobile: phone });
    await this.send("Emulation.setEmulatedMedia", { features: [
      { name: "prefers-color-scheme", value: dark ? "dark" : "light" }, { name: "prefers-reduced-motion", value: "reduce" }] });
  }

  /** Calls a function in the page and returns its result. */
  async call(call, ...values) {
    const expression = `(${call})(${values.map((value) => JSON.stringify(value)).join(", ")})`;
    const { result, exceptionDetails: thrown } =
      await this.send("Runtime.evaluate", { expression, awaitPromise: true, returnByValue: true });
    if (thrown) throw new Error(thrown.exception.description);
    return result.value;
  }

  /** Calls a function in the page until it returns a true value, and returns that value. */
  async until(what, call, ...values) {
    for (const start = Date.now(); Date.now() - start < WAIT_TIMEOUT_MS;) {
      const found = await this.call(call, ...values).catch(() => null);
      if (found) return found;
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
    throw new Error(`the page never shows ${what}:\n${await this.call(() => document.body.innerText)}`);
  }

  /** Waits until the page shows this text, which may be a regular expression. */
  shows(text) {
    const pattern = text instanceof RegExp ? text.source : text.replace(/[.*+?^${}()|[\]\\]/g, "\\$&");
    return this.until(text, (pattern) => new RegExp(pattern).test(document.body.innerText), pattern);
  }

  /** Presses a key: a special key such as `Enter`, or a single character. */
  async press(key) {
    const event = { key: TEXTS[key] === " " ? " " : key, code: key, text: TEXTS[key] ?? (key.length === 1 ? key : undefined),
      windowsVirtualKeyCode: KEYS[key] ?? key.toUpperCase().charCodeAt(0) };
    await this.send("Input.dispatchKeyEvent", { type: "keyDown", ...event });
    await this.send("Input.dispatchKeyEvent", { type: "keyUp", ...event });
  }

  /** Clicks at a place in the window. A `clickCount` of 2 is the second click of a double click. */
  async mouseClick({ x, y }, clickCount) {
    for (const type of ["mousePressed", "mouseReleased"]) await this.send("Input.dispatchMouseEvent", { type, x, y, button: "left", clickCount });
  }

  type(text) {
    return this.send("Input.insertText", { text });
  }

  /** Presses Tab until the element with this name has the focus. */
  async tabTo(name) {
    const focused = () => {
      const { ariaLabel, labels, textContent } = document.activeElement;
      return ariaLabel || labels?.[0]?.textContent || textContent;
    };
    const passed = [];
    while (passed.length < 100) {
      await this.press("Tab");
      passed.push(await this.call(focused));
      if (passed.at(-1).trim() === name) return;
    }
    throw new Error(`Tab never reaches ${name}, but ${passed.join(", ")}`);
  }

  /** Moves the focus to the element with this name, and presses Enter. */
  async activate(name) {
    await this.tabTo(name);
    await this.press("Enter");
  }

  /** Moves the focus to the field with this name, and replaces its text. */
  async enter(name, text) {
    await this.tabTo(name);
    await this.call(() => document.activeElement.select());
    await this.type(text);
  }

  /** Clicks the first element that matches a selector and contains a text. */
  click(selector, text = "") {
    return this.until(`${selector} with "${text}"`, (selector, text) => {
      const found = [...document.querySelectorAll(selector)].find((element) => element.textContent.includes(text));
      found?.click();
      return !!found;
    }, selector, text);
  }

  /** Activates the element with this name, and returns the text of the file that the browser then saves. */
  async download(name, fileName) {
    const directory = fs.mkdtempSync(path.join(os.tmpdir(), "downloads-")), file = path.join(directory, fileName);
    try {
      await this.send("Page.setDownloadBehavior", { behavior: "allow", downloadPath: directory });
      await this.activate(name);
      await this.shows(`Saved as ${fileName}.`);
      // The time limit of `withPage` ends the wait.
      while (!fs.existsSync(file) || !fs.statSync(file).size) await new Promise((resolve) => setTimeout(resolve, 50));
      return fs.readFileSync(file, "utf8");
    } finally {
      fs.rmSync(directory, { recursive: true });
    }
  }

  /** Shows the page in the phone, dark and light layouts. Fails if it is wider than the window. */
  async capture(name) {
    for (const [layout, how] of Object.entries({ phone: { phone: true }, dark: { dark: true }, light: {} })) {
      await this.look(how);
      // Phones enlarge `innerWidth` to fit a page that is too wide.
      const over = await this.call(({ width }) => document.documentElement.scrollWidth - width, windowSize(how.phone));
      if (over > 0) throw new Error(`${name} is ${over} px wider than a ${layout} window`);
      await this.screenshot(`${name}-${layout}`);
    }
  }

  /** Waits until the page is drawn, and saves a picture of it if screenshots are requested. */
  async screenshot(name) {
    await this.call(() => new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve))));
    if (!SCREENSHOTS) return;
    const { data } = await this.send("Page.captureScreenshot", { format: "png" });
    fs.mkdirSync(SCREENSHOTS, { recursive: true });
    fs.writeFileSync(path.join(SCREENSHOTS, `${name}.png`), Buffer.from(data, "base64"));
  }
}
