//! Calls the operations that `dunlin-api` declares.

use std::io::{self, BufRead, Read};
use std::marker::PhantomData;
use std::time::Duration;

use dunlin_api::access::STATUS;
use dunlin_api::operation::Events;
use dunlin_api::{ApiRequest, ErrorCode};
use dunlin_http_client::http::StatusCode;
use dunlin_text::percent::encode;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{ApiClient, BodyReader, ChangeError, RESPONSE_BYTES_MAX, error_of};
use crate::arguments::ApiOptions;
use crate::commands::output::{parse, show};
use crate::error::{Error, Result};

/// Maximum number of entries that the API returns for one request.
const PAGE_MAX: usize = 1000;

/// Timeout of liveness probes during an event stream. It is long so that the stream survives a reload that compiles a
/// plugin.
const STREAM_PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Response of the type `R`, as the broker has sent it.
pub struct Answer<R> {
    /// Includes unknown fields. Null if the response is empty.
    pub json: Value,
    response: PhantomData<R>,
}

/// Runs a command that sends one request, and [shows](Answer::show) the response.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn call_and_show<R: DeserializeOwned>(
    options: &ApiOptions,
    request: impl Into<ApiRequest<(), R>>,
    describe: impl FnOnce(R) -> String,
) -> Result<()> {
    let answer = ApiClient::new(options)?.ask(request)?;
    answer.show(options, describe)
}

// All these methods fail if the broker cannot be reached. All but `attempt` also fail if it returns an error.
impl ApiClient {
    /// Sends a request, and reads the response.
    pub fn call<R: DeserializeOwned>(&self, request: impl Into<ApiRequest<(), R>>) -> Result<R> {
        self.ask(request)?.parse()
    }

    /// Sends a request, and returns the response unread.
    pub fn ask<R>(&self, request: impl Into<ApiRequest<(), R>>) -> Result<Answer<R>> {
        let (_, answer) = self.attempt(request)?;
        answer.unless_error()
    }

    /// Sends a request. Returns the HTTP status and the response, which may be an error.
    pub fn attempt<R>(
        &self,
        request: impl Into<ApiRequest<(), R>>,
    ) -> Result<(StatusCode, Answer<R>)> {
        let request = request.into();
        let method = request.contract.method;
        let (status, answer) = self.send(method, request.target(), request.json())?;
        let text = self.read_body(answer)?;
        if text.is_empty() && status.is_success() {
            return Ok((status, Answer::new(Value::Null)));
        }
        let json: Value =
            serde_json::from_str(&text).map_err(|_| self.unexpected_response(status, &text))?;
        if ErrorCode::of_response(status.as_u16(), &json) == ErrorCode::Starting {
            return Err(self.unexpected_response(status, &text));
        }
        Ok((status, Answer::new(json)))
    }

    /// Requests pages until there are no more or `limit` entries have arrived. Returns the last page, with the entries
    /// of all pages in its field `list`.
    pub fn pages<R>(
        &self,
        request: &ApiRequest<(), R>,
        list: &str,
        limit: usize,
    ) -> Result<Answer<R>> {
        self.pages_after(request, list, limit, None)
    }

    /// Like [`pages`](Self::pages), but starts at the cursor `after`.
    pub fn pages_after<R>(
        &self,
        request: &ApiRequest<(), R>,
        list: &str,
        limit: usize,
        after: Option<&str>,
    ) -> Result<Answer<R>> {
        let mut entries = Vec::new();
        let mut page = json!({ "next": after });
        while entries.len() < limit {
            let count = (limit - entries.len()).min(PAGE_MAX);
            let next = request.clone().with("limit", count);
            let next = next.with_optional("after", page["next"].as_str());
            let version = page.get("version").cloned();
            page = self.ask(next)?.json;
            // Reports the version of the first page, so that `--if-version` also detects changes made between two
            // pages.
            if let Some(version) = version {
                page["version"] = version;
            }
            entries.extend(page[list].as_array().into_iter().flatten().cloned());
            if page["next"].is_null() {
                break;
            }
        }
        page[list] = entries.into();
        Ok(Answer::new(page))
    }

