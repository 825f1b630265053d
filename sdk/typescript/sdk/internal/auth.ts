// Conversion between the SDK's types for authentication and those of the WIT interface.

import type { AuthPlugin, AuthRequest, Authenticator, Certificate, Outcome } from "../auth.ts";
import * as check from "./check.ts";
import { host } from "./host.ts";
import type * as wit from "./wit.ts";

const OUTCOMES = ["granted", "denied", "unavailable", "next", "challenge"];
const DENIALS = ["bad-credentials", "not-authorized", "bad-method"];
const PERMISSIONS = ["deny", "read", "write", "read-write"];
const GRANT_KEYS = ["username", "rules", "attributes", "expiresInSeconds", "recheckSeconds", "data"];
const RULE_KEYS = ["permission", "filter"];

export function createAuthenticator<Config>(plugin: AuthPlugin<Config>, config: Config): Authenticator {
  const authenticator = plugin.configure(config);
  const { authenticate } = check.object("the result of the function in defineAuth", authenticator);
  if (typeof authenticate !== "function") check.fail("`authenticate`", "a function", authenticate);
  return authenticator;
}

export function resume(authenticator: Authenticator, request: AuthRequest, state: Uint8Array, data: Uint8Array): Outcome {
  if (authenticator.resume === undefined) return { type: "denied", reason: "bad-method" };
  return authenticator.resume(request, state, data);
}

export function liftRequest(request: wit.Request): AuthRequest {
  return {
    clientId: request.clientId,
    username: request.username ?? undefined,
    password: request.password ?? undefined,
    address: request.address ?? undefined,
    listener: request.listener,
    certificate: liftCertificate(request.certificate),
    userProperties: request.userProperties,
    method: request.method ?? undefined,
    data: request.data,
  };
}

/** Converts what a handler of `authenticator` has returned. Throws if it isn't a valid outcome. */
export function lowerOutcome(authenticator: Authenticator, value: unknown): wit.Outcome {
  const outcome = check.object("the outcome", value);
  switch (check.oneOf("the `type` of the outcome", outcome.type, OUTCOMES)) {
    case "granted":
      return { tag: "granted", val: lowerGrant(authenticator, outcome.grant) };
    case "denied":
      return { tag: "denied", val: { tag: check.oneOf("the reason of `denied`", outcome.reason, DENIALS) } };
    case "unavailable":
      return { tag: "denied", val: { tag: "unavailable", val: check.text("the reason of `unavailable`", outcome.reason) } };
    case "challenge":
      requireResume(authenticator, "challenge");
      return { tag: "continue", val: { data: check.bytes("`data`", outcome.data), state: check.bytes("`state`", outcome.state) } };
    default:
      return { tag: "next" };
  }
}

function liftCertificate(certificate: wit.Request["certificate"]): Certificate | undefined {
  if (certificate === null) return undefined;
  const details = host().clientCertificate;
  if (details === undefined) throw new Error("the plugin was built without the interface client-certificate");
  return {
    commonName: certificate.commonName ?? undefined,
    subject: certificate.subject,
    dns: details.alternativeNames("dns"),
    email: details.alternativeNames("email"),
    uri: details.alternativeNames("uri"),
    ip: details.alternativeNames("ip"),
    fingerprint: details.fingerprint() ?? undefined,
  };
}

function lowerGrant(authenticator: Authenticator, value: unknown): wit.Grant {
  // A key with the value `undefined` is an error. Otherwise, a field that a service has omitted would lift a restriction.
  const grant = check.object("the grant", value, GRANT_KEYS);
  const attributes = "attributes" in grant ? [...check.properties("`attributes`", grant.attributes)] : [];
  const recheckSeconds = "recheckSeconds" in grant ? check.duration("`recheckSeconds`", grant.recheckSeconds) : 0;
  if (recheckSeconds > 0) {
    requireResume(authenticator, "recheckSeconds");
    attributes.push(["$recheck", String(recheckSeconds)]);
  }
  return {
    username: grant.username === null ? null : check.text("`username`", grant.username),
    attributes,
    expiresIn: "expiresInSeconds" in grant ? check.duration("`expiresInSeconds`", grant.expiresInSeconds) : null,
    rules: "rules" in grant ? check.array("`rules`", grant.rules).map(lowerRule) : null,
    data: "data" in grant ? check.bytes("`data`", grant.data) : new Uint8Array(),
  };
}

function lowerRule(value: unknown): { permission: string; filter: string } {
  const rule = check.object("a rule", value, RULE_KEYS);
  return { permission: check.oneOf("`permission`", rule.permission, PERMISSIONS), filter: check.text("`filter`", rule.filter) };
}

function requireResume(authenticator: Authenticator, feature: string): void {
  if (authenticator.resume === undefined) throw new TypeError(`\`${feature}\` needs the handler \`resume\`; add it next to \`authenticate\``);
}
