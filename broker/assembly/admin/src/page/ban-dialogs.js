// @ts-check
// Buttons that set and lift bans.

import { action } from "./actions.js";
import { caller, ownPrefix } from "./caller.js";
import { fill, h } from "./dom.js";
import { field, select, textInput } from "./forms.js";
import { notesOn } from "./loading.js";
import { warning } from "./parts.js";
import { RequestError, count, moment, shortened, some } from "./words.js";

/** @typedef {Record<string, string | null | undefined>} Targets Values that could be banned, by their kind. */

/** @type {Record<string, { label: string, example: string, effect: string }>} */
export const KINDS = {
  client: { label: "Client ID", example: "pump-7", effect: "The client can still connect with another ID." },
  user: { label: "User", example: "ada", effect: "Applies to all clients of this user." },
  address: { label: "Address", example: "192.0.2.7", effect: "Applies to all clients that share this address, such as behind a router or proxy." },
  device: { label: "Client ID at address", example: "pump-7@192.0.2.7", effect: "The client ID still works from other addresses." },
};
/** Labels by the number of seconds. */
const DURATIONS = { 600: "10 minutes", 3600: "1 hour", 86400: "1 day", 604800: "7 days", 2592000: "30 days", "": "Permanent" };
const MATCHES = { exact: "Exactly this value", pattern: "Pattern with * and ?, or range such as 192.0.2.0/24" };

export const banFields = () =>
  [field("Duration", select("seconds", DURATIONS, "3600")), field("Reason (optional)", textInput("reason", { required: false }))];
/** @param {Record<string, string>} values */
export const banTerms = ({ seconds, reason }) => ({ seconds: Number(seconds) || undefined, reason: reason || undefined });

/** Describes the API's preview of a filter. @param {Record<string, any>} preview */
export const matchCount = (preview) =>
  [`${some(preview.matched, "matching client")}, ${count(preview.connected)} connected. Those that match when you confirm are included too.`, notesOn(preview)];

/** Lists what a ban does, including the counts and the earlier ban in the API's question. @param {Record<string, any>} question */
export function banEffects(question) {
  const { matched, replaces: old } = question, end = old?.until_at ? "until " + moment(old.until_at) : "permanently";
  return [matched !== undefined && matchCount(question), "Matching clients are disconnected, lose their wills, and cannot log in.",
    old && warning(`Already banned ${end} (${shortened(old.reason)}). The new ban replaces that end and reason.`)];
}

/** Creates a button for a ban. Offers only the `targets`, if there are any. @param {string} label @param {Targets} [targets] */
export const banButton = (label, targets) => action({
  operation: "create_ban", label, target: targets?.client ?? targets?.address ?? undefined, look: targets ? "danger" : "main",
  ask: () => askForBan(targets), done: ({ value }) => `${shortened(value)} was banned.`,
});

/** @param {Targets} [targets] @returns {import("./actions.js").Question} */
function askForBan(targets) {
  const kinds = allowedKinds(), offered = Object.entries(kinds).filter(([name]) => !targets || targets[name]);
  const kind = select("kind", Object.fromEntries(offered.map(([name, { label }]) => [name, label])));
  const value = textInput("value", { readonly: Boolean(targets) }), match = select("match", MATCHES);
  const hint = h("small"), effects = h("ul", { "aria-live": "polite" });
  /** Ban whose question is on the screen. */
  let asked = "";
  function describe(question = {}) {
    if (targets) value.value = shortened(targets[kind.value] ?? "");
    value.placeholder = kinds[kind.value].example;
    fill(hint, kinds[kind.value].effect);
    fill(effects, banEffects(question).map((effect) => effect && h("li", effect)));
  }
  function forget() {
    asked = "";
    describe();
  }
  kind.onchange = match.onchange = forget;
  value.oninput = () => {
    if (/[*?]/.test(value.value)) match.value = "pattern";
    forget();
  };
  describe();
  return {
    verb: "Ban", fields: [field("Kind", kind), field("Value", value), hint, !targets && field("Match", match), banFields(), effects],
    async send({ values, call }) {
      const who = { kind: values.kind, value: targets?.[values.kind] ?? values.value, pattern: values.match === "pattern" };
      try {
        return await call({ parameters: { confirm: String(asked === JSON.stringify(who)) }, body: { ...who, ...banTerms(values) } });
      } catch (error) {
        if (!(error instanceof RequestError) || error.status !== 428) throw error;
        asked = JSON.stringify(who);
        describe(error.details);
        effects.append(h("li", h("b", "Nothing has changed yet. Press Ban again to confirm.")));
        return null;
      }
    },
  };
}

/** @param {{ kind: string, value: string, since_at: number, version?: number, can_change?: boolean }} ban */
export function unbanButton({ kind, value, since_at: at, version = at, can_change: isPossible }) {
  // Browsers remove the path segments `.` and `..`. A ban that ends at once replaces the existing one.
  const request = /^\.\.?$/.test(value) ? { operation: "create_ban", body: { kind, value, seconds: 0 } }
    : { operation: "delete_ban", parameters: { kind, value, if_version: version } };
  return action({ ...request, label: "Unban", target: value, isPossible, done: () => `${shortened(value)} was unbanned.`,
    ask: () => ({ effects: ["Matching clients can connect again at once, unless another ban applies to them."] }) });
}

/** Creates the button for a problem whose text recommends a ban. @param {string} kind @param {string} subject */
export function banCauseButton(kind, subject) {
  if (kind === "client_flooding") return banButton("Ban client", { client: subject });
  // Clients of a Unix socket have no address.
  return kind === "login_failures" && /[.:]/.test(subject) && banButton("Ban address", { address: subject });
}

/** A tenant cannot ban addresses, because other tenants may share them. @returns {typeof KINDS} */
function allowedKinds() {
  if (!caller.tenant) return KINDS;
  const { client, user } = KINDS;
  return { client: { ...client, example: ownPrefix() + client.example }, user: { ...user, example: `${user.example}@${caller.tenant}` } };
}
