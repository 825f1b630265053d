// Authentication of clients.

import type { Properties, PropertiesInit } from "./properties.ts";

/** Plugin that authenticates clients. It is the default export of src/plugin.ts. */
export interface AuthPlugin<Config> {
  readonly kind: "auth";
  readonly configure: (config: Config) => Authenticator;
}

/** Handlers of one instance of an auth plugin. They can't be `async`: `http.send` waits for its response. */
export interface Authenticator {
  /** Authenticates a connecting client. */
  authenticate(request: AuthRequest): Outcome;
  /**
   * Continues an enhanced authentication with the `state` of the previous `challenge` and the client's `data`. The call may go to
   * another instance. An exchange has at most 8 steps.
   *
   * Also called for `recheckSeconds`, with the granted user name and without password, method, state and data. The denials
   * "bad-credentials" and "not-authorized" then disconnect the client, and other outcomes change nothing.
   */
  resume?(request: AuthRequest, state: Uint8Array, data: Uint8Array): Outcome;
}

/** Request from a CONNECT packet, or from an AUTH packet that starts a re-authentication (MQTT 5, 4.12.1). */
export interface AuthRequest {
  /** Client identifier. The broker assigns one if the client sent none. */
  readonly clientId: string;
  /** User name sent by the client, not verified. */
  readonly username: string | undefined;
  /** Password, which may be binary data. `decodeText` converts it to a string. */
  readonly password: Uint8Array | undefined;
  /** IP address and port of the client. Undefined for Unix sockets. */
  readonly address: string | undefined;
  /** Name of the listener that the client is connected to. */
  readonly listener: string;
  /** Client certificate, if the listener requested and verified one. */
  readonly certificate: Certificate | undefined;
  /** User properties of the CONNECT packet. */
  readonly userProperties: Properties;
  /** Authentication Method. Undefined without enhanced authentication. */
  readonly method: string | undefined;
  /** Authentication Data of the packet. Empty if there is none. */
  readonly data: Uint8Array;
}

/** Verified client certificate. If a proxy has only reported the common name, it has no alternative names and no fingerprint. */
export interface Certificate {
  /** Most specific common name of the subject. */
  readonly commonName: string | undefined;
  /** Complete subject in RFC 2253 format. */
  readonly subject: string;
  /** Subject alternative names that are host names. */
  readonly dns: readonly string[];
  /** Subject alternative names that are email addresses. */
  readonly email: readonly string[];
  /** Subject alternative names that are URIs, such as SPIFFE IDs. */
  readonly uri: readonly string[];
  /** Subject alternative names that are IP addresses. */
  readonly ip: readonly string[];
  /** SHA-256 hash of the certificate, as 64 lower-case hexadecimal digits. */
  readonly fingerprint: string | undefined;
}

/** Access of an authenticated client. Omit the keys that you don't need: the value `undefined` fails the call. */
export interface Grant {
  /** Verified user name, or null for an anonymous client. */
  readonly username: string | null;
  /** Access rules, at most 1,024. If present, the client may only do what they allow. */
  readonly rules?: readonly Rule[];
  /** Additional information for ACL and filter plugins, at most 64 attributes. */
  readonly attributes?: PropertiesInit;
  /** Time until the client must authenticate again. */
  readonly expiresInSeconds?: number;
  /** Interval at which the broker calls `resume` while the client is connected. */
  readonly recheckSeconds?: number;
  /** Authentication Data for the CONNACK or final AUTH packet. */
  readonly data?: Uint8Array;
}

/** Access rule, evaluated by the broker. */
export interface Rule {
  /** Permission for matching topics. "deny" takes precedence over all other rules. */
  readonly permission: "deny" | "read" | "write" | "read-write";
  /** Topic filter. The levels `%c` and `%u` are safely replaced by the client ID and the user name. */
  readonly filter: string;
}

/** Reason for refusing a client, which gets the reason code 0x86, 0x87 or 0x8C. */
export type Denial = "bad-credentials" | "not-authorized" | "bad-method";

/** Result of an authentication request. */
export type Outcome =
  | { readonly type: "granted"; readonly grant: Grant }
  | { readonly type: "denied"; readonly reason: Denial }
  | { readonly type: "unavailable"; readonly reason: string }
  | { readonly type: "next" }
  | { readonly type: "challenge"; readonly data: Uint8Array; readonly state: Uint8Array };

/**
 * Defines an auth plugin. `configure` runs once per instance, with a configuration that matches the schema in plugin.json. If it
 * throws, the operator sees the message and the plugin is not loaded.
 */
export function defineAuth<Config>(configure: (config: Config) => Authenticator): AuthPlugin<Config> {
  return { kind: "auth", configure };
}

/** Accepts the client. */
export function granted(grant: Grant): Outcome {
  return { type: "granted", grant };
}

/** Refuses the client without calling other authenticators. */
export function denied(reason: Denial): Outcome {
  return { type: "denied", reason };
}

/** Refuses the client because the plugin cannot decide now (0x88). The reason goes to the log. */
export function unavailable(reason: string): Outcome {
  return { type: "unavailable", reason };
}

/** Leaves the decision to the next authenticator. */
export function next(): Outcome {
  return { type: "next" };
}

/** Sends `data` to the client in an AUTH packet. The broker passes the response to `resume`, with `state` (at most 16 KiB). */
export function challenge(data: Uint8Array, state: Uint8Array): Outcome {
  return { type: "challenge", data, state };
}
