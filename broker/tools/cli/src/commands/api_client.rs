//! Client for the HTTP API of a running broker. Commands use it through [`calls`].

pub mod calls;

use std::cell::Cell;
use std::io::{self, BufReader, Read};
use std::sync::Arc;
use std::time::Duration;

use dunlin_api::ErrorCode;
use dunlin_config::TokenSecret;
use dunlin_http_client::http::StatusCode;
use dunlin_http_client::http::header::{AUTHORIZATION, CONTENT_TYPE};
use serde_json::Value;

use crate::arguments::ApiOptions;
use crate::commands::api_endpoint::ApiEndpoint;
use crate::commands::api_liveness::Liveness;
use crate::commands::api_lookup::{BrokerLookup, find_broker};
use crate::commands::credentials::Credentials;
use crate::commands::response_body::ResponseBody;
use crate::error::{Context, Error, Result, format_err};

/// Maximum size of a response in bytes.
const RESPONSE_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Maximum length of the path and query of a request.
const PATH_BYTES_MAX: usize = 65_534;

/// Reader for the body of a response.
type BodyReader = BufReader<ResponseBody>;

/// Client for the HTTP API of a broker, with its address and credentials.
pub struct ApiClient {
    endpoint: ApiEndpoint,
    credentials: Credentials,
    /// Whether the broker has answered a request of this client.
    has_answered: Cell<bool>,
    /// Time for which requests ask the broker to wait before it answers.
    wait: Duration,
}

/// Failure of a request that changes something.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// The request failed, and the broker changed nothing.
    #[error("{0}")]
    Refused(Error),
    /// The broker didn't confirm the change, but may have made it.
    #[error("{0}")]
    Unconfirmed(Error),
}

impl ApiClient {
    /// Creates a client for the broker selected by `options`, or else for the local one, using the
    /// address from its configuration. Without a configuration, uses another node on this machine
    /// if the one at the default address doesn't answer.
    ///
    /// # Errors
    /// The configuration is invalid or disables the HTTP API.
    pub fn new(options: &ApiOptions) -> Result<ApiClient> {
        Self::find(options, BrokerLookup::AnyNode)
    }

    /// Like [`new`](Self::new), but never falls back to another node on this machine.
    ///
    /// # Errors
    /// The configuration is invalid or disables the HTTP API.
    pub fn for_one_node(options: &ApiOptions) -> Result<ApiClient> {
        Self::find(options, BrokerLookup::OneNode)
    }

    /// Like [`new`](Self::new), but ignores an invalid configuration file with a warning, because a running broker
    /// keeps its previous configuration. The defaults may select another broker, so use this only to read the status.
    ///
    /// # Errors
    /// The environment contains invalid settings, or disables the HTTP API.
    pub fn new_ignoring_invalid_config(options: &ApiOptions) -> Result<Self> {
        Self::find(options, BrokerLookup::DespiteInvalidFile)
    }

    /// Creates a client for health checks, which need no token.
    pub fn without_token(endpoint: ApiEndpoint) -> Self {
        ApiClient {
            endpoint,
            credentials: Credentials::new(None, Default::default),
            has_answered: Cell::new(false),
            wait: Duration::ZERO,
        }
    }

    /// Extends the time limit for responses, for requests that ask the broker to wait.
    #[must_use]
    pub fn with_wait(self, wait: Duration) -> Self {
        ApiClient { wait, ..self }
    }

    fn find(options: &ApiOptions, lookup: BrokerLookup) -> Result<Self> {
        let (endpoint, credentials) = find_broker(options, lookup)?;
        Ok(ApiClient {
            endpoint,
            credentials,
            has_answered: Cell::new(false),
            wait: Duration::ZERO,
        })
    }

    /// Returns the text of `/readyz`.
    ///
    /// # Errors
    /// The broker cannot be reached or is not ready.
    pub fn readiness(&self) -> Result<String> {
        let (status, answer) = self.send_once("GET", "/readyz", None, None)?;
        let text = self.read_body(answer)?;
        if status == StatusCode::OK && text.starts_with("ok") {
            Ok(text.trim_end().to_owned())
        } else {
            Err(self.unexpected_response(status, &text))
        }
    }

    /// Sends a request, and retries with the next admin token if the broker rejects the current
    /// one. Returns the status and a reader for the body.
    fn send(
        &self,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(StatusCode, BodyReader)> {
        let path = format!("/api/v1/{path}");
        loop {
            let token = self.credentials.token();
            let (status, answer) = self.send_once(method, &path, body, token.as_deref())?;
            if status != StatusCode::UNAUTHORIZED {
                return Ok((status, answer));
            }
            // The general answer for an unknown token is written for HTTP clients.
            let body: Value = serde_json::from_reader(answer).unwrap_or_default();
            let reason = dunlin_api::Error::read(status.as_u16(), &body)
                .filter(|error| error.code != ErrorCode::TokenRequired)
                .map(|error| error.error);
            self.credentials
                .reject(token, &self.endpoint.address, reason.as_deref())?;
        }
    }

    /// Sends a request for an absolute path, without retries. Returns the status and a reader
    /// for the body.
    fn send_once(
        &self,
        method: &str,
        path: &str,
        body: Option<&Value>,
        token: Option<&str>,
    ) -> Result<(StatusCode, BodyReader)> {
        if path.len() > PATH_BYTES_MAX {
            return Err(self.path_too_long());
        }
        let mut request = self.endpoint.request(method, path)?;
        request = request.header(CONTENT_TYPE, "application/json");
        if let Some(token) = token {
            TokenSecret::check_characters(token).context("admin token")?;
            // As text, only ASCII would be accepted.
            request = request.header(AUTHORIZATION, format!("Bearer {token}").into_bytes());
        }
        let body = body.map_or(String::new(), Value::to_string);
        let request = request.body(Some(body.into()))?;
        let liveness = Arc::new(Liveness::new(
            method != "GET",
            self.has_answered.get(),
            self.wait,
        ));
        let (head, body) = self.endpoint.send(&request, liveness)?.into_parts();
        self.has_answered.set(true);
        Ok((head.status, BufReader::new(body)))
    }

    fn read_body(&self, answer: impl Read) -> Result<String> {
        io::read_to_string(answer.take(RESPONSE_BYTES_MAX))
            .map_err(|error| self.endpoint.explain_connection_failure(&error))
    }

    /// Creates the error for a response that isn't the JSON expected from the HTTP API.
    fn unexpected_response(&self, status: StatusCode, text: &str) -> Error {
        let address = &self.endpoint.address;
        let not_ready = |why: &str| format_err!("the broker at {address} is not ready: {why}");
        let body: Value = serde_json::from_str(text).unwrap_or_default();
        match dunlin_api::Error::read(status.as_u16(), &body) {
            _ if status == StatusCode::URI_TOO_LONG => self.path_too_long(),
            Some(error) if error.code == ErrorCode::Starting => not_ready(&error.error),
            Some(error) => Error::new(error.error),
            None if status == StatusCode::SERVICE_UNAVAILABLE => not_ready(text.trim_end()),
            None => self.endpoint.not_a_broker(&status.to_string()),
        }
    }

    fn path_too_long(&self) -> Error {
        let address = &self.endpoint.address;
        format_err!(
            "the broker at {address} refused the request because its path is longer than \
             65,534 bytes. Characters other than ASCII letters and digits are encoded with \
             three bytes each"
        )
    }
}

/// Returns the error in a response, if there is one.
fn error_of(answer: &Value) -> Option<Error> {
    dunlin_api::Error::message_in(answer).map(Error::new)
}
