//! Sends HTTP requests, follows redirects and reads responses.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Instant;

use dunlin_http_client::{Cancellation, Client, ClientSettings, Error, Waiter, http};
use dunlin_net::client::{NameResolver, OutboundProxy};

use super::allowed_origins::AllowedOrigins;
use super::guard::AddressGuard;
use super::message::{HttpError, IO_PREFIX, Request, Response};
use super::prepared_request::{MAX_HEADER_FIELD_BYTES, MAX_HEADER_FIELDS, PreparedRequest};
use crate::net::error::TcpError;
use crate::net::tls::ClientTls;

/// Maximum number of redirects per request.
pub(super) const MAX_REDIRECTS: usize = 5;

/// Number of idle connections that the origins of one plugin share. The pool only has a limit per origin.
const MAX_IDLE_CONNECTIONS: usize = 32;

/// Maximum number of idle connections to one origin.
const MAX_IDLE_PER_ORIGIN: usize = 16;

const UNANNOUNCED_EMPTY_BODY: &str = "the service closed the connection without a body; if that is intended, let it send `Content-Length: 0`";

/// Connection pool and rules of an HTTP client.
#[derive(Debug)]
pub(super) struct Sender {
    client: Client,
    waiter: Waiter,
    tls: ClientTls,
    grants: Arc<AllowedOrigins>,
    /// Maximum body size of requests and responses.
    max_body_bytes: usize,
}

/// Redirects that a request follows. Others are returned as responses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Redirects {
    All,
    /// Only redirects of requests that change no data, such as `GET`.
    OfSafeMethods,
    /// All except those that drop the body or the query. Status 303 may, because it points to the result of a request
    /// that the server has handled (RFC 9110, 15.4.4).
    OfLogin,
}

impl Sender {
    pub(super) fn new(
        guard: AddressGuard,
        tls: ClientTls,
        proxy: Option<&OutboundProxy>,
        max_body_bytes: usize,
        names: NameResolver,
        cancellation: Cancellation,
    ) -> Self {
        let grants = Arc::clone(&guard.grants);
        let client = Client::new(ClientSettings {
            tls: tls.for_http(),
            proxy: proxy.cloned(),
            address_check: Some(Arc::new(guard)),
            names,
            max_idle_per_origin: idle_per_origin(grants.count()),
            ..ClientSettings::default()
        });
        Self {
            client,
            waiter: Waiter::new(cancellation),
            tls,
            grants,
            max_body_bytes,
        }
    }

    pub(super) fn send(
        &self,
        request: &Request,
        redirects: Redirects,
        deadline: Instant,
    ) -> Result<Response, HttpError> {
        let mut exchange = PreparedRequest::new(request, self.max_body_bytes)?;
        let is_login = redirects == Redirects::OfLogin;
        for _ in 0..=MAX_REDIRECTS {
            let (response, is_delimited) = self.exchange(&exchange, deadline)?;
            if is_login && !is_delimited && is_empty_success(&response) {
                return Err(HttpError::Failed(UNANNOUNCED_EMPTY_BODY.into()));
            }
            if redirects == Redirects::OfSafeMethods && !exchange.method.is_safe() {
                return Ok(response);
            }
            let must_keep_data = is_login && response.status != 303;
            match exchange.follow_redirect(&response)? {
                None => return Ok(response),
                Some(next) if must_keep_data && next.lacks_data_of(&exchange) => {
                    return Ok(response);
                }
                Some(next) => exchange = next,
            }
        }
        Err(HttpError::Failed(format!(
            "more than {MAX_REDIRECTS} redirects"
        )))
    }

    /// Sends a single request, and reads its response. Also returns whether the end of the body can be told from a
    /// lost connection.
    fn exchange(
        &self,
        exchange: &PreparedRequest,
        deadline: Instant,
    ) -> Result<(Response, bool), HttpError> {
        let origin = &exchange.url.origin;
        if self.grants.addresses(origin).is_none() {
            return Err(HttpError::NotGranted(format!(
                "origin {origin} is not allowed"
            )));
        }
        let request = exchange.to_http()?;
        let received = self.waiter.run(async {
            let response = self.client.send(request, Some(deadline)).await?;
            let (head, body) = response.into_parts();
            let is_delimited = body.is_delimited();
            let response = Response {
                status: head.status.as_u16(),
                headers: header_fields(&head.headers)?,
                body: body.read_at_most(self.max_body_bytes).await?,
            };
            Ok((response, is_delimited))
        });
        received.map_err(|error| self.convert(error))
    }

    fn convert(&self, error: Error) -> HttpError {
        match error {
            Error::Denied(denied) => HttpError::NotGranted(denied.0),
            Error::TimedOut | Error::TimedOutBeforeSending => HttpError::TimedOut,
            Error::Io(error) if error.kind() == ErrorKind::TimedOut => HttpError::TimedOut,
            Error::Invalid(_) | Error::BodyTooLarge(_) => HttpError::Failed(error.to_string()),
            Error::Handshake(error) => {
                HttpError::Failed(format!("{IO_PREFIX}{}", self.tls.explain(error)))
            }
            error => HttpError::Failed(format!("{IO_PREFIX}{}", TcpError::from(error))),
        }
    }
}

/// Returns the share of an origin in the idle connections. It is at least one, so that each origin can reuse a connection.
fn idle_per_origin(origins: usize) -> usize {
    (MAX_IDLE_CONNECTIONS / origins.max(1)).clamp(1, MAX_IDLE_PER_ORIGIN)
}

/// Converts the header fields of a response, and returns an error if they exceed a limit.
fn header_fields(headers: &http::HeaderMap) -> Result<Vec<(String, String)>, Error> {
    let count = headers.len();
    if count > MAX_HEADER_FIELDS {
        return Err(Error::Invalid(format!(
            "response has too many header fields ({count})"
        )));
    }
    let mut fields = Vec::with_capacity(count);
    for (name, value) in headers {
        if name.as_str().len() + value.len() > MAX_HEADER_FIELD_BYTES {
            return Err(Error::Invalid(format!(
                "response header field {name} is too long"
            )));
        }
        let value = String::from_utf8_lossy(value.as_bytes()).into_owned();
        fields.push((name.as_str().to_owned(), value));
    }
    Ok(fields)
}

fn is_empty_success(response: &Response) -> bool {
    (200..300).contains(&response.status) && response.body.trim_ascii().is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_share_the_idle_connections() {
        let shares = [0, 1, 2, 3, 32, 256].map(idle_per_origin);
        assert_eq!(shares, [16, 16, 16, 10, 1, 1]);
    }
}
