//! Plugin that authenticates clients with JSON Web Tokens.
//!
//! The broker verifies the token and manages the keys. The plugin finds the token in the CONNECT, and derives user
//! name, attributes, rules and expiry time from its claims.
#![forbid(unsafe_code)]

use std::collections::BTreeMap;

use dunlin_emqx_logins::Emqx;
use dunlin_sdk::{
    Auth, Denial, Grant, Import, Manifest, Outcome, Plugin, Request, clock,
    crypto::{self, TokenError},
    json, log,
};
use serde::Deserialize;
use serde_json::Value;

mod required;
pub mod rules;

use required::{RequiredValues, SameAsClient};
use rules::{Rules, claim};

/// Maximum number of client attributes that the broker accepts from a plugin.
const MAX_ATTRIBUTES: usize = 64;

/// Plugin with its configuration.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuthJwt {
    key_set: String,
    #[serde(default = "default_token_from")]
    token_from: Vec<TokenSource>,
    #[serde(default = "default_username")]
    username: Option<String>,
    #[serde(default)]
    keep_username: bool,
    #[serde(default)]
    same: SameAsClient,
    #[serde(default)]
    require: RequiredValues,
    #[serde(default)]
    attributes: BTreeMap<String, String>,
    rules: Option<Rules>,
    #[serde(default)]
    refused: Refused,
    longest: Option<u32>,
    #[serde(default)]
    emqx: Emqx,
    #[serde(skip)]
    has_warned_of_unused_acl: bool,
}

/// Source of the token.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum TokenSource {
    Password,
    Username,
    UserProperty(String),
    /// The token is the Authentication Data of the MQTT 5 Authentication Method with this name. Clients can then send a
    /// new token in an AUTH packet (re-authentication), without reconnecting.
    Method(String),
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Refused {
    #[default]
    Deny,
    Next,
}

fn default_token_from() -> Vec<TokenSource> {
    vec![TokenSource::Password]
}

fn default_username() -> Option<String> {
    Some("sub".into())
}

impl Plugin for AuthJwt {
    fn describe() -> Manifest {
        Manifest::new("auth-jwt", env!("CARGO_PKG_VERSION"))
            .needs([Import::Crypto])
            .schema(include_str!("../schema.json"))
    }

    fn configure(self) -> Result<Self, String> {
        if let Some(rules) = &self.rules {
            rules.check()?;
        }
        self.require.check()?;
        let is_username = |source: &TokenSource| matches!(source, TokenSource::Username);
        if self.keep_username && self.token_from.iter().any(is_username) {
            let problem = "`keep_username` would make tokens visible as user names: remove it, or \"username\" from \
                           `token_from`";
            return Err(problem.into());
        }
        Ok(self)
    }
}

impl Auth for AuthJwt {
    fn authenticate(&mut self, request: &Request) -> Outcome {
        let sources = self.token_from.iter();
        let Some(token) = sources.filter_map(|source| source.token(request)).next() else {
            return Outcome::Next;
        };
        match crypto::verify_token(&self.key_set, token) {
            Ok(claims) => match serde_json::from_str(&claims) {
                Ok(claims) => match self.grant(request, &claims) {
                    Ok(grant) => Outcome::Granted(grant),
                    Err(denial) => Outcome::Denied(denial),
                },
                Err(error) => unavailable(format!("claims: {error}")),
            },
            Err(TokenError::Unavailable(reason)) => unavailable(reason),
            Err(error) => match self.refused {
                // The broker adds the cause to its own message about the refusal.
                Refused::Deny => Outcome::Denied(Denial::BadCredentials),
                Refused::Next => {
                    let hint = match error {
                        TokenError::Claims => {
                            "; check `exp`, and `issuers` and `audiences` of the key set"
                        }
                        _ => "",
                    };
                    log::info(format!(
                        "token of client {:.128} left to the next plugin: {error:?}{hint}",
                        request.client_id
                    ));
                    Outcome::Next
                }
            },
        }
    }
}

