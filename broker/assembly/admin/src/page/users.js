// @ts-check
// Users page: users and access rules, both managed ones and those of the configured files.

import { caller } from "./caller.js";
import { fill, h } from "./dom.js";
import { pagedView, searchField, table } from "./lists.js";
import { view } from "./loading.js";
import { heading, icon, topicText, warning } from "./parts.js";
import { addRule, addUser, changePassword, deleteRule, deleteUser, describeClients } from "./user-dialogs.js";
import { importUsers } from "./user-import.js";
import { editProfile, endOldPassword, profileCells, profileFilters } from "./user-profile.js";
import { addressQuery, joinNames, link, shortened } from "./words.js";

/** @typedef {import("./user-dialogs.js").Access} Access */
/** @typedef {import("./user-dialogs.js").Rule} Rule */
/** @typedef {import("./user-profile.js").User} User */
/** @typedef {{ users?: User[], rules?: Rule[], total: number, next: string | null }} Page */

const PAGE_SIZE = 50, UPDATE_SECONDS = 5;
const ACCESS_NAMES = {
  read: "Read", write: "Write", readwrite: "Read and write", deny: "Deny", "deny-read": "Deny read", "deny-write": "Deny write",
};

/** @param {AbortSignal} signal */
export function users(signal) {
  const tabs = h("div.access-tabs"), tools = h("div.tools"), filters = h("div.tools"), changed = () => list.update();
  const userText = searchField("User name", changed), ruleText = searchField("User name or topic", changed, "rule");
  const profiles = profileFilters(changed);
  let showsRules = false;
  /** Name of the user whose rules are shown, or empty for all rules. */
  let ruleUser = "";
  const parameters = () =>
    (showsRules ? { search: ruleText.text(), applies_to: ruleUser } : { search: userText.text(), ...profiles.parameters() });
  const list = pagedView(signal, {
    path: () => (showsRules ? "acl" : "users"), parameters, limit: PAGE_SIZE, seconds: UPDATE_SECONDS, show: showList,
    entries: (/** @type {Page} */ page) => page.rules ?? page.users ?? [],
  });
  const status = view(signal, { question: () => "access", seconds: UPDATE_SECONDS, show: showStatus });

  /** @param {Page} page */
  function showList({ users = [], rules }) {
    const noMatch = Object.values(parameters()).some(Boolean) && "Nothing matches.";
    if (!rules) {
      return table(".access.users", ["User", "Source", "Attributes", "Dates", "Actions.actions"], users.map(userRow), noMatch || "No users.");
    }
    const none = ["No rules.", !caller.tenant && " Clients may use all topics, unless a plugin restricts them."];
    return [ruleUser && h("h2", "Rules that apply to ", h("code", shortened(ruleUser))),
      table(".access", ["Clients", "Access", "Topic", "Source", "Actions.actions"], rules.map(ruleRow), noMatch || none)];
  }

  /** @param {Access} access */
  function showStatus(access) {
    fill(tools, showsRules ? addRule(access, ruleUser) : [importUsers(access), addUser(access)]);
    const obstacle = showsRules ? access.cannot_create_rules : access.cannot_create_users;
    if (obstacle) return warning(`Read-only: ${obstacle}.`);
    if (caller.tenant) {
      return h("p", showsRules ? "Rules use topics as your clients see them. The rules of the broker's operator also apply."
        : `User names end in @${caller.tenant}. Users in the files of the broker's operator are not listed.`);
    }
    return h("p", showsRules ? `Managed rules apply on ${joinNames(access.rule_listeners)}. A client's own rules are checked `
      + "before those for all clients. In both groups, Deny comes first." : `Managed users can log in on ${joinNames(access.user_listeners)}.`,
    " Configured files are read-only.");
  }

  /** Shows users or rules, depending on the address. */
  function select(tab = "", name = "") {
    showsRules = tab === "rules";
    ruleUser = name;
    // An earlier search would hide some of the user's rules.
    if (name) ruleText.node.value = addressQuery().get("rule") ?? "";
    fill(tabs, h("a", { href: "#users", "aria-current": String(!showsRules) }, "Users"),
      h("a", { href: "#users/rules", "aria-current": String(showsRules) }, "Access rules"));
    filters.replaceChildren(...(showsRules ? [ruleText.node] : [userText.node, ...profiles.nodes]));
    status.draw();
    list.update();
  }
  return { select, body: [heading("Users", "Logins and access to topics", tools), h("div.filters", tabs, filters),
    h("section.access-list", list.node, status.node)] };
}

/** @param {User} user */
function userRow(user) {
  const { name, full_name: fullName = name, managed, file, overridden_by: overriding } = user;
  const source = overriding ? [icon("warn"), `Managed, overridden by ${overriding}`] : file ?? "Managed";
  const rules = h("a.button", { href: link("users", "rules", fullName), "data-row": true, "aria-label": `Rules of ${shortened(name)}` }, "Rules");
  return h("tr", { "data-id": `${name}:${file}` }, h("td", h("code", shortened(name))), h("td.source", source), profileCells(user),
    h("td.actions", rules, managed && [editProfile(name), changePassword(user), endOldPassword(user), deleteUser(user)]));
}

/** @param {Rule} rule */
function ruleRow(rule) {
  const { id, file, line, user, access, topic } = rule, source = file ? `${file}:${line}` : `Managed rule ${id}`;
  return h("tr", { "data-id": source, "data-row": true, tabindex: -1 }, h("td", user ? h("code", shortened(user)) : describeClients(rule)),
    h("td", access.startsWith("deny") && icon("bad"), ACCESS_NAMES[access]), h("td.topic", h("code", topicText(topic))),
    h("td.source", source), h("td.actions", deleteRule(rule) ?? h("small", "Read-only")));
}
