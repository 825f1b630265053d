// Unit tests of plugins in Node.js, with a fake of the broker. Import it as "#dunlin/testing".

import { createHmac, getRandomValues } from "node:crypto";

import type { AclPlugin, Answer, Client, Question } from "./acl.ts";
import type { AuthPlugin, AuthRequest, Certificate, Outcome } from "./auth.ts";
import { decodeText, encodeText } from "./bytes.ts";
import { TokenError } from "./crypto.ts";
import { HttpError } from "./http.ts";
import { createAuthorizer, lowerAnswer } from "./internal/acl.ts";
import { createAuthenticator, lowerOutcome, resume } from "./internal/auth.ts";
import * as check from "./internal/check.ts";
import { connect } from "./internal/host.ts";
import type * as wit from "./internal/wit.ts";
import type { Properties, PropertiesInit } from "./properties.ts";

/** Fields of a request that matter to a test. */
export type TestRequest = Partial<Omit<AuthRequest, "password" | "certificate">> & {
  password?: Uint8Array | string;
  certificate?: Partial<Certificate>;
};

/** Fields of a question that matter to a test. */
export type TestQuestion = Pick<Question, "action" | "topic"> & Partial<Question>;

/** Instance of an auth plugin. Its functions throw where the compiled plugin would fail. */
export interface TestAuthenticator {
  authenticate(request: TestRequest): Outcome;
  /** Continues after a challenge. Without `state` and `data`, it simulates a recheck. */
  resume(request: TestRequest, state?: Uint8Array, data?: Uint8Array): Outcome;
}

/** Instance of an ACL plugin. Its function throws where the compiled plugin would fail. */
export interface TestAuthorizer {
  authorize(client: Partial<Client>, question: TestQuestion): Answer;
}

/** Fake of the broker. Create one for each test. */
export class FakeBroker {
  /** Responses to the next HTTP requests. A request fails if none is left. */
  readonly responses: ({ status: number; headers?: PropertiesInit; body?: Uint8Array | string } | HttpError)[] = [];
  /** HTTP requests that the plugin has sent. The body is a string if it is valid UTF-8. */
  readonly requests: { method: string; url: string; headers: Properties; body: Uint8Array | string; timeoutMs: number }[] = [];
  /** Lines that the plugin has written with `log`. */
  readonly logs: { level: wit.Level; line: string }[] = [];
  /** Values of counters and gauges. */
  readonly metrics = new Map<string, number>();
  /** Password of each hash, for `crypto.verifyPassword`. Other hashes are invalid. */
  readonly passwords = new Map<string, string>();
  /** Claims or rejection of each token, for `crypto.verifyToken` with any key set. Other tokens are invalid. */
  readonly tokens = new Map<string, Record<string, unknown> | TokenError>();

  readonly #imports: wit.Imports = {
    log: { write: (level, line) => this.logs.push({ level, line }) },
    metrics: {
      add: (name, amount) => this.metrics.set(name, (this.metrics.get(name) ?? 0) + Number(amount)),
      set: (name, value) => this.metrics.set(name, value),
    },
    random: { getRandomBytes: (count) => getRandomValues(new Uint8Array(Number(count))) },
    crypto: {
      verifyPassword: (hash, password) => this.#verifyPassword(hash, password),
      verifyToken: (_keySet, token) => this.#verifyToken(token),
      hmacSha256: (key, data) => new Uint8Array(createHmac("sha256", key).update(data).digest()),
    },
    http: { send: (request) => this.#send(request) },
  };

  /** Creates an instance of an auth plugin. The configuration isn't compared with the schema. */
  startAuth<Config>(plugin: AuthPlugin<Config>, config: NoInfer<Config>): TestAuthenticator {
    connect(this.#imports);
    const authenticator = createAuthenticator(plugin, config);
    const decide = (handler: () => Outcome): Outcome => {
      connect(this.#imports);
      const outcome = handler();
      lowerOutcome(authenticator, outcome);
      return outcome;
    };
    return {
      authenticate: (request) => decide(() => authenticator.authenticate(completeRequest(request))),
      resume: (request, state = new Uint8Array(), data = new Uint8Array()) =>
        decide(() => resume(authenticator, completeRequest(request), state, data)),
    };
  }

  /** Creates an instance of an ACL plugin. The configuration isn't compared with the schema. */
  startAcl<Config>(plugin: AclPlugin<Config>, config: NoInfer<Config>): TestAuthorizer {
    connect(this.#imports);
    const authorizer = createAuthorizer(plugin, config);
    return {
      authorize: (client, question) => {
        connect(this.#imports);
        const answer = authorizer.authorize(
          { clientId: "client", username: undefined, attributes: [], address: undefined, listener: "default", ...client },
          { qos: 0, retain: false, userProperties: [], ...question },
        );
        lowerAnswer(answer);
        return answer;
      },
    };
  }

  #send(request: wit.HttpRequest): wit.HttpResponse {
    this.requests.push({ ...request, body: decodeText(request.body) ?? request.body });
    const response = this.responses.shift() ?? new HttpError("failed", "the test has no more HTTP responses");
    if (response instanceof HttpError) throw asFailure(response);
    const headers = check.properties("`headers`", response.headers ?? []);
    return {
      status: response.status,
      headers: headers.map(([name, value]) => [name.toLowerCase(), value]),
      body: check.bytesOrText("`body`", response.body ?? ""),
    };
  }

  #verifyPassword(hash: string, password: Uint8Array): boolean {
    const expected = this.passwords.get(hash);
    if (expected === undefined) throw new Error("the hash is invalid; add it to `passwords` of the FakeBroker");
    return decodeText(password) === expected;
  }

  #verifyToken(token: string): string {
    const claims = this.tokens.get(token) ?? new TokenError("invalid");
    if (claims instanceof TokenError) throw asFailure(claims);
    return JSON.stringify(claims);
  }
}

/** Returns the exception that the engine throws for an error of the broker. */
function asFailure({ kind, message }: HttpError | TokenError): Error {
  return Object.assign(new Error(message), { payload: { tag: kind, val: message } });
}

function completeRequest({ password, certificate, ...request }: TestRequest): AuthRequest {
  return {
    clientId: "client",
    username: undefined,
    password: typeof password === "string" ? encodeText(password) : password,
    address: undefined,
    listener: "default",
    certificate: certificate && { commonName: undefined, subject: "", dns: [], email: [], uri: [], ip: [], fingerprint: undefined, ...certificate },
    userProperties: [],
    method: undefined,
    data: new Uint8Array(),
    ...request,
  };
}
