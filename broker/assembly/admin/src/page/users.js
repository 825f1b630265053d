// @ts-check
// Users page: users and access rules, both managed ones and those of the configured files.

import { get, poll, query } from "./api.js";
import { caller } from "./caller.js";
import { fill, h } from "./dom.js";
import { heading, icon, search, topicText } from "./parts.js";
import { addRule, addUser, changePassword, deleteRule, deleteUser, describeClients } from "./user-dialogs.js";
import { importUsers } from "./user-import.js";
import { count, joinNames, link, visibleName } from "./words.js";

/** @typedef {import("./user-dialogs.js").Access} Access */
/** @typedef {import("./user-dialogs.js").Editor} Editor */
/** @typedef {import("./user-dialogs.js").Rule} Rule */
/** @typedef {{ name: string, managed: boolean, file: string | null, overridden_by: string | null }} User */
/** @typedef {{ version: number, users?: User[], rules?: Rule[], total: number, next: string | null }} Page */

const PAGE_SIZE = 50;
const ACCESS_NAMES = {
  read: "Read", write: "Write", readwrite: "Read and write", deny: "Deny", "deny-read": "Deny read", "deny-write": "Deny write",
};

/** @param {AbortSignal} signal */
export async function users(signal) {
  const tabs = h("div.access-tabs"), tools = h("div.tools"), note = h("p"), table = h("table.access");
  const pager = h("footer.pager"), text = /** @type {HTMLInputElement} */ (search("Search", () => turnTo([""])));
  /** @type {Access} */
  let access = await get("access", signal);
  let showsRules = location.hash.startsWith("#users/rules");
  /** Cursors of the pages up to the current one. */
  let cursors = [""];
  const path = () =>
    (showsRules ? "acl" : "users") + query({ search: text.value, limit: PAGE_SIZE, after: cursors.at(-1) });
  const updateList = poll(signal, 5, path, show);
  const updateAccess = poll(signal, 5, () => "access", (/** @type {Access} */ response) => {
    access = response;
    showTools();
  });
  /** Version of the list on the screen. Changes are based on it, because the operator has seen it. */
  let version = access.version;
  /** @type {Editor} */
  const editor = {
    access: () => access, version: () => version, refresh: () => Promise.all([updateAccess(), updateList()]),
  };

  /** @param {string[]} wanted */
  function turnTo(wanted) {
    cursors = wanted;
    return updateList();
  }

  function showTools() {
    const tab = (/** @type {string} */ name, /** @type {string} */ href, /** @type {boolean} */ isCurrent) =>
      h("a", { href, "aria-current": String(isCurrent) }, name);
    fill(tabs, tab("Users", "#users", !showsRules), tab("Access rules", "#users/rules", showsRules));
    const obstacle = showsRules ? access.cannot_create_rules : access.cannot_create_users;
    const onclick = () => (showsRules ? addRule(editor) : addUser(editor));
    fill(tools, !showsRules && h("button", { onclick: () => importUsers(editor), disabled: Boolean(obstacle) }, "Import …"),
      h("button.main", { onclick, disabled: Boolean(obstacle) }, showsRules ? "Add rule …" : "Add user …"));
    const listeners = joinNames(showsRules ? access.rule_listeners : access.user_listeners);
    const tenantNote = showsRules ? "Rules use topics as your clients see them. The rules of the broker's operator also apply."
      : `User names end in @${caller.tenant}. Users in the files of the broker's operator are not listed.`;
    fill(note, obstacle ? [icon("warn"), `Read-only: ${obstacle}.`] : caller.tenant ? tenantNote : [
      showsRules ? `Managed rules apply on ${listeners}. A client's own rules are checked before those for all `
        + "clients. In both groups, Deny comes first. " : `Managed users can log in on ${listeners}. `,
      `Configured files are read-only. Version\u00a0${access.version}.`]);
  }

  /** @param {Page} page */
  function show(page) {
    ({ version } = page);
    const rows = page.rules?.map((rule) => ruleRow(rule, editor)) ?? page.users?.map((user) => userRow(user, editor));
    if (!rows?.length && cursors.length > 1) return turnTo(cursors.slice(0, -1));
    const titles = page.rules ? ["Clients", "Access", "Topic", "Source"] : ["User", "Source"];
    const none = text.value ? `Nothing matches "${text.value}".`
      : page.rules ? ["No rules.", !caller.tenant && " Clients may use all topics, unless a plugin restricts them."] : "No users.";
    fill(table, h("thead", h("tr", titles.map((title) => h("th", title)), h("th.actions", "Actions"))),
      h("tbody", rows?.length ? rows : h("tr", h("td.nothing", { colspan: titles.length + 1 }, none))));
    const first = (cursors.length - 1) * PAGE_SIZE, { next } = page;
    pager.hidden = !next && !first;
    return fill(pager, h("p", `${count(first + 1)}–${count(first + (rows?.length ?? 0))} of ${count(page.total)}`),
      h("button", { disabled: !first, onclick: () => turnTo(cursors.slice(0, -1)) }, "Previous"),
      h("button", { disabled: !next, onclick: () => turnTo([...cursors, next ?? ""]) }, "Next"));
  }

  showTools();
  await editor.refresh();
  return {
    body: [heading("Users", "Logins and access to topics", tools), h("div.filters", tabs, text),
      h("section.access-list", table, pager, note)],
    /** Shows users or rules, depending on the address. `searchText` can follow the name of the tab. */
    select(tab = "", searchText = "") {
      showsRules = tab === "rules";
      text.value = searchText;
      showTools();
      return turnTo([""]);
    },
  };
}

/** @param {User} user @param {Editor} editor */
function userRow({ name, managed, file, overridden_by: overriding }, editor) {
  const source = overriding ? [icon("warn"), `Managed, overridden by ${overriding}`] : file ?? "Managed";
  return h("tr", { "data-id": `${name}:${file}` }, h("td", h("code", visibleName(name))), h("td.source", source), h("td.actions",
    h("a.button", { href: link("users", "rules", name), "data-row": true, "aria-label": `Rules of ${name}` }, "Rules"),
    managed && [
      h("button.administers", { onclick: () => changePassword(editor, name), "aria-label": `Password of ${name}` }, "Password …"),
      h("button.danger.administers", { onclick: () => deleteUser(editor, name), "aria-label": `Delete ${name}` }, "Delete …"),
    ]));
}

/** @param {Rule} rule @param {Editor} editor */
function ruleRow(rule, editor) {
  const { id, file, line, user, access, topic } = rule, source = file ? `${file}:${line}` : `Managed rule ${id}`;
  const onclick = () => deleteRule(editor, rule);
  return h("tr", { "data-id": source }, h("td", user ? h("code", visibleName(user)) : describeClients(rule)),
    h("td", access.startsWith("deny") && icon("bad"), ACCESS_NAMES[access]), h("td.topic", h("code", topicText(topic))),
    h("td.source", source), h("td.actions", file ? h("small", "Read-only")
      : h("button.danger.administers", { onclick, "data-row": true, "aria-label": `Delete rule ${id}` }, "Delete …")));
}
