//! Plugin for enhanced authentication (MQTT 5, 4.12) with SCRAM-SHA-256 (RFC 5802, RFC 7677).
//!
//! ```text
//!   CONNECT  client-first  ->  authenticate
//!   AUTH     server-first  <-
//!   AUTH     client-final  ->  resume
//!   CONNACK  server-final  <-
//! ```
//!
//! The plugin doesn't support channel binding and SASLprep. Names and passwords are therefore compared byte by byte,
//! which makes no difference for ASCII.
#![forbid(unsafe_code)]

use base64::{Engine, prelude::BASE64_STANDARD};
use dunlin_sdk::{Auth, Denial, Grant, Import, Manifest, Outcome, Plugin, Request, Step, random};
use serde::Deserialize;
use subtle::ConstantTimeEq;

pub mod keys;
pub mod message;
pub mod users;

use message::{ClientFinal, ClientFirst};
use users::{User, Users};

const METHOD: &str = "SCRAM-SHA-256";

/// Number of random bytes in the server nonce.
const NONCE_BYTES: u32 = 18;

/// Interval at which the broker asks whether the user of a connection is still in the configuration.
const RECHECK_SECONDS: u32 = 60;

/// Plugin with its configuration.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuthScram {
    users: Vec<User>,
    #[serde(default = "default_iterations")]
    iterations: u32,
    #[serde(skip)]
    by_name: Users,
}

/// State between the two steps of an authentication.
#[derive(Debug, PartialEq, Eq, Deserialize, serde::Serialize)]
struct ExchangeState {
    gs2_header: String,
    client_first_bare: String,
    server_first: String,
    username: String,
    nonce: String,
}

/// Returns the minimum number of iterations (RFC 7677, section 4).
fn default_iterations() -> u32 {
    4096
}

impl Plugin for AuthScram {
    fn describe() -> Manifest {
        Manifest::new("auth-scram", env!("CARGO_PKG_VERSION"))
            .needs([Import::Random])
            .schema(include_str!("../schema.json"))
    }

    fn configure(mut self) -> Result<Self, String> {
        self.by_name = Users::new(std::mem::take(&mut self.users), self.iterations)?;
        Ok(self)
    }
}

impl Auth for AuthScram {
    fn authenticate(&mut self, request: &Request) -> Outcome {
        if request.method.as_deref() != Some(METHOD) {
            return Outcome::Next;
        }
        let Some(first) = ClientFirst::parse(&request.data) else {
            return bad_credentials();
        };
        if first.binds_channel {
            // Channel binding requires the method SCRAM-SHA-256-PLUS, which the plugin doesn't support.
            return Outcome::Denied(Denial::BadMethod);
        }
        if first
            .authorize_as
            .as_ref()
            .is_some_and(|name| *name != first.username)
        {
            return Outcome::Denied(Denial::NotAuthorized);
        }
        let user = self.by_name.get(&first.username);
        let nonce = BASE64_STANDARD.encode(random::bytes(NONCE_BYTES));
        let nonce = format!("{}{nonce}", first.nonce);
        let salt = BASE64_STANDARD.encode(&user.keys.salt);
        let server_first = format!("r={nonce},s={salt},i={}", user.keys.iterations);
        let state = ExchangeState {
            gs2_header: first.gs2_header.to_owned(),
            client_first_bare: first.bare.to_owned(),
            server_first: server_first.clone(),
            username: first.username,
            nonce,
        };
        match serde_json::to_vec(&state) {
            Ok(state) => Outcome::Continue(Step {
                data: server_first.into_bytes(),
                state,
            }),
            Err(error) => Outcome::Denied(Denial::Unavailable(error.to_string())),
        }
    }

    fn resume(&mut self, request: &Request, state: &[u8], data: &[u8]) -> Outcome {
        // Only the periodic check of a connected client has no state.
        if state.is_empty()
            && let Some(username) = &request.username
        {
            return match self.by_name.get(username).exists {
                0 => Outcome::Denied(Denial::NotAuthorized),
                _ => Outcome::Next,
            };
        }
        let Ok(state) = serde_json::from_slice::<ExchangeState>(state) else {
            return Outcome::Denied(Denial::Unavailable(
                "the state of the authentication exchange is invalid".into(),
            ));
        };
        let Some(last) = ClientFinal::parse(data) else {
            return bad_credentials();
        };
        if last.nonce != state.nonce || last.channel_binding != state.gs2_header.as_bytes() {
            return bad_credentials();
        }
        let user = self.by_name.get(&state.username);
        let auth_message = [
            state.client_first_bare.as_str(),
            state.server_first.as_str(),
            last.without_proof,
        ]
        .join(",");
        // Verifies the proof even for an unknown user, so that the response time doesn't reveal which users exist.
        let is_proven = user.keys.verify_proof(auth_message.as_bytes(), &last.proof);
        if !bool::from(is_proven & user.exists.ct_eq(&1)) {
            return bad_credentials();
        }
        let signature = BASE64_STANDARD.encode(user.keys.sign(auth_message.as_bytes()));
        let grant = Grant {
            username: Some(state.username),
            attributes: user.attributes.clone(),
            expires_in: None,
            rules: user.rules.clone(),
            data: format!("v={signature}").into_bytes(),
        };
        Outcome::Granted(grant.recheck_every(RECHECK_SECONDS))
    }
}

/// Returns the response for a wrong user name or password, without telling which of them is wrong.
fn bad_credentials() -> Outcome {
    Outcome::Denied(Denial::BadCredentials)
}

dunlin_sdk::auth!(AuthScram);

#[cfg(test)]
mod tests;
