//! Write requests, and the meaning of the server's responses.

use std::{fmt::Write, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use dunlin_sdk::http::{Request, Response};

use crate::config::Config;

const DEFAULT_TIMEOUT_MS: u64 = 10_000;

/// Parts of the error messages with which the servers refuse points. Status 400 alone isn't enough:
/// it is also the answer to a missing database name, a wrong path or HTTP on an HTTPS port.
const POINT_ERRORS: [&str; 10] = [
    "partial write",
    "unable to parse",
    "failed to parse",
    "parsing failed",
    "line protocol",
    "errors encountered on line",
    "field type conflict",
    "schema conflict",
    "outside of the retention period",
    "too long line",
];

/// Write endpoint of a server.
pub struct Endpoint {
    ping: Request,
    write: Request,
}

/// Reason why a write request didn't succeed.
pub enum Failure {
    /// The server refuses at least one of the points, or the size of the request. It may have
    /// written the other points.
    Refused(String),
    /// The points are not the cause.
    Unavailable(String),
}

impl Endpoint {
    /// Validates the address and credentials of a configuration.
    pub fn new(config: &Config) -> Result<Endpoint, String> {
        let base = config.url.trim_end_matches('/');
        let rest = base
            .strip_prefix("http://")
            .or(base.strip_prefix("https://"));
        if rest.is_none_or(|rest| rest.contains(['?', '#', '@'])) {
            return Err("url must start with http:// or https://, and have no credentials, query or fragment".into());
        }
        if base.ends_with("/write") {
            return Err(
                "url must not contain the path of the write endpoint, which the connector adds"
                    .into(),
            );
        }
        let timeout = Duration::from_millis(config.timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS));
        let mut ping = Request::get(format!("{base}/ping")).timeout(timeout);
        let mut write = Request::post(write_url(base, config)?, "text/plain; charset=utf-8", [])
            .timeout(timeout);
        if let Some(credentials) = authorization(config)? {
            ping = ping.header("authorization", &credentials);
            write = write.header("authorization", credentials);
        }
        Ok(Endpoint { ping, write })
    }

    /// Checks that the server is granted and reachable. Any status counts, because not all servers
    /// have this path.
    pub fn ping(&self) -> Result<(), String> {
        self.ping.send()?;
        Ok(())
    }

    /// Writes lines.
    pub fn write(&mut self, lines: &[u8]) -> Result<(), Failure> {
        self.write.body.clear();
        self.write.body.extend_from_slice(lines);
        let response = self.write.send();
        interpret(&response.map_err(|error| Failure::Unavailable(error.into()))?)
    }
}

fn interpret(response: &Response) -> Result<(), Failure> {
    let status = response.status;
    // A page with status 200 comes from something else than a database, such as a login form.
    if status == 204 || (status == 200 && response.body.is_empty()) {
        return Ok(());
    }
    let body = String::from_utf8_lossy(&response.body);
    let reason = format!("status {status}: {:.400}", body.trim());
    match status {
        400 if POINT_ERRORS.iter().any(|error| body.contains(error)) => {
            Err(Failure::Refused(reason))
        }
        // InfluxDB 3 also uses 422 for its limit on databases, which no point can avoid.
        422 if !body.contains("Adding a new database") => Err(Failure::Refused(reason)),
        413 => Err(Failure::Refused(reason)),
        _ => Err(Failure::Unavailable(reason)),
    }
}

/// Returns the URL for writing. Timestamps are in nanoseconds, the default of both APIs.
fn write_url(base: &str, config: &Config) -> Result<String, String> {
    let version_1 = [("db", &config.database), ("rp", &config.retention_policy)];
    let version_2 = [("bucket", &config.bucket), ("org", &config.org)];
    let (path, parameters) = match (&config.bucket, &config.org) {
        (Some(_), _) if version_1.iter().any(|(_, value)| value.is_some()) => {
            return Err("bucket cannot be combined with database or retention_policy".into());
        }
        (Some(_), _) => ("/api/v2/write", version_2),
        (None, Some(_)) => return Err("org needs bucket".into()),
        (None, None) => ("/write", version_1),
    };
    let mut url = format!("{base}{path}");
    for (name, value) in parameters {
        let Some(value) = value else { continue };
        url.push(if url.contains('?') { '&' } else { '?' });
        url.extend([name, "="]);
        for byte in value.bytes() {
            if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
                url.push(byte.into());
            } else {
                // Writing to a string cannot fail.
                let _ = write!(url, "%{byte:02X}");
            }
        }
    }
    Ok(url)
}

fn authorization(config: &Config) -> Result<Option<String>, String> {
    match (&config.token, &config.username, &config.password) {
        (None, None, None) => Ok(None),
        (Some(token), None, None) if token.contains(char::is_control) => {
            Err("token contains a line break or another control character".into())
        }
        (Some(token), None, None) => Ok(Some(format!("Token {token}"))),
        (None, Some(username), Some(password)) => {
            let encoded = BASE64_STANDARD.encode(format!("{username}:{password}"));
            Ok(Some(format!("Basic {encoded}")))
        }
        _ => Err("set either token, or username and password".into()),
    }
}
