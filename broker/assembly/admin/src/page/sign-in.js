// @ts-check
// Sign-in with OpenID Connect, a link or a token, and sign-out.
//
// A document serves only one caller. When the caller leaves or changes, the dashboard reloads, which discards all data,
// dialogs and connections.

import { callOperation, getPublic, keepToken, password, postPublic, stopReading } from "./api.js";
import { caller } from "./caller.js";
import { $, fill, h } from "./dom.js";
import { blank, withCode } from "./parts.js";
import { joinNames, RequestError } from "./words.js";

/** Keys in `sessionStorage`: the sign-in in progress, the provider's ID token, and a note for the form after a reload. */
const PENDING = "sign-in", ID_TOKEN = "id-token", NOTE = "sign-in-note";

/** Returns the address to which the provider sends the browser back. */
const redirectUrl = () => location.origin + location.pathname;

/** Returns the secret in the address, if that is the link which the broker prints at its start. */
export const linkSecret = () => location.hash.match(/^#link=(.+)$/)?.[1];

let note = take(NOTE) ?? "";
let wasTokenEntered = false;
let isLeaving = false;

/**
 * Creates the sign-in form, after the broker has asked for another token.
 * @param {() => void} connect Called when a token was entered.
 */
export function signInForm(connect) {
  if (wasTokenEntered) note = "Wrong token. In a cluster, each node creates its own token, unless all have the same `admin.token`.";
  else if (password()) note ||= rejectionNote();
  forgetTokens();
  const alert = h("p.error", { role: "alert" }, withCode(note));
  const field = h("input", { type: "password", name: "token", "aria-label": "Token", placeholder: "Token", required: true,
    autocomplete: "current-password" });
  // Password managers expect a user name, so the form contains a hidden one.
  const user = h("input", { name: "user", autocomplete: "username", value: "admin", hidden: true });
  const tokenButton = h("button.main", "Sign in");
  const providerButton = h("button.main", { hidden: true, onclick: useProvider }, "Use single sign-on");

  /** @param {SubmitEvent} event */
  function useToken(event) {
    event.preventDefault();
    keepToken(field.value);
    wasTokenEntered = true;
    connect();
  }
  async function useProvider() {
    providerButton.disabled = true;
    fill(providerButton, "Waiting for the identity provider …");
    try {
      const { url, secret } = await postPublic("sign-in/start", { redirect_url: redirectUrl() });
      sessionStorage.setItem(PENDING, JSON.stringify({ secret, page: location.hash }));
      location.assign(url);
    } catch (error) {
      fill(alert, withCode(failureNote(error)));
    }
    providerButton.disabled = false;
    fill(providerButton, "Use single sign-on");
  }
  getPublic("sign-in").then(({ enabled }) => {
    providerButton.hidden = !enabled;
    tokenButton.classList.toggle("main", !enabled);
  });
  return blank("Sign in", "", alert, providerButton,
    h("p", withCode("Enter an admin token, or run `dunlin dashboard` on this broker's machine to get a login link.")),
    h("form.login", { onsubmit: useToken }, user, field, tokenButton));
}

/** Completes a sign-in if a link or the provider has sent the browser here. The form shows a failure. */
export async function finishSignIn() {
  const secret = linkSecret();
  if (secret) return useLink(secret);
  const { code, state, iss, error, error_description: description } = Object.fromEntries(new URLSearchParams(location.search));
  if (!code && !error) return;
  const pending = JSON.parse(take(PENDING) ?? "null");
  history.replaceState(null, "", redirectUrl() + (pending?.page ?? ""));
  // Anybody can make a link with these parameters, so neither its code nor its text is used.
  if (!pending) {
    note = "This sign-in was not started in this browser tab. Sign in again.";
    return;
  }
  if (error) {
    note = `The identity provider refused the sign-in: ${description ? `${description} (${error})` : error}`;
    return;
  }
  fill($("main"), blank("Signing in", "Waiting for the identity provider …"));
  try {
    const result = await postPublic("sign-in/finish", { redirect_url: redirectUrl(), secret: pending.secret, code, state, iss });
    keepToken(result.token);
    sessionStorage.setItem(ID_TOKEN, result.id_token ?? "");
  } catch (failure) {
    note = failureNote(failure);
  }
}

/** @param {string} secret */
async function useLink(secret) {
  history.replaceState(null, "", redirectUrl());
  try {
    keepToken((await postPublic("sign-in/link", { secret })).token);
  } catch (failure) {
    note = failureNote(failure);
  }
}

/** Shows the caller's name, role and tenant, with the button that signs out. */
export const account = () => [
  h("p", h("b", caller.name), " · role ", caller.role, caller.tenant && [" · tenant ", caller.tenant]),
  h("button.raw", { onclick: signOut }, "Sign out"),
];

/** Returns to the form, because the broker no longer accepts the token. The next sign-in leads to the same page. */
export function handleRejectedToken() {
  // A reload would interrupt a sign-out.
  if (isLeaving) return;
  isLeaving = true;
  sessionStorage.setItem(NOTE, rejectionNote());
  forgetTokens();
  location.reload();
}

async function signOut() {
  if (isLeaving) return;
  isLeaving = true;
  stopReading();
  const { text, url } = caller.can_sign_out ? await endSignIn() : { text: "Signed out.", url: null };
  forgetTokens();
  const isKnownToProvider = caller.can_sign_out && !url;
  sessionStorage.setItem(NOTE, text + (isKnownToProvider ? " You may still be signed in at your identity provider." : ""));
  // The provider may take long to respond.
  document.body.hidden = true;
  location.replace(url ?? redirectUrl());
}

/**
 * Makes the broker end the token. Returns the note for the form, and the provider's page for signing out there too.
 * @returns {Promise<{ text: string, url: string | null }>}
 */
async function endSignIn() {
  try {
    const { url, missing } = await callOperation("sign_out", {}, { redirect_url: redirectUrl(), id_token: take(ID_TOKEN) || undefined });
    return { url, text: "Signed out." + (missing.length ? ` Not yet in effect on ${joinNames(missing)}.` : "") };
  } catch (error) {
    if (!(error instanceof RequestError)) throw error;
    return { url: null, text: error.status === 401 ? "Signed out." : `Signed out in this browser tab only (${error.message}).` };
  }
}

function forgetTokens() {
  keepToken("");
  sessionStorage.removeItem(ID_TOKEN);
}

const rejectionNote = () => (sessionStorage.getItem(ID_TOKEN) === null ? "The token is not valid." : "Your sign-in has ended. Sign in again.");

/** @param {unknown} error */
function failureNote(error) {
  if (!(error instanceof RequestError)) throw error;
  return "Sign-in failed: " + error.message;
}

/** Removes an entry from `sessionStorage`, and returns it. @param {string} key */
function take(key) {
  const value = sessionStorage.getItem(key);
  sessionStorage.removeItem(key);
  return value;
}
