//! Plugin that authenticates clients with a web service.
//!
//! ```text
//!   200, 201                        the body decides; an empty one grants
//!   401, 403                        denied
//!   204, 404                        the next plugin is asked
//!   anything else                   unavailable
//! ```
//!
//! The setting `responses` selects EMQX's meaning of the status codes instead.
#![forbid(unsafe_code)]

use std::{collections::BTreeMap, time::Duration};

use dunlin_emqx_logins::Emqx;
use dunlin_logins::cache::{Cache, Key};
use dunlin_sdk::{Auth, Denial, Import, Manifest, Outcome, Plugin, Request, clock, http, metrics};
use serde::Deserialize;
use serde_json::json;

mod form;
mod response;
pub mod template;
mod verdict;

use response::{Answer, Responses};
use template::Body;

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
    #[serde(default)]
    responses: Responses,
    #[serde(default)]
    emqx: Emqx,
}

fn default_timeout_ms() -> u32 {
    4000
}

impl Plugin for AuthHttp {
    fn describe() -> Manifest {
        Manifest::new("auth-http", env!("CARGO_PKG_VERSION"))
            .needs([Import::Http])
            .schema(include_str!("../schema.json"))
    }

    fn configure(self) -> Result<Self, String> {
        self.body.check()?;
        template::check_url(&self.url)?;
        for value in self.headers.values() {
            template::warn_of_placeholder_in_header(value);
        }
        Ok(self)
    }
}

impl Auth for AuthHttp {
    fn authenticate(&mut self, request: &Request) -> Outcome {
        // Authentication methods need several messages, which this plugin doesn't support.
        if request.method.is_some() {
            return Outcome::Next;
        }
        let missing = self.responses.missing_value();
        let Some(service_request) = self.body.request(&self.url, request, &missing) else {
            // JSON and forms can't contain a password that is not valid UTF-8.
            return Outcome::Denied(Denial::BadCredentials);
        };
        let key = cache_key(request, &service_request);
        let now = clock::monotonic();
        if let Some(outcome) = self.cache.get(&key, now) {
            metrics::add("cache_hits", 1);
            return outcome;
        }
        match self.query_service(request, service_request) {
            Ok(answer) => {
                if answer.is_cacheable {
                    self.cache.insert(key, now, &answer.outcome);
                }
                answer.outcome
            }
            Err(reason) => Outcome::Denied(Denial::Unavailable(reason)),
        }
    }
}

impl AuthHttp {
    fn query_service(
        &self,
        request: &Request,
        mut service_request: http::Request,
    ) -> Result<Answer, String> {
        service_request = service_request.timeout(Duration::from_millis(self.timeout_ms.into()));
        for (name, value) in &self.headers {
            service_request = service_request.header(name, value);
        }
        metrics::add("requests", 1);
        let response = service_request.send().map_err(|error| error.to_string())?;
        self.responses.evaluate(&response, request, &self.emqx)
    }
}

/// Returns the key for everything that the service sees, and for the client's values that the plugin puts into a grant.
fn cache_key(request: &Request, service_request: &http::Request) -> Key {
    let certificate = request.certificate.as_ref();
    let common_name = certificate.and_then(|names| names.common_name.as_deref());
    // As JSON, the parts can't run into each other.
    let mut data = json!([common_name, service_request.url])
        .to_string()
        .into_bytes();
    data.extend(&service_request.body);
    Key::new(request.username.as_deref(), &data)
}

dunlin_sdk::auth!(AuthHttp);

#[cfg(test)]
mod tests;
