//! OpenID Connect provider that signs any claims, also those that a real provider never would.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{KeyPair, PKCS_ED25519, SigningKey};
use rustls::ServerConfig;
use serde_json::{Value, json};

use crate::Daemon;
use crate::http::{HttpServer, ServerAction, response};

const REDIRECT_URL: &str = "https://dashboard.example/";

/// Provider whose codes are the ID tokens that it returns for them. Dropping it stops it.
pub struct Provider {
    pub issuer: String,
    key: KeyPair,
    _server: HttpServer,
}

impl Provider {
    pub fn start(tls: Option<Arc<ServerConfig>>) -> Self {
        let scheme = if tls.is_some() { "https" } else { "http" };
        let key = KeyPair::generate_for(&PKCS_ED25519).expect("a key");
        let public_key = URL_SAFE_NO_PAD.encode(key.public_key_raw());
        let server = HttpServer::at(0, tls, move |request| {
            let issuer = format!("{scheme}://{}", request.field("host").expect("a host"));
            let body = match request.head.split(' ').nth(1) {
                Some("/keys") => {
                    json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": public_key }] })
                }
                Some("/token") => {
                    json!({ "id_token": field(&String::from_utf8_lossy(&request.body), "code"), "access_token": "a" })
                }
                Some("/user") => json!({ "sub": "7", "name": "ada" }),
                _ => json!({
                    "issuer": issuer,
                    "jwks_uri": format!("{issuer}/keys"),
                    "authorization_endpoint": format!("{issuer}/authorize"),
                    "token_endpoint": format!("{issuer}/token"),
                    "userinfo_endpoint": format!("{issuer}/user"),
                }),
            };
            ServerAction::Send(response("200 OK", "", body.to_string()))
        });
        Provider {
            issuer: format!("{scheme}://{}", server.address),
            key,
            _server: server,
        }
    }

    /// Returns the command that gives this provider's group `ops` the role `operate`.
    pub fn set_up_command(&self) -> String {
        format!(
            "config set admin.oidc.issuer={} admin.oidc.client_id=dunlin admin.oidc.client_secret=hidden \
             admin.oidc.roles.0.value=ops admin.oidc.roles.0.role=operate",
            self.issuer
        )
    }

    /// Returns a token for a member of `ops`, with some claims replaced.
    pub fn token(&self, replaced: &Value) -> String {
        let valid = json!({ "iss": self.issuer, "aud": "dunlin", "exp": u32::MAX, "sub": "7", "groups": ["ops"] });
        let parts = [json!({ "alg": "EdDSA" }), merged(valid, replaced)];
        let message = parts
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let signature = self.key.sign(message.as_bytes()).expect("a signature");
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    /// Starts a sign-in, and returns the body for [`finish`]. The ID token has some claims replaced.
    pub fn authorize(&self, node: &Daemon, replaced: &Value) -> Value {
        let (status, started) = start(node);
        assert_eq!(status, 200, "{started}");
        let url = started["url"].as_str().expect("a URL");
        let code = self.token(&merged(json!({ "nonce": field(url, "nonce") }), replaced));
        json!({ "redirect_url": REDIRECT_URL, "secret": started["secret"], "state": field(url, "state"), "code": code })
    }

    /// Signs in as `ada`, with the first step at one node and the second at another. Returns the token.
    pub fn sign_in(&self, first: &Daemon, second: &Daemon) -> String {
        let (status, answer) = finish(second, &self.authorize(first, &json!({})));
        assert_eq!(status, 200, "{answer}");
        answer["token"].as_str().expect("a token").into()
    }
}

pub fn start(node: &Daemon) -> (u16, Value) {
    send(
        node,
        "POST",
        "/sign-in/start",
        "",
        &json!({ "redirect_url": REDIRECT_URL }).to_string(),
    )
}

pub fn finish(node: &Daemon, body: &Value) -> (u16, Value) {
    send(node, "POST", "/sign-in/finish", "", &body.to_string())
}

/// Asks the API whose token this is.
pub fn me(node: &Daemon, token: &str) -> (u16, Value) {
    send(node, "GET", "/api/v1/me", &bearer(token), "")
}

pub fn sign_out(node: &Daemon, token: &str) -> u16 {
    send(node, "POST", "/api/v1/sign-out", &bearer(token), "{}").0
}

/// Returns the header line with a token.
pub fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

fn send(node: &Daemon, method: &str, path: &str, header: &str, body: &str) -> (u16, Value) {
    let (status, _, text) = node.http_with(
        method,
        path,
        &format!("{header}Content-Type: application/json\r\n"),
        body,
    );
    (status, serde_json::from_str(&text).expect("JSON"))
}

fn merged(mut claims: Value, replaced: &Value) -> Value {
    for (name, value) in replaced.as_object().expect("an object") {
        claims[name] = value.clone();
    }
    claims
}

fn field(form: &str, name: &str) -> String {
    let value = form
        .split(['?', '&'])
        .find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
    value.expect(name).into()
}
