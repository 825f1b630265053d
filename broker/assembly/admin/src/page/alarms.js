// @ts-check
// Alarms page: active and past problems of all nodes, with their times.

import { poll, query } from "./api.js";
import { banCauseButton } from "./ban-dialogs.js";
import { fill, h } from "./dom.js";
import { choice, chosen, heading, icon, search, withCode } from "./parts.js";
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
 * @typedef {{ alarms: Alarm[], total: number, missing: string[] }} Alarms
 */

/** Maximum number of alarms that the API returns. */
const LIMIT = 1000;

/** @param {AbortSignal} signal */
export async function alarms(signal) {
  /** @type {Alarms} */
  let data;
  const rows = h("tbody"), note = h("p"), text = search("Search alarms", show);
  const state = choice("Show", "state", ["All", "Active", "Cleared"], () => update());
  const path = () => "alarms" + query({ limit: LIMIT, state: chosen(state) !== "All" && chosen(state).toLowerCase() });
  const update = poll(signal, 3, path, (/** @type {Alarms} */ response) => {
    data = response;
    show();
  });

  function show() {
    const wanted = /** @type {HTMLInputElement} */ (text).value;
    const found = data.alarms.filter((alarm) =>
      [alarm.title, alarm.text, alarm.kind, ...alarm.nodes].join(" ").toLowerCase().includes(wanted.toLowerCase()));
    const none = wanted ? `No alarm matches "${wanted}".`
      : chosen(state) === "All" ? "No alarms. A problem appears here once it has lasted a few seconds."
        : `No ${chosen(state).toLowerCase()} alarms.`;
    fill(rows, found.map(row), !found.length && h("tr", h("td.nothing", { colspan: 4 }, none)));
    fill(note, data.total > data.alarms.length && `${count(data.alarms.length)} of ${count(data.total)} alarms loaded. `,
      data.missing.length > 0 && `No current data from ${joinNames(data.missing)}.`);
  }
  await update();
  const head = h("tr", ["Alarm", "State", "Raised", "Duration"].map((name) => h("th", name)));
  return { body: [heading("Alarms", "Active and past problems"), h("div.filters", text, state),
    h("table.alarms", h("thead", head), rows), note] };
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
