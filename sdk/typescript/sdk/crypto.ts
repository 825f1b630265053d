// Cryptographic functions of the broker.

import * as check from "./internal/check.ts";
import { failure, grantedInterface } from "./internal/host.ts";

const TOKEN_PROBLEMS = {
  invalid: "the token is malformed or its signature is invalid",
  expired: "the token has expired or is not valid yet",
  claims: "the key set doesn't accept the token's claims",
  unavailable: "the key is not available",
} as const;

/** Rejection of a token. With the kind "unavailable", the token may be valid, but the key set or its key is missing. */
export class TokenError extends Error {
  readonly kind: keyof typeof TOKEN_PROBLEMS;

  constructor(kind: TokenError["kind"], message: string = TOKEN_PROBLEMS[kind]) {
    super(message);
    this.name = "TokenError";
    this.kind = kind;
  }
}

/** Passwords, tokens and HMAC. Needs "crypto" in the `grants` of plugin.json. Strings are used as UTF-8. */
export const crypto = {
  /**
   * Verifies a password against a hash from `dunlin passwd` or `mosquitto_passwd`.
   *
   * @throws Error if the hash is invalid, or if an ACL plugin uses a slow one (PBKDF2, Argon2).
   */
  verifyPassword(hash: string, password: Uint8Array | string): boolean {
    return grantedInterface("crypto").verifyPassword(check.text("the hash", hash), check.bytesOrText("the password", password));
  },

  /**
   * Verifies a JSON Web Token with one of the plugin's `key_sets`, and returns its claims.
   *
   * @throws TokenError if the token is rejected.
   */
  verifyToken(keySet: string, token: string): Record<string, unknown> {
    try {
      const claims = grantedInterface("crypto").verifyToken(check.text("the key set", keySet), check.text("the token", token));
      return JSON.parse(claims) as Record<string, unknown>;
    } catch (error) {
      const { tag, val } = failure<TokenError["kind"]>(error);
      throw new TokenError(tag, val);
    }
  },

  /** Computes an HMAC with SHA-256. */
  hmacSha256(key: Uint8Array | string, data: Uint8Array | string): Uint8Array {
    return grantedInterface("crypto").hmacSha256(check.bytesOrText("the key", key), check.bytesOrText("the data", data));
  },
};
