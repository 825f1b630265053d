// @ts-check
// Tokens page: lists, creates and revokes the tokens of the API.

import { action } from "./actions.js";
import { get } from "./api.js";
import { caller } from "./caller.js";
import { fill, h } from "./dom.js";
import { field, select, textArea, textInput } from "./forms.js";
import { searchField, table } from "./lists.js";
import { view } from "./loading.js";
import { commands, heading, topicText, warning } from "./parts.js";
import { expiryField, expiryText, fullDate } from "./user-profile.js";
import { shortened, some } from "./words.js";

/**
 * @typedef {{ name: string, role: string, tenant: string | null, topics: string[], expires_at: number | null, expired: boolean,
 *   managed: boolean, created_at: number | null, created_by: string | null }} Token
 */

const UPDATE_SECONDS = 5;
const ROLES = {
  read: "read: see the state and messages", operate: "operate: also publish, disconnect and ban", admin: "admin: everything",
  metrics: "metrics: only metrics", publish: "publish: only publish on its topics", users: "users: only manage users and rules",
  clients: "clients: only list, disconnect and ban",
};

/** @param {AbortSignal} signal */
export function tokens(signal) {
  const tools = h("div.tools"), search = searchField("Token name", () => list.draw());
  const list = view(signal, { question: () => "tokens", seconds: UPDATE_SECONDS, show });

  /** @param {{ tokens: Token[], cannot_create: string | null }} answer */
  function show({ tokens: all, cannot_create: obstacle }) {
    fill(tools, addToken(!obstacle));
    const rows = all.filter(({ name }) => search.matches(name)).map((token) => row(token, all));
    const head = ["Token", "Role", "Limited to", "Dates", "Actions.actions"];
    return [table(".access.users", head, rows, search.text() ? "Nothing matches." : "No tokens."), obstacle && warning(`Read-only: ${obstacle}.`)];
  }
  return { body: [heading("Tokens", "Access to the API and the dashboard", search.node, tools), list.node] };
}

/** @param {Token} token @param {Token[]} all */
function row(token, all) {
  const { name, role, tenant, topics, managed, created_at: created, created_by: creator } = token;
  return h("tr", { "data-id": `${managed}/${name}`, "data-row": true, tabindex: -1 }, h("td", h("code", shortened(name))), h("td", role),
    h("td.details", tenant && h("p", "Tenant ", tenant), topics.map((topic) => h("p", h("code", topicText(shortened(topic)))))),
    h("td.details", expiryText(token), created && h("p", "Created ", fullDate(created), creator && ` by ${shortened(creator)}`)),
    h("td.actions", managed ? revoke(token, all) : h("small", "In the settings")));
}

/** @param {boolean} isPossible */
const addToken = (isPossible) => action({
  operation: "create_token", label: "Add token", look: "main", isPossible,
  done: (created) => [h("p", `Copy the token ${created.name} now. The broker only keeps its hash.`), commands(created.token), expiryText(created)],
  async ask() {
    /** @type {{ name: string, configured: boolean }[]} */
    const tenants = caller.tenant ? [] : (await get("tenants")).tenants;
    const names = tenants.filter(({ configured }) => configured).map(({ name }) => [name, name]), expiry = expiryField();
    const tenant = names.length > 0 && field("Tenant", select("tenant", { "": "None: the whole broker", ...Object.fromEntries(names) }, ""));
    const filters = field("Topic filters of the roles publish and users, one in each line", textArea("topics", "", { rows: 2 }));
    /** @param {import("./actions.js").Step} step */
    function send({ call, values }) {
      const topics = values.topics.split("\n").map((line) => line.trim()).filter(Boolean);
      return call({ body: { name: values.name.trim(), role: values.role, tenant: values.tenant || null, topics, expires_at: expiry.change() } });
    }
    return { verb: "Add", fields: [field("Name", textInput("name")), field("Role", select("role", ROLES)), tenant, filters, expiry.node], send };
  },
});

/** @param {Token} token @param {Token[]} all */
const revoke = ({ name, created_at: at }, all) => action({
  operation: "delete_token", label: "Revoke", target: name, look: "danger", parameters: { name, if_created_at: at }, done: () => "Token revoked.",
  ask() {
    const created = all.filter((other) => other.created_by === name && !other.expired).length;
    return { effects: ["Programs with this token lose their access at once, and their open requests end.",
      name === caller.name && "You are using this token, so you will be signed out.",
      created > 0 && `It has created ${some(created, "token")} that will stay valid.`] };
  },
});
