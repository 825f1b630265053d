// Overview page: state of the nodes, problems, busiest clients, totals and charts.

import { banCauseButton } from "./ban-dialogs.js";
import { busiest } from "./busiest.js";
import { fill, h } from "./dom.js";
import { historyCharts } from "./history.js";
import { live } from "./live.js";
import { notesOn } from "./loading.js";
import { commands, facts, icon, withCode } from "./parts.js";
import { bytes, clock, count, isRunning, link, outageStart, some, span, withoutMiddle } from "./words.js";

/** Maximum number of characters in the title and the text of a problem, which can contain client IDs of any length. */
const TITLE_LENGTH = 100, TEXT_LENGTH = 800;
/** Number of problems that are listed at first. */
const FIRST_PROBLEMS = 3;

export function overview(signal) {
  const top = h("header.summary"), problems = h("section.problems"), columns = h("div.columns");
  /** IDs of the problems whose details are shown. */
  const expanded = new Set();
  let outages = [], showsAll = false;
  const charts = historyCharts(signal, (latest) => {
    outages = latest;
    show();
  });

  function show() {
    const now = live.overview;
    const about = h("small", `Version ${now.version}, up for ${span(now.uptime_seconds)}`);
    fill(top, h("div", headline(now), about, notesOn(now)), members(now));
    problems.hidden = !now.attention.length;
    const listed = showsAll ? now.attention : now.attention.slice(0, FIRST_PROBLEMS);
    fill(problems, h("ul.attention", { "aria-label": "Problems" }, listed.map(problem)), now.attention.length > FIRST_PROBLEMS
      && h("button.raw", { onclick: toggleAll }, showsAll ? "Show fewer" : `Show all ${some(now.attention.length, "problem")}`));
    const totals = h("section.totals", h("header", h("h2", "Totals"), h("a", { href: "#refused" }, "Refused and dropped")), facts([
      ["Sessions", count(now.sessions)], ["Subscriptions", count(now.subscriptions)],
      ["Retained", count(now.retained - (now.retained_system ?? 0))], ["Queued", count(now.queued_messages)],
      ["Dropped today", h("a", { href: "#refused" }, count(now.dropped_today))], ["Memory", bytes(now.memory_bytes)]]));
    fill(columns, busiest(now.busiest_clients), totals);
  }
  function toggleAll() {
    showsAll = !showsAll;
    show();
  }
  function problem({ kind, subject, title, text, page, action }) {
    const id = kind ? kind + "/" + subject : title + text, isOpen = expanded.has(id);
    const onclick = () => {
      if (!expanded.delete(id)) expanded.add(id);
      show();
    };
    return h("li", { "data-id": id },
      h("h2", icon("warn"), withoutMiddle(title, TITLE_LENGTH), kind === "node_unreachable" && outageStart(outages, subject)),
      h("div", banCauseButton(kind, subject), h("a", { href: link(...page), "data-row": "" }, action),
        h("button.raw", { onclick, "aria-expanded": String(isOpen) }, "Details")),
      isOpen && h("p", withCode(withoutMiddle(text, TEXT_LENGTH))));
  }
  show();
  return { state: show, overview: show, body: [top, problems, columns, charts] };
}

function headline({ attention, sessions, missing, members = [] }) {
  if (live.state === "lost") return [h("h1", "Broker unreachable"), h("p", `Data from ${clock(live.lastContact)}`)];
  const running = members.filter(isRunning).length;
  const title = h("h1", members.length > 1 ? `${running} of ${members.length} nodes running` : "Running");
  const isQuiet = !attention.length && !missing.length;
  if (isQuiet && !sessions) {
    return [title, h("p", "No clients yet. Connect one with:"), commands("dunlin sub -t '#' -v")];
  }
  return [title, h("p", isQuiet && "No problems · ", attention.length > 0 && some(attention.length, "problem") + " · ",
    h("a", { href: "#alarms" }, "Alarm history"))];
}

/** Lists the nodes of a cluster with their number of clients, and their state unless they are ready. */
function members({ members = [], nodes }) {
  return members.length > 1 && h("ul.members", { "aria-label": "Nodes" }, members.map((member) => {
    const { name, status } = member, clients = nodes.find((node) => node.name === name)?.clients;
    const about = [status !== "ready" && status, clients !== undefined && some(clients, "client")].filter(Boolean);
    const shape = status === "ready" ? "on" : isRunning(member) ? "warn" : "bad";
    return h("li", h("a", { href: "#cluster" }, icon(shape), h("b", name), " ", h("small", about.join(", "))));
  }));
}
