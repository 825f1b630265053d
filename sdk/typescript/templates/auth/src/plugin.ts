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
      const { status } = http.send({ method: "POST", url: config.url, headers, body, timeoutMs: 2000 });
      if (status === 200) return granted({ username, rules: RULES });
      if (status === 401 || status === 403) return denied("bad-credentials");
      return unavailable(`the login service answered with status ${status}`);
    } catch (error) {
      if (error instanceof HttpError) return unavailable(`no response from the login service: ${error.message}`);
      throw error;
    }
  },
}));
