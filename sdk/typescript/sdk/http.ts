// HTTP requests of auth plugins.

import * as check from "./internal/check.ts";
import { failure, grantedInterface } from "./internal/host.ts";
import type * as wit from "./internal/wit.ts";
import type { Properties, PropertiesInit } from "./properties.ts";

/** HTTP request. */
export interface HttpRequest {
  /** HTTP method, such as "GET" or "POST". */
  readonly method: string;
  /** Absolute URL. The broker's configuration must grant its origin. */
  readonly url: string;
  /** Header fields. */
  readonly headers?: PropertiesInit;
  /** Body of at most 1 MiB. */
  readonly body?: Uint8Array | string;
  /** Timeout. The broker shortens it to the time that remains for the call. */
  readonly timeoutMs: number;
}

/** HTTP response with any status. Redirects are followed only to granted origins. */
export interface HttpResponse {
  /** Status code. */
  readonly status: number;
  /** Header fields with lower-case names. */
  readonly headers: Properties;
  /** Body of at most 1 MiB. */
  readonly body: Uint8Array;
  /** Returns the body as text. */
  text(): string;
  /** Parses the body as JSON, or throws a SyntaxError. */
  json(): unknown;
}

/** Reason why there is no HTTP response. */
export class HttpError extends Error {
  readonly kind: "not-granted" | "timed-out" | "failed";

  constructor(kind: HttpError["kind"], message: string = kind === "timed-out" ? "the request timed out" : "the request failed") {
    super(message);
    this.name = "HttpError";
    this.kind = kind;
  }
}

/** HTTP client of the broker. Needs "http" in the `grants` of plugin.json. */
export const http = {
  /**
   * Sends a request and waits for the response.
   *
   * @throws HttpError if there is no response.
   */
  send(request: HttpRequest): HttpResponse {
    const { status, headers, body } = exchange({
      method: check.text("`method`", request.method),
      url: check.text("`url`", request.url),
      headers: check.properties("`headers`", request.headers ?? []),
      body: check.bytesOrText("`body`", request.body ?? ""),
      timeoutMs: check.duration("`timeoutMs`", request.timeoutMs),
    });
    const text = (): string => new TextDecoder().decode(body);
    return { status, headers, body, text, json: (): unknown => JSON.parse(text()) };
  },
};

function exchange(request: wit.HttpRequest): wit.HttpResponse {
  try {
    return grantedInterface("http").send(request);
  } catch (error) {
    const { tag, val } = failure<HttpError["kind"]>(error);
    throw new HttpError(tag, val);
  }
}
