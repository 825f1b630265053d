// @ts-check
// Dialogs that set and lift bans, and the buttons that open them from other pages.

import { post, remove } from "./api.js";
import { caller, ownPrefix } from "./caller.js";
import { fill, h } from "./dom.js";
import { field, formDialog, select, textInput } from "./forms.js";
import { joinNames, shortened } from "./words.js";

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

/**
 * Asks for the details of a ban. Offers only the `targets`, if there are any.
 * @param {Targets | null} targets
 * @param {() => Promise<unknown>} [refresh]
 */
export function ban(targets, refresh) {
  const kinds = allowedKinds();
  const offered = Object.entries(kinds).filter(([name]) => !targets || targets[name]);
  const kind = select("kind", Object.fromEntries(offered.map(([name, { label }]) => [name, label])));
  const value = textInput("value", { readonly: Boolean(targets) }), effect = h("small", { role: "status" });
  function describe() {
    if (targets) value.value = shortened(targets[kind.value] ?? "");
    value.placeholder = kinds[kind.value].example;
    fill(effect, kinds[kind.value].effect);
  }
  kind.onchange = describe;
  describe();
  formDialog({
    title: "Add ban", verb: "Ban", refresh,
    content: [h("p", "Matching clients are disconnected on all nodes, and their wills are discarded."),
      field("Kind", kind), field("Value", value), effect, field("Duration", select("seconds", DURATIONS, "3600")),
      field("Reason (optional)", textInput("reason", { required: false }))],
    async send(values) {
      const set = await post("bans", { kind: values.kind, value: targets?.[values.kind] ?? values.value, pattern: false,
        seconds: Number(values.seconds) || undefined, reason: values.reason || undefined });
      return `${shortened(set.value)} was banned.${pending(set.missing)}`;
    },
  });
}

/** @param {{ kind: string, value: string }} target @param {() => Promise<unknown>} refresh */
export const unban = ({ kind, value }, refresh) => formDialog({
  title: `Unban ${shortened(value)}?`, verb: "Unban", refresh,
  content: [h("p", "Matching clients can connect again at once, unless another ban applies to them.")],
  async send() {
    // Browsers remove the path segments `.` and `..`. A ban that ends at once replaces the existing one.
    const { missing } = await (/^\.\.?$/.test(value) ? post("bans", { kind, value, seconds: 0 })
      : remove(`bans/${kind}/${encodeURIComponent(value)}`));
    return `${shortened(value)} was unbanned.${pending(missing)}`;
  },
});

/**
 * Creates the button that bans a client by its ID, user or address.
 * @param {{ client_id: string, user: string | null, address: string | null }} client
 * @param {() => Promise<unknown>} refresh
 */
export function banClientButton({ client_id: client, user, address: socket }, refresh) {
  const address = socket?.match(/^\[?([\da-f.:]+)(%\w+)?\]?:\d+$/)?.[1];
  return button("Ban", { client, user, address, device: address && `${client}@${address}` }, refresh);
}

/**
 * Creates the button for a problem whose text recommends a ban. Returns nothing for other problems.
 * @param {string} kind @param {string} subject
 */
export function banCauseButton(kind, subject) {
  if (kind === "client_flooding") return button("Ban client", { client: subject });
  // Clients of a Unix socket have no address.
  return kind === "login_failures" && /[.:]/.test(subject) && button("Ban address", { address: subject });
}

/** A tenant cannot ban addresses, because other tenants may share them. @returns {typeof KINDS} */
function allowedKinds() {
  if (!caller.tenant) return KINDS;
  const { client, user } = KINDS;
  return { client: { ...client, example: ownPrefix() + client.example }, user: { ...user, example: `${user.example}@${caller.tenant}` } };
}

/** @param {string} label @param {Targets} targets @param {() => Promise<unknown>} [refresh] */
const button = (label, targets, refresh) => h("button.danger.operates", { onclick: () => ban(targets, refresh) }, label);

/** @param {string[]} missing */
const pending = (missing) => (missing.length ? ` Not yet in effect on ${joinNames(missing)}.` : "");
