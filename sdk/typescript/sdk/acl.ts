// Authorization of clients: publishing, subscribing and receiving.

import type { Properties } from "./properties.ts";

/** Plugin that authorizes clients. It is the default export of src/plugin.ts. */
export interface AclPlugin<Config> {
  readonly kind: "acl";
  readonly configure: (config: Config) => Authorizer;
}

/** Handler of one instance of an ACL plugin. It must answer within a millisecond, and can't be `async`. */
export interface Authorizer {
  /** Decides whether the client may perform the action in `question`. */
  authorize(client: Client, question: Question): Answer;
}

/** Connected client. */
export interface Client {
  /** Client identifier, unique among the connected clients. */
  readonly clientId: string;
  /** Verified user name. Undefined for anonymous clients. */
  readonly username: string | undefined;
  /** Additional information from the authenticator. */
  readonly attributes: Properties;
  /** IP address and port of the client. Undefined for Unix sockets. */
  readonly address: string | undefined;
  /** Name of the listener that the client is connected to. */
  readonly listener: string;
}

/** Question whether a client may do something. */
export interface Question {
  /** Requested action. Messages that a client receives after "subscribe" are authorized separately. */
  readonly action: "publish" | "receive" | "subscribe";
  /** Topic name, or topic filter for "subscribe". */
  readonly topic: string;
  /** QoS of the message or the subscription. */
  readonly qos: 0 | 1 | 2;
  /** RETAIN flag of the message. */
  readonly retain: boolean;
  /** User properties of the PUBLISH or SUBSCRIBE packet. Empty for "receive". */
  readonly userProperties: Properties;
}

/** Answer to a question. Omit the keys that you don't need: the value `undefined` fails the call. */
export interface Answer {
  /** Decision. "next" leaves it to the other authorizers. If none decides, or if one denies, the action is denied. */
  readonly effect: "allow" | "deny" | "next";
  /** Time for which the broker may cache the answer. Omit it if the answer depends on QoS, RETAIN flag or user properties. */
  readonly ttlMs?: number;
  /** Topic filter: the cached answer applies to all topics that match it. It must match the topic of the question. */
  readonly scope?: string;
}

/**
 * Defines an ACL plugin. `configure` runs once per instance, with a configuration that matches the schema in plugin.json. If it
 * throws, the operator sees the message and the plugin is not loaded.
 */
export function defineAcl<Config>(configure: (config: Config) => Authorizer): AclPlugin<Config> {
  return { kind: "acl", configure };
}
