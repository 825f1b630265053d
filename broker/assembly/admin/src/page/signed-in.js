// @ts-check
// Section of the Audit page with the people who are signed in.

import { action } from "./actions.js";
import { fill, h } from "./dom.js";
import { view } from "./loading.js";
import { count, moment, shortened, some } from "./words.js";

/** @typedef {{ name: string, role: string | null, tenant: string | null, at: number, expires_at: number }} SignIn */

/** Creates the section, which is empty while nobody is signed in. @param {AbortSignal} signal */
export function signedIn(signal) {
  const summary = h("summary"), rows = h("ul.plain");
  // The element is reused, so that it stays open.
  const details = h("details.signed-in", summary, rows);
  /** @param {{ sign_ins: SignIn[] }} answer */
  function show({ sign_ins: all }) {
    fill(summary, `Signed in (${count(all.length)})`);
    fill(rows, all.map((one) => row(one, all)));
    return all.length > 0 && details;
  }
  return view(signal, { question: () => "sign-ins", seconds: 10, show }).node;
}

/** @param {SignIn} signIn @param {SignIn[]} all */
const row = ({ name, role, tenant, at, expires_at: end }, all) => h("li",
  h("div", shortened(name), h("p", role ? "role " + role : "no role", tenant && ` · tenant ${tenant}`, ` · ${moment(at)} to ${moment(end)}`)),
  action({
    operation: "end_sign_ins", label: "End sign-ins", target: name, parameters: { name }, look: "danger",
    ask: () => ({ effects: [`This ends ${some(all.filter((one) => one.name === name).length, "sign-in")} at once, and any under other names of this person.`,
      "The person can sign in again, unless you remove their access at the identity provider."] }),
    done: ({ ended }) => `${some(ended, "sign-in")} ended.`,
  }));