    /// Like [`ask`](Self::ask), but the error tells whether the broker may have made the change.
    pub fn change<R>(&self, request: ApiRequest<(), R>) -> Result<Answer<R>, ChangeError> {
        let (status, answer) = self.attempt(request).map_err(ChangeError::Unconfirmed)?;
        match (status.as_u16(), error_of(&answer.json)) {
            (200, None) => Ok(answer),
            (400..500 | 503 | 507, Some(error)) => Err(ChangeError::Refused(error)),
            (_, error) => Err(ChangeError::Unconfirmed(
                error.unwrap_or_else(|| Error::new(status)),
            )),
        }
    }

    /// Sends a request that deletes something. Returns whether it existed.
    pub fn delete(&self, request: ApiRequest<(), ()>) -> Result<bool> {
        let (status, answer) = self.attempt(request)?;
        match error_of(&answer.json) {
            Some(_) if status == StatusCode::NOT_FOUND => Ok(false),
            Some(error) => Err(error),
            None => Ok(true),
        }
    }

    /// Sends a request, and returns a reader for the body of the response.
    pub fn download<R>(&self, request: impl Into<ApiRequest<(), R>>) -> Result<BodyReader> {
        let request = request.into();
        let (status, answer) = self.send(request.contract.method, request.target(), None)?;
        if status != StatusCode::OK {
            let mut text = String::new();
            // A truncated response is good enough for an error message.
            let _ = answer.take(RESPONSE_BYTES_MAX).read_to_string(&mut text);
            return Err(self.unexpected_response(status, &text));
        }
        Ok(answer)
    }

    /// Returns the server-sent events, until the broker closes the stream. Each one is an object with the fields
    /// `event` and `data`.
    pub fn subscribe<E>(
        &self,
        request: &ApiRequest<(), Events<E>>,
    ) -> Result<impl Iterator<Item = Result<Value>>> {
        let answer = self.download::<Events<E>>(request.clone())?;
        let mut name = String::new();
        let liveness = &answer.get_ref().liveness;
        liveness.set_probe_timeout(Some(STREAM_PROBE_TIMEOUT));
        // A broker that exits sends no final HTTP chunk, so an unexpected EOF is a normal end of the event stream.
        let lines = answer.lines().take_while(
            |line| !matches!(line, Err(error) if error.kind() == io::ErrorKind::UnexpectedEof),
        );
        Ok(lines.filter_map(move |line| {
            let line = match line {
                Ok(line) => line,
                Err(error) => return Some(Err(self.endpoint.explain_connection_failure(&error))),
            };
            if let Some(event) = line.strip_prefix("event: ") {
                name = event.to_owned();
            }
            let data: Value = serde_json::from_str(line.strip_prefix("data: ")?).ok()?;
            let name = std::mem::take(&mut name);
            if name == "error" {
                return error_of(&data).map(Err);
            }
            Some(Ok(json!({ "event": name, "data": data })))
        }))
    }

    /// Returns a link to the dashboard, which logs the browser in if necessary.
    pub fn dashboard_url(&self) -> Result<String> {
        // This request finds out whether the broker is reachable, and which admin token it accepts.
        self.ask(STATUS)?;
        let url = self.endpoint.url();
        // The token is in the fragment after `#`, which browsers don't send to the server.
        Ok(match self.credentials.token() {
            Some(token) => format!("{url}#token={}", encode(&token)),
            None => url,
        })
    }
}

impl<R> Answer<R> {
    fn new(json: Value) -> Self {
        Answer {
            json,
            response: PhantomData,
        }
    }

    /// Fails with the error in the response, if it has one.
    pub fn unless_error(self) -> Result<Self> {
        error_of(&self.json).map_or(Ok(self), Err)
    }
}

impl<R: DeserializeOwned> Answer<R> {
    /// Reads the response. Fails if a known field has another type than expected.
    pub fn parse(&self) -> Result<R> {
        parse(&self.json)
    }

    /// Prints the response with [`show`]. Warns if it is only a page of a list, which JSON shows in no footer.
    pub fn show(&self, options: &ApiOptions, describe: impl FnOnce(R) -> String) -> Result<()> {
        if options.json && self.json["next"].is_string() {
            eprintln!("Warning: the list is incomplete; use --limit to show more");
        }
        show(options, &self.json, describe)
    }
}
