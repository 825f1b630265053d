// @ts-check
// Alarms page: active and past problems of all nodes, with their times.

import { query } from "./api.js";
import { banCauseButton } from "./ban-dialogs.js";
import { h } from "./dom.js";
import { searchField, table } from "./lists.js";
import { view } from "./loading.js";
import { choice, chosen, heading, icon, withCode } from "./parts.js";
import { count, joinNames, link, moment, span } from "./words.js";

/**
 * @typedef {object} Alarm
 * @property {string} kind
 * @property {string} subject
 * @property {string} title
 * @property {string} text
 * @property {string[]} page
 * @property {string[]} nodes
 * @property {number} raised_at
 * @property {number | null} cleared_at
 */

/** Maximum number of alarms that the API returns. */
const LIMIT = 1000;

/** @param {AbortSignal} signal */
export function alarms(signal) {
  const search = searchField("Search title, text, kind or node", () => list.draw());
  const state = choice("Show", "state", ["All", "Active", "Cleared"], () => list.update());
  const wantedState = () => chosen(state) !== "All" && chosen(state).toLowerCase();
  const list = view(signal, { question: () => "alarms" + query({ limit: LIMIT, state: wantedState() }), seconds: 3, show });

  /** @param {{ alarms: Alarm[], total: number }} answer */
  function show({ alarms: loaded, total }) {
    const found = loaded.filter(({ title, text, kind, nodes }) => search.matches(title, text, kind, ...nodes));
    const none = search.text() ? `No alarm matches "${search.text()}".`
      : wantedState() ? `No ${wantedState()} alarms.` : "No alarms. A problem appears here once it has lasted a few seconds.";
    return [table(".alarms", ["Alarm", "State", "Raised", "Duration"], found.map(row), none),
      total > loaded.length && h("p", `${count(loaded.length)} of ${count(total)} alarms loaded.`)];
  }
  return { body: [heading("Alarms", "Active and past problems"), h("div.filters", search.node, state), list.node] };
}

/** @param {Alarm} alarm */
function row({ kind, subject, title, text, page: [page = "overview", ...item], nodes, raised_at: from, cleared_at: until }) {
  return h("tr", { "data-id": [kind, subject, from].join("/") },
    h("td", h("a", { href: link(page, ...item), "data-row": "" }, title), h("p", withCode(text)),
      h("small", "Reported by " + joinNames(nodes)), banCauseButton(kind, subject)),
    h("td", until ? [icon("pass"), "Cleared ", h("time", moment(until))] : [icon("warn"), "Active"]),
    h("td", { "data-label": "Raised" }, moment(from)),
    h("td", { "data-label": "Duration" }, span(((until ?? Date.now()) - from) / 1000)));
}
