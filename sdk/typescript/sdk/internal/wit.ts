// The broker's WIT interfaces, as componentize-qjs maps them: null for an empty option, `{tag, val}` for a variant, and bigint for u64.
// A function with a result throws an Error that has the error value in `payload`.

import type { Properties } from "../properties.ts";

export type Level = "error" | "warn" | "info" | "debug";
export type NameType = "dns" | "email" | "uri" | "ip";

/** Imported interfaces. Optional ones depend on the kind of the plugin and on its grants. */
export interface Imports {
  log: { write(level: Level, line: string): void };
  metrics: { add(name: string, amount: bigint): void; set(name: string, value: number): void };
  random: { getRandomBytes(count: bigint): Uint8Array };
  clientCertificate?: { alternativeNames(type: NameType): readonly string[]; fingerprint(): string | null };
  crypto?: {
    verifyPassword(hash: string, password: Uint8Array): boolean;
    verifyToken(keySet: string, token: string): string;
    hmacSha256(key: Uint8Array, data: Uint8Array): Uint8Array;
  };
  http?: { send(request: HttpRequest): HttpResponse };
}

/** Value of an error variant. */
export interface Failure<Tag> {
  tag: Tag;
  val?: string;
}

export interface HttpRequest {
  method: string;
  url: string;
  headers: Properties;
  body: Uint8Array;
  timeoutMs: number;
}

export interface HttpResponse {
  status: number;
  headers: Properties;
  body: Uint8Array;
}

export interface Request {
  clientId: string;
  username: string | null;
  password: Uint8Array | null;
  address: string | null;
  listener: string;
  certificate: { commonName: string | null; subject: string } | null;
  userProperties: Properties;
  method: string | null;
  data: Uint8Array;
}

export interface Grant {
  username: string | null;
  attributes: Properties;
  expiresIn: number | null;
  rules: { permission: string; filter: string }[] | null;
  data: Uint8Array;
}

export type Outcome =
  | { tag: "granted"; val: Grant }
  | { tag: "denied"; val: Failure<string> }
  | { tag: "next" }
  | { tag: "continue"; val: { data: Uint8Array; state: Uint8Array } };

export interface Client {
  clientId: string;
  username: string | null;
  attributes: Properties;
  address: string | null;
  listener: string;
}

export interface Question {
  action: "publish" | "receive" | "subscribe";
  topic: string;
  qos: "at-most-once" | "at-least-once" | "exactly-once";
  retain: boolean;
  userProperties: Properties;
}

export interface Answer {
  effect: string;
  ttlMs: number;
  scope: string | null;
}
