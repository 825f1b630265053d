//! Plugin that authenticates clients with a web service.
//!
//! ```text
//!   200, 201                        granted, unless the body has another verdict
//!   401, 403                        denied
//!   204, 404                        the next plugin is asked
//!   anything else                   unavailable
//! ```
#![forbid(unsafe_code)]

use std::{collections::BTreeMap, time::Duration};

use dunlin_logins::cache::{Cache, Key};
use dunlin_sdk::{
    Auth, Denial, Grant, Import, Manifest, Outcome, Plugin, Request, clock, http, json, metrics,
};
use serde::Deserialize;
use serde_json::{Map, Value};

pub mod template;
mod verdict;

use template::Body;
use verdict::Verdict;

/// Plugin with its configuration.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuthHttp {
    url: String,
    body: Body,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(default = "default_timeout_ms")]
    timeout_ms: u32,
    #[serde(default)]
    cache: Cache,
}

/// Response of the web service for an accepted client.
#[derive(Deserialize)]
struct ServiceResponse {
    /// User name. If it is missing, the claimed user name is accepted. `null` makes the client anonymous.
    #[serde(default, deserialize_with = "deserialize_present_field_as_some")]
    username: Option<Option<String>>,
    #[serde(default)]
    attributes: BTreeMap<String, Value>,
    rules: Option<Value>,
    /// Seconds until the client must authenticate again.
    ttl: Option<u32>,
}

fn default_timeout_ms() -> u32 {
    4000
}

/// Deserializes an existing field to `Some`, even if its value is `null`.
fn deserialize_present_field_as_some<'de, D>(json: D) -> Result<Option<Option<String>>, D::Error>
where
    D: serde::Deserializer<'de>,
{
    Option::deserialize(json).map(Some)
}

impl Plugin for AuthHttp {
    fn describe() -> Manifest {
        Manifest::new("auth-http", env!("CARGO_PKG_VERSION"))
            .needs([Import::Http])
            .schema(include_str!("../schema.json"))
    }

    fn configure(self) -> Result<Self, String> {
        self.body.check()?;
        Ok(self)
    }
}

impl Auth for AuthHttp {
    fn authenticate(&mut self, request: &Request) -> Outcome {
        // Authentication methods need several messages, which this plugin doesn't support.
        if request.method.is_some() {
            return Outcome::Next;
        }
        let Some((content_type, body)) = self.body.fill(request) else {
            // JSON and forms can't contain a password that is not valid UTF-8.
            return Outcome::Denied(Denial::BadCredentials);
        };
        let key = Key::new(request.username.as_deref(), &body);
        let now = clock::monotonic();
        if let Some(outcome) = self.cache.get(&key, now) {
            metrics::add("cache_hits", 1);
            return outcome;
        }
        let outcome = self.query_service(request, content_type, body);
        self.cache.insert(key, now, &outcome);
        outcome
    }
}

impl AuthHttp {
    fn query_service(&self, request: &Request, content_type: &str, body: Vec<u8>) -> Outcome {
        let mut service_request = http::Request::post(&self.url, content_type, body)
            .timeout(Duration::from_millis(self.timeout_ms.into()));
        for (name, value) in &self.headers {
            service_request = service_request.header(name, value);
        }
        metrics::add("requests", 1);
        let response = match service_request.send() {
            Ok(response) => response,
            Err(error) => return unavailable(error.to_string()),
        };
        match response.status {
            200 | 201 => match decide(request, &response.body) {
                Ok(outcome) => outcome,
                Err(error) => unavailable(format!("invalid response from the service: {error}")),
            },
            204 | 404 => Outcome::Next,
            401 => Outcome::Denied(Denial::BadCredentials),
            403 => Outcome::Denied(Denial::NotAuthorized),
            status => unavailable(format!("the service responded with status {status}")),
        }
    }
}

/// Evaluates the body of a successful response.
fn decide(request: &Request, body: &[u8]) -> Result<Outcome, String> {
    let body = body.trim_ascii();
    let mut fields = Map::new();
    let verdict = match Verdict::from_word(body) {
        Some(verdict) => verdict,
        None if body.is_empty() => Verdict::Allow,
        None => {
            fields = serde_json::from_slice(body).map_err(|error| {
                format!("expected a JSON object, or a word such as allow or deny: {error}")
            })?;
            Verdict::from_fields(&fields)?
        }
    };
    Ok(match verdict {
        Verdict::Allow => Outcome::Granted(grant(request, fields)?),
        Verdict::Next => Outcome::Next,
        Verdict::Deny => Outcome::Denied(Denial::BadCredentials),
    })
}

fn grant(request: &Request, fields: Map<String, Value>) -> Result<Grant, String> {
    let details: ServiceResponse =
        serde_json::from_value(fields.into()).map_err(|error| error.to_string())?;
    let mut attributes = Vec::new();
    for (name, value) in &details.attributes {
        json::attribute(&mut attributes, name, value);
    }
    Ok(Grant {
        username: details.username.unwrap_or_else(|| request.username.clone()),
        attributes,
        expires_in: details.ttl.map(|ttl| ttl.max(1)),
        rules: details.rules.as_ref().map(json::rules).transpose()?,
        data: Vec::new(),
    })
}

fn unavailable(reason: String) -> Outcome {
    Outcome::Denied(Denial::Unavailable(reason))
}

dunlin_sdk::auth!(AuthHttp);

#[cfg(test)]
mod tests;
