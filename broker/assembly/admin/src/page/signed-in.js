// @ts-check
// Section of the Audit page with the people who are signed in.

import { poll, remove } from "./api.js";
import { fill, h } from "./dom.js";
import { confirmAction, notify } from "./parts.js";
import { count, joinNames, moment, shortened, some } from "./words.js";

/** @typedef {{ name: string, role: string | null, tenant: string | null, at: number, expires_at: number }} SignIn */

const UPDATE_SECONDS = 10;

/** Creates the section, which is hidden while nobody is signed in. @param {AbortSignal} signal */
export function signedIn(signal) {
  const summary = h("summary"), rows = h("ul.plain");
  const node = h("details.signed-in", { hidden: true }, summary, rows);
  const update = poll(signal, UPDATE_SECONDS, () => "sign-ins", (/** @type {{ sign_ins: SignIn[] }} */ { sign_ins: all }) => {
    node.hidden = !all.length;
    fill(summary, `Signed in (${count(all.length)})`);
    fill(rows, all.map(row));
  });

  /** @param {SignIn} signIn */
  const row = ({ name, role, tenant, at, expires_at: end }) => h("li",
    h("div", shortened(name), h("p", role ? "role " + role : "no role", tenant && ` · tenant ${tenant}`, ` · ${moment(at)} to ${moment(end)}`)),
    h("button.danger", { "aria-label": "End sign-ins of " + shortened(name), onclick: () => endAll(name) }, "End …"));
  /** @param {string} name */
  const endAll = (name) => confirmAction(`End the sign-ins of ${shortened(name)}?`, [
    "All sign-ins with this name end at once.", "The person can sign in again, unless you remove their access at the identity provider.",
  ], "End sign-ins", async () => {
    const { ended, missing } = await remove("sign-ins/" + encodeURIComponent(name));
    notify(`${some(ended, "sign-in")} ended.` + (missing.length ? ` Not yet in effect on ${joinNames(missing)}.` : ""));
    await update();
  });
  update();
  return node;
}
