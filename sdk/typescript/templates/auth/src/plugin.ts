// Auth plugin: an HTTP service checks the user name and the password.

import { decodeText, defineAuth, denied, granted, http, HttpError, next, type Rule, unavailable } from "#dunlin";

const RULES: Rule[] = [
  { permission: "read-write", filter: "devices/%u/#" },
  { permission: "read", filter: "news" },
];

// The configuration matches the schema in plugin.json.
export default defineAuth((config: { url: string }) => ({
  authenticate({ username, password }) {
    if (username === undefined || password === undefined) return next();
    const text = decodeText(password);
    if (text === undefined) return denied("bad-credentials");
    const headers = { "content-type": "application/json" };
    const body = JSON.stringify({ username, password: text });
    try {
      const response = http.send({ method: "POST", url: config.url, headers, body, timeoutMs: 2000 });
      const { status } = response;
      const answer = status === 200 ? (response.json() as { authenticated?: unknown } | null) : null;
      if (answer?.authenticated === true) return granted({ username, rules: RULES });
      if (answer?.authenticated === false || status === 401 || status === 403) return denied("bad-credentials");
      return unavailable(`the login service answered with status ${status} and no decision`);
    } catch (error) {
      if (error instanceof HttpError) return unavailable(`no response from the login service: ${error.message}`);
      if (error instanceof SyntaxError) return unavailable("the login service answered without JSON");
      throw error;
    }
  },
}));
