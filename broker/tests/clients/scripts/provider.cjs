// Runs the OpenID provider `oidc-provider` on the loopback interface. Its login form accepts any password.
"use strict";
const { once } = require("node:events");
const http = require("node:http");
const { Provider } = require("oidc-provider");

/** Claims by login. By default, the provider returns them only from its userinfo endpoint, and not in the ID token. */
const PEOPLE = {
  ada: { name: "Ada Lovelace", groups: ["staff", "operators"] },
  grace: { name: "Grace Hopper", groups: ["acme-admins"] },
  eve: { name: "Eve Visitor", groups: ["staff"] },
};

/** Opens the provider's port. Requests wait for `dashboardUrl`, a promise, because the broker needs the issuer first. */
exports.startProvider = async function startProvider(dashboardUrl) {
  const server = http.createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const issuer = `http://127.0.0.1:${server.address().port}`;
  const handler = dashboardUrl.then((url) => createHandler(issuer, url));
  server.on("request", async (request, response) => {
    // The provider's pages would load a font from the internet.
    response.setHeader("Content-Security-Policy", "default-src 'self' 'unsafe-inline'");
    (await handler)(request, response);
  });
  function stop() {
    server.close();
    server.closeAllConnections();
  }
  return { issuer, ready: handler, stop };
};

function createHandler(issuer, url) {
  return new Provider(issuer, {
    clients: [{ client_id: "dunlin", client_secret: "secret: of + the & broker", redirect_uris: [url], post_logout_redirect_uris: [url] }],
    pkce: { required: () => true },
    claims: { profile: ["name"], groups: ["groups"] },
    findAccount: (_, id) => ({ accountId: id, claims: () => ({ sub: id, ...PEOPLE[id] }) }),
  }).callback();
}
