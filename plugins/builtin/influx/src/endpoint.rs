//! Write requests.

use std::time::Duration;

use base64::{Engine, prelude::BASE64_STANDARD};
use dunlin_sdk::http::Request;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::{
    config::{Api, Config},
    response::{Failure, PossibleSchemaAdditions, interpret},
};

const DEFAULT_TIMEOUT_MS: u64 = 10_000;

/// Bytes that need percent-encoding: all but the unreserved ones (RFC 3986, section 2.3).
const PERCENT_ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Write endpoint of a server.
pub struct Endpoint {
    ping: Request,
    write: Request,
    additions: PossibleSchemaAdditions,
    /// The credentials as they are sent, and the password.
    secrets: Vec<String>,
}

impl Endpoint {
    /// Validates the address and credentials of a configuration.
    pub fn new(config: &Config, additions: PossibleSchemaAdditions) -> Result<Endpoint, String> {
        let base = config.url.trim_end_matches('/');
        let rest = base
            .strip_prefix("http://")
            .or(base.strip_prefix("https://"));
        if rest.is_none_or(|rest| rest.contains(['?', '#', '@'])) {
            return Err("url must start with http:// or https://, and have no credentials, query or fragment".into());
        }
        if base.ends_with("/write") || base.ends_with("/write_lp") {
            return Err(
                "url must not contain the path of the write endpoint, which the connector adds"
                    .into(),
            );
        }
        let implied = config.bucket.as_ref().map_or(Api::V1, |_| Api::V2);
        let api = config.api.unwrap_or(implied);
        let timeout = Duration::from_millis(config.timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS));
        let mut ping = Request::get(format!("{base}/ping")).timeout(timeout);
        let mut write = Request::post(
            write_url(base, api, config)?,
            "text/plain; charset=utf-8",
            [],
        )
        .timeout(timeout);
        let mut secrets = Vec::new();
        if let Some(credentials) = authorization(api, config)? {
            secrets.extend(
                credentials
                    .split_once(' ')
                    .map(|(_, secret)| secret.to_owned()),
            );
            secrets.extend(config.password.clone());
            secrets.retain(|secret| !secret.is_empty());
            ping = ping.header("authorization", &credentials);
            write = write.header("authorization", credentials);
        }
        Ok(Endpoint {
            ping,
            write,
            additions,
            secrets,
        })
    }

    /// Checks that the plugin may connect to the server and can reach it. Any HTTP status is a
    /// success, because not all servers have the ping endpoint.
    pub fn ping(&self) -> Result<(), String> {
        self.ping.send()?;
        Ok(())
    }

    /// Sends lines of line protocol to the server in one request.
    pub fn write<'a>(&mut self, lines: impl Iterator<Item = &'a [u8]>) -> Result<(), Failure> {
        self.write.body.clear();
        lines.for_each(|line| self.write.body.extend_from_slice(line));
        let response = self.write.send();
        interpret(
            &response.map_err(|error| Failure::Unavailable(error.into()))?,
            self.additions,
            &self.secrets,
        )
    }
}

/// Returns the URL for writing. Timestamps are in nanoseconds, which needs a query parameter only
/// in version 3 of the API.
fn write_url(base: &str, api: Api, config: &Config) -> Result<String, String> {
    let (database, bucket) = (config.database.as_deref(), config.bucket.as_deref());
    let (policy, org) = (config.retention_policy.as_deref(), config.org.as_deref());
    if bucket.is_some() && database.or(policy).is_some() {
        return Err("bucket cannot be combined with database or retention_policy".into());
    }
    if org.is_some() && bucket.is_none() {
        return Err("org needs bucket".into());
    }
    let (path, parameters) = match api {
        Api::V1 if bucket.is_some() => return Err("api v1 needs database instead of bucket".into()),
        Api::V1 => ("/write", [("db", database), ("rp", policy)]),
        Api::V2 if bucket.is_none() => return Err("api v2 needs bucket".into()),
        Api::V2 => ("/api/v2/write", [("bucket", bucket), ("org", org)]),
        Api::V3 if database.or(bucket).is_none() || policy.is_some() => {
            return Err("api v3 needs database, and has no retention_policy".into());
        }
        Api::V3 => (
            "/api/v3/write_lp",
            [
                ("db", database.or(bucket)),
                ("precision", Some("nanosecond")),
            ],
        ),
    };
    let mut url = format!("{base}{path}");
    for (name, value) in parameters {
        let Some(value) = value else { continue };
        url.push(if url.contains('?') { '&' } else { '?' });
        url.extend([name, "="]);
        url.extend(utf8_percent_encode(value, PERCENT_ENCODED));
    }
    Ok(url)
}

fn authorization(api: Api, config: &Config) -> Result<Option<String>, String> {
    match (&config.token, &config.username, &config.password) {
        (None, None, None) => Ok(None),
        (Some(token), None, None) if token.contains(char::is_control) => {
            Err("token contains a line break or another control character".into())
        }
        (Some(token), None, None) if api == Api::V3 => Ok(Some(format!("Bearer {token}"))),
        (Some(token), None, None) => Ok(Some(format!("Token {token}"))),
        (None, Some(username), Some(password)) => {
            let encoded = BASE64_STANDARD.encode(format!("{username}:{password}"));
            Ok(Some(format!("Basic {encoded}")))
        }
        _ => Err("set either token, or username and password".into()),
    }
}
