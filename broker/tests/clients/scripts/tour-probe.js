// Runs in each page before the dashboard. Records its requests, and defines `probe`, with which `tour.cjs` reads and uses it.
{
  const WAIT_TIMEOUT_MS = 20_000;
  /** Longest delay of a search or redraw. The probe skips these and the waits for frames, so that it need not guess whether one is due. */
  const LONGEST_DELAY_MS = 200;
  const CONTROLS = "a[href], button, input, select, textarea, summary";
  const { fetch: send, setTimeout: delay } = globalThis;
  const pending = new Set();
  let finished = [], undo = () => {};

  globalThis.setTimeout = (call, pause, ...values) => delay(call, pause > LONGEST_DELAY_MS ? pause : 0, ...values);
  globalThis.requestAnimationFrame = (call) => delay(call);
  globalThis.fetch = async (url, options) => {
    const request = { method: options.method, path: url.replace("api/v1/", ""), body: options.body };
    pending.add(request);
    try {
      const response = await send(url, options), isJson = response.headers.get("Content-Type")?.startsWith("application/json");
      const answer = isJson ? await response.clone().json().catch(() => null) : null;
      finished.push({ ...request, status: response.status, missing: answer?.missing ?? [] });
      return response;
    } finally {
      pending.delete(request);
    }
  };

  const all = (selector) => [...document.querySelectorAll(selector)];
  const visible = (selector) => all(selector).filter((element) => element.checkVisibility());
  const nameOf = (element) => (element.ariaLabel || element.labels?.[0]?.textContent
    || (element.matches("input, select, textarea") ? element.title : element.textContent)).trim();
  const keyOf = (element) => [element.tagName, element.type, element.dataset.operation, nameOf(element)].join(" ");
  /** Finds a control again, because a redraw can replace it. While a dialog is open, only its controls work. */
  const find = (key) => visible(`${document.querySelector("dialog[open]") ? "dialog[open]" : "body"} :is(${CONTROLS})`)
    .find((element) => keyOf(element) === key);
  /** Waits for a delay that the page has begun, and for the frame after it. */
  const frame = () => new Promise((resolve) => delay(() => delay(() => delay(resolve))));
  const changeOfAddress = () => new Promise((resolve) => addEventListener("hashchange", resolve, { once: true }));

  function setField(field, properties) {
    Object.assign(field, properties);
    for (const name of ["input", "change"]) field.dispatchEvent(new Event(name, { bubbles: true }));
  }

  globalThis.probe = {
    /** Waits until the page has all its answers. Returns the requests since the last call. */
    async settle() {
      const start = Date.now(), isBusy = () => pending.size > 0 || document.querySelector(".skeleton, .working, [aria-busy=true]");
      do {
        if (Date.now() - start > WAIT_TIMEOUT_MS) throw new Error("still loading: " + [...pending].map(({ path }) => path));
        await frame();
      } while (isBusy());
      const requests = finished;
      finished = [];
      return requests;
    },

    async go(address) {
      const before = location.hash;
      location.hash = address;
      if (location.hash !== before) await changeOfAddress();
    },

    /** Adds another address of the same page before the current one, so that Back keeps its filters. */
    prepareBack() {
      const address = location.hash;
      history.replaceState(null, "", address + (address.includes("?") ? "&" : "?"));
      history.pushState(null, "", address);
    },
    async back() {
      const address = location.hash;
      history.back();
      await changeOfAddress();
      history.replaceState(null, "", address);
    },

    /** Describes what the page shows now. */
    read() {
      const views = all(".view[data-state]").map(({ dataset, children: [notes, content] }) =>
        ({ state: dataset.state, question: dataset.question, notes: notes.textContent, isEmpty: !content.hasChildNodes() }));
      return {
        address: location.hash, views, pending: [...pending].map(({ path }) => path),
        links: visible("main a[href^='#']").map(({ hash }) => hash),
        failure: document.querySelector("main > .blank")?.textContent,
        dialog: document.querySelector("dialog[open]")?.textContent,
        panel: visible("main .panel").map(({ textContent }) => textContent).join(" "),
        warnings: visible(".warning").map(({ textContent }) => textContent).join(" "),
        isLoading: visible(".skeleton").length > 0,
        // Only a view with an answer of all nodes knows that nothing exists.
        unfounded: visible(".nothing").filter((text) => !text.closest("[data-state=complete]") || text.closest("[data-state=partial]"))
          .map(({ textContent }) => textContent),
      };
    },
    async readNextFrame() {
      await frame();
      return this.read();
    },

    /** Lists the controls that match a selector. Those of one `kind` do the same for different objects. */
    controls: (selector) => visible(selector).filter((element) => !element.matches(":disabled, [aria-disabled=true]")).map((element) => {
      const { tagName, type, className, dataset: { operation } } = element;
      const isRepeated = type === "search" || (className && !operation && element.closest("tr, li"));
      const label = isRepeated ? className : tagName === "BUTTON" ? element.textContent : nameOf(element);
      return { key: keyOf(element), kind: [tagName, type, operation, label.replace(/\d+/g, "")].join(" "), operation,
        isFilter: tagName === "INPUT" || tagName === "SELECT" };
    }),
    click: (key) => find(key)?.click(),
    focus: (key) => find(key).focus(),

    /** Scrolls to a control, and returns its place in the window. */
    locate(key) {
      document.querySelector("#notice").replaceChildren();
      const element = find(key);
      element.scrollIntoView({ block: "center" });
      const { left, top, width, height } = element.getBoundingClientRect(), x = left + width / 2, y = top + height / 2;
      if (!element.contains(document.elementFromPoint(x, y))) throw new Error(key + " is covered");
      return { x, y };
    },

    /** Gives a filter another value, until `restore` is called. */
    vary(key, text) {
      const field = find(key), { type, value, checked } = field;
      const chosen = type === "radio" && field.closest("fieldset").querySelector(":checked");
      undo = () => (chosen ? setField(chosen, { checked: true }) : setField(field, { value, checked }));
      setField(field, type === "search" ? { value: text } : type === "select-one" ? { selectedIndex: field.length - 1 } : { checked: true });
    },
    restore: () => undo(),

    /** Fills the form of a button: fields in `values` unless that is null, files, and what is required. */
    complete(key, values, file) {
      for (const field of [...find(key)?.form?.elements ?? []].filter((one) => !one.readOnly && one.checkVisibility())) {
        const wanted = values[field.name];
        if (field.type === "file" && !field.dataset.hasFile) {
          const transfer = new globalThis.DataTransfer();
          transfer.items.add(new globalThis.File([file], "users.csv"));
          field.dataset.hasFile = "true";
          setField(field, { files: transfer.files });
        } else if (field.type === "checkbox") {
          if (field.required && !field.checked) setField(field, { checked: true });
        } else if (wanted && field.value !== wanted) {
          setField(field, { value: wanted });
        } else if (field.required && !field.value && field.type !== "file") {
          setField(field, { value: "tour" });
        }
      }
    },
    closeDialogs: () => all("dialog").forEach((dialog) => dialog.close()),

    /** Lists what a keyboard cannot reach, and what a screen reader cannot name. */
    barriers() {
      const before = document.activeElement, found = [];
      for (const element of visible(document.querySelector("dialog[open]") ? "dialog[open] *" : "body *")) {
        const report = (what) => found.push(`${what}: ${element.outerHTML.slice(0, 100)}`);
        if (!element.matches(CONTROLS)) {
          if (element.onclick) report("only for the mouse");
          continue;
        }
        if (!nameOf(element)) report("no name");
        element.focus({ preventScroll: true });
        if (!element.disabled && (element.tabIndex < 0 || document.activeElement !== element)) report("no focus");
      }
      before.focus({ preventScroll: true });
      return found;
    },

    /** Returns by how many pixels the page or its dialog is too wide. Phones enlarge `innerWidth` to fit such a page. */
    overflow: (width) => Math.max(document.documentElement.scrollWidth - width,
      ...all("dialog[open]").map(({ scrollWidth, clientWidth }) => scrollWidth - clientWidth)),
  };
}
