// Conversion between the SDK's types for authorization and those of the WIT interface.

import type { AclPlugin, Authorizer, Client, Question } from "../acl.ts";
import * as check from "./check.ts";
import type * as wit from "./wit.ts";

const QOS = { "at-most-once": 0, "at-least-once": 1, "exactly-once": 2 } as const;
const EFFECTS = ["allow", "deny", "next"];
const ANSWER_KEYS = ["effect", "ttlMs", "scope"];

export function createAuthorizer<Config>(plugin: AclPlugin<Config>, config: Config): Authorizer {
  const authorizer = plugin.configure(config);
  const { authorize } = check.object("the result of the function in defineAcl", authorizer);
  if (typeof authorize !== "function") check.fail("`authorize`", "a function", authorize);
  return authorizer;
}

export function liftClient({ clientId, username, attributes, address, listener }: wit.Client): Client {
  return { clientId, username: username ?? undefined, attributes, address: address ?? undefined, listener };
}

export function liftQuestion({ action, topic, qos, retain, userProperties }: wit.Question): Question {
  return { action, topic, qos: QOS[qos], retain, userProperties };
}

/** Converts what `authorize` has returned. Throws if it isn't a valid answer. */
export function lowerAnswer(value: unknown): wit.Answer {
  const answer = check.object("the answer", value, ANSWER_KEYS);
  return {
    effect: check.oneOf("`effect`", answer.effect, EFFECTS),
    ttlMs: "ttlMs" in answer ? check.duration("`ttlMs`", answer.ttlMs) : 0,
    scope: "scope" in answer ? check.text("`scope`", answer.scope) : null,
  };
}