impl AuthJwt {
    fn grant(&mut self, request: &Request, claims: &Value) -> Result<Grant, Denial> {
        let mismatch = self.same.mismatch(claims, request);
        if let Some(name) = mismatch.or_else(|| self.require.mismatch(claims, request)) {
            log::info(format!(
                "token of client {:.128} rejected: claim {name} does not match `same` or `require`",
                request.client_id
            ));
            return Err(Denial::BadCredentials);
        }
        let mut attributes = Vec::new();
        for (attribute, name) in &self.attributes {
            if let Some(value) = claim(claims, name) {
                json::attribute(&mut attributes, attribute, value);
            }
        }
        if attributes.len() > MAX_ATTRIBUTES {
            return Err(Denial::Unavailable(
                "the token results in more than 64 attributes".into(),
            ));
        }
        let rules = self
            .rules
            .as_ref()
            .map(|rules| rules.for_claims(claims))
            .transpose();
        let mut grant = Grant {
            username: self.username_of(claims, request)?,
            attributes,
            expires_in: self.expires_in(claims),
            rules: rules.map_err(Denial::Unavailable)?,
            data: Vec::new(),
        };
        if let Some(fields) = claims.as_object() {
            let applied = self.emqx.apply(fields, request, &mut grant);
            applied.map_err(invalid_claims)?;
        }
        self.warn_of_unused_acl(claims);
        Ok(grant)
    }

    /// Logs once that the setting `rules` replaces the access rules of a token for EMQX.
    fn warn_of_unused_acl(&mut self, claims: &Value) {
        if !self.has_warned_of_unused_acl
            && let Some(name) = self.emqx.acl_name()
            && claims.get(name).is_some()
            && self.rules.as_ref().is_some_and(|rules| !rules.has_claim())
        {
            log::warn(format!(
                "ignoring the claim `{name}`, because `rules` is set: remove `rules`, or set `emqx.enabled = false`"
            ));
            self.has_warned_of_unused_acl = true;
        }
    }

    fn username_of(&self, claims: &Value, request: &Request) -> Result<Option<String>, Denial> {
        if self.keep_username {
            return Ok(request.username.clone().filter(|name| !name.is_empty()));
        }
        let Some(name) = self.username.as_ref().filter(|name| !name.is_empty()) else {
            return Ok(None);
        };
        match claim(claims, name).and_then(Value::as_str) {
            // A CONNECT can't contain a user name with U+0000 [MQTT-1.5.4-2].
            Some(name) if !name.is_empty() && !name.contains('\0') => Ok(Some(name.into())),
            _ => {
                log::warn(format!(
                    "token rejected: claim {name} contains no user name; set `username` to another claim"
                ));
                Err(Denial::BadCredentials)
            }
        }
    }

    /// Returns the seconds until the token's `exp`, limited by the setting `longest`. An expired token gets 1 second,
    /// because the broker may accept a token shortly after its expiry.
    fn expires_in(&self, claims: &Value) -> Option<u32> {
        let now = clock::wall().as_secs();
        let remaining = claims["exp"].as_f64().map(|end| {
            let remaining = (end as u64).saturating_sub(now).max(1);
            u32::try_from(remaining).unwrap_or(u32::MAX)
        });
        match (remaining, self.longest) {
            (Some(remaining), Some(longest)) => Some(remaining.min(longest)),
            (remaining, longest) => remaining.or(longest),
        }
    }
}

impl TokenSource {
    /// Returns the request's value from this token source if it looks like a JWT. Other values, such as normal
    /// passwords, are left to other authenticators.
    fn token<'a>(&self, request: &'a Request) -> Option<&'a str> {
        let text = match self {
            TokenSource::Password => str::from_utf8(request.password.as_deref()?).ok()?,
            TokenSource::Username => request.username.as_deref()?,
            TokenSource::UserProperty(name) => request.user_property(name)?,
            TokenSource::Method(method) if request.method.as_ref() == Some(method) => {
                str::from_utf8(&request.data).ok()?
            }
            TokenSource::Method(_) => return None,
        };
        // If the client uses an authentication method, only its data can contain the token.
        let is_ignored = request.method.is_some() && !matches!(self, TokenSource::Method(_));
        let is_token = text.starts_with("ey") && text.matches('.').count() == 2;
        (is_token && !is_ignored).then_some(text)
    }
}

fn invalid_claims(error: String) -> Denial {
    Denial::Unavailable(format!("invalid token claims: {error}"))
}

fn unavailable(reason: impl Into<String>) -> Outcome {
    Outcome::Denied(Denial::Unavailable(reason.into()))
}

dunlin_sdk::auth!(AuthJwt);

#[cfg(test)]
mod tests;
