// @ts-check
// Bans page: manual and automatic bans of all nodes.

import { poll } from "./api.js";
import { ban, KINDS, unban } from "./ban-dialogs.js";
import { fill, h } from "./dom.js";
import { heading, search } from "./parts.js";
import { count, joinNames, moment, shortened, span } from "./words.js";

/**
 * @typedef {{ kind: string, value: string, reason: string, by: string | null, since_at: number, until_at: number | null, warning?: string }} Ban
 * @typedef {{ bans: Ban[], missing: string[] }} Bans
 */

/** Maximum number of bans that are shown, and of characters in a reason. */
const ROWS = 200, REASON_LENGTH = 200;

/** @param {AbortSignal} signal */
export async function bans(signal) {
  /** @type {Bans} */
  let data;
  const rows = h("tbody"), note = h("p"), text = /** @type {HTMLInputElement} */ (search("Search bans", show));
  const update = poll(signal, 3, () => "bans", (/** @type {Bans} */ response) => {
    data = response;
    show();
  });

  function show() {
    const found = data.bans.filter(({ value, reason, by }) =>
      [value, reason, by ?? "automatic"].join(" ").toLowerCase().includes(text.value.toLowerCase()));
    found.sort((one, other) => other.since_at - one.since_at || one.value.localeCompare(other.value));
    const none = text.value ? `No ban matches "${text.value}".` : "No bans.";
    fill(rows, found.slice(0, ROWS).map(row), !found.length && h("tr", h("td.nothing", { colspan: 5 }, none)));
    fill(note, found.length > ROWS && `${ROWS} of ${count(found.length)} shown. Search to find the others. `,
      data.missing.length > 0 && `No response from ${joinNames(data.missing)}.`);
  }
  /** @param {Ban} one */
  function row(one) {
    const { kind, value, reason, by, since_at: since, until_at: until, warning } = one;
    return h("tr", { "data-id": kind + "/" + value },
      h("td", h("code", shortened(value)), h("p", KINDS[kind]?.label ?? (kind === "filter" ? "Filter" : kind))),
      h("td", shortened(reason, REASON_LENGTH), warning && h("p", h("strong", warning))),
      h("td", { "data-label": "Set by" }, by ?? "Automatic", since > 0 && h("p", moment(since))),
      h("td", { "data-label": "Ends" }, until === null ? "Never" : ["In " + span((until - Date.now()) / 1000), h("p", moment(until))]),
      h("td.action", h("button.operates",
        { "aria-label": "Unban " + shortened(value), "data-row": "", onclick: () => unban(one, update) }, "Unban")));
  }
  await update();
  const head = h("tr", ["Banned", "Reason", "Set by", "Ends"].map((name) => h("th", name)), h("td"));
  const add = h("button.main.operates", { onclick: () => ban(null, update) }, "Add ban");
  return { body: [heading("Bans", "Client IDs, users, addresses and filters of clients that cannot connect", text, add),
    h("p.reads", "Changing bans needs the role operate. Your token has the role read."),
    h("table.bans", h("thead", head), rows), note] };
}
