// @ts-check
// Bans page: manual and automatic bans of all nodes.

import { KINDS, banButton, unbanButton } from "./ban-dialogs.js";
import { h } from "./dom.js";
import { searchField, table } from "./lists.js";
import { view } from "./loading.js";
import { heading } from "./parts.js";
import { count, moment, shortened, span } from "./words.js";

/** @typedef {{ kind: string, value: string, reason: string, by: string | null, since_at: number, until_at: number | null, warning?: string }} Ban */

/** Maximum number of bans that are shown, and of characters in a reason or filter. */
const ROWS = 200, TEXT_LENGTH = 100;

/** @param {AbortSignal} signal */
export function bans(signal) {
  const search = searchField("Value, reason or author", () => list.draw());
  const list = view(signal, { question: () => "bans", seconds: 3, show });

  /** @param {{ bans: Ban[] }} answer */
  function show(answer) {
    const found = answer.bans.filter(({ value, reason, by }) => search.matches(value, reason, by ?? "Automatic"));
    found.sort((one, other) => other.since_at - one.since_at || one.value.localeCompare(other.value));
    return [table(".bans", ["Banned", "Reason", "Set by", "Ends", ""], found.slice(0, ROWS).map(row), search.text() ? "No matching bans." : "No bans."),
      found.length > ROWS && h("p", `${ROWS} of ${count(found.length)} shown. Search to find the others.`)];
  }
  return { body: [heading("Bans", "Client IDs, users, addresses and filters of clients that cannot connect", search.node, banButton("Add ban")),
    list.node] };
}

/** @param {Ban} ban */
function row(ban) {
  const { kind, value, reason, by, since_at: since, until_at: until, warning } = ban, unban = unbanButton(ban);
  unban?.setAttribute("data-row", "");
  return h("tr", { "data-id": kind + "/" + value },
    h("td", h("code", shortened(value, TEXT_LENGTH)), h("p", KINDS[kind]?.label ?? "Filter")),
    h("td", shortened(reason, TEXT_LENGTH), warning && h("p", h("strong", warning))),
    h("td", { "data-label": "Set by" }, by ?? "Automatic", since > 0 && h("p", moment(since))),
    h("td", { "data-label": "Ends" }, until === null ? "Never" : ["In " + span((until - Date.now()) / 1000), h("p", moment(until))]),
    h("td.action", unban));
}
