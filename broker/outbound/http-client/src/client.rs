//! The client and its pool of connections.

use std::error::Error as _;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_LENGTH, USER_AGENT};
use http::{HeaderValue, Request, Response, StatusCode};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::CaptureConnection;
use hyper_util::rt::TokioExecutor;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::body::Body;
use crate::connector::{ATTEMPT, Attempt, ConnectFailure, Connector};
use crate::error::Error;
use crate::settings::ClientSettings;
use crate::upload::{Receipt, Upload};

/// Maximum size of a response's status line and header. Also the size of the read buffer.
const MAX_HEAD_BYTES: usize = 64 << 10;
const MAX_HEADER_FIELDS: usize = 128;

/// Time limit of a request without a deadline.
const FOREVER: Duration = Duration::from_secs(30 * 365 * 86_400);

const PRODUCT: &str = concat!("dunlin/", env!("CARGO_PKG_VERSION"));

/// HTTP client. Clones share the pool of idle connections.
#[derive(Clone)]
pub struct Client {
    pool: legacy::Client<Connector, Upload>,
    connector: Connector,
}

impl Client {
    /// Creates a client without connecting.
    pub fn new(settings: ClientSettings) -> Self {
        let connector = Connector(Arc::new(settings));
        // The pool gets no timer, which would wake an idle node. It checks the age of a connection before each use.
        let pool = legacy::Client::builder(TokioExecutor::new())
            .pool_idle_timeout(connector.0.max_idle_age)
            .pool_max_idle_per_host(connector.0.max_idle_per_origin)
            .http1_max_buf_size(MAX_HEAD_BYTES)
            .http1_max_headers(MAX_HEADER_FIELDS)
            .build(connector.clone());
        Self { pool, connector }
    }

    /// Sends a request for an absolute URL, and waits for the header of the response. Follows no redirect, and changes to
    /// another connection only if no byte of the request was written.
    ///
    /// A request with a body gets the header field `Content-Length`, even if the body is empty. The deadline covers name
    /// resolution, the connection, TLS and reading the response's body.
    ///
    /// A response that arrives before the end of the request is returned at once, unless it reports a success.
    ///
    /// # Errors
    /// There is no response, or it reports a success for a request that could not be written completely.
    pub async fn send(
        &self,
        request: Request<Option<Bytes>>,
        deadline: Option<std::time::Instant>,
    ) -> Result<Response<Body>, Error> {
        let now = Instant::now();
        let deadline = deadline.map_or(now + FOREVER, Instant::from_std);
        if deadline <= now {
            return Err(Error::TimedOutBeforeSending);
        }
        let settings = &self.connector.0;
        let checked = match settings.address_check {
            Some(_) => Some(self.connector.route(request.uri(), deadline).await?),
            None => None,
        };
        let (request, receipt) = Upload::wrap(self.with_headers(request));
        let mut connection = request.body().connection.clone();
        let response = ATTEMPT.scope(Attempt { deadline, checked }, self.pool.request(request));
        let response = tokio::select! {
            biased;
            response = response => response.map_err(|error| cause_of(&error))?,
            () = expiry(&mut connection, deadline) => return Err(Error::TimedOut),
        };
        let (head, incoming) = response.into_parts();
        let unfinished = match receipt {
            Some(receipt) => settle(receipt, head.status, &connection, deadline).await?,
            None => None,
        };
        let accepts_abrupt_end = settings.accepts_abrupt_end;
        let body = Body::new(&head, incoming, deadline, accepts_abrupt_end, unfinished);
        Ok(Response::from_parts(head, body))
    }

    fn with_headers(&self, request: Request<Option<Bytes>>) -> Request<Bytes> {
        let (mut head, body) = request.into_parts();
        if let Some(body) = &body {
            head.headers.insert(CONTENT_LENGTH, body.len().into());
        }
        if self.connector.0.adds_default_headers {
            for (name, value) in [(USER_AGENT, PRODUCT), (ACCEPT, "*/*")] {
                let value = HeaderValue::from_static(value);
                head.headers.entry(name).or_insert(value);
            }
        }
        Request::from_parts(head, body.unwrap_or_default())
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Client").finish_non_exhaustive()
    }
}

/// Waits for the deadline of a request that has a connection. Until then, the connector watches the deadline, and tells
/// which step was too slow.
async fn expiry(connection: &mut CaptureConnection, deadline: Instant) {
    connection.wait_for_connection_metadata().await;
    sleep_until(deadline).await;
}

/// Handles a response that may have arrived before the end of its request. Returns the receipt of a request that remains
/// unfinished.
async fn settle(
    receipt: Receipt,
    status: StatusCode,
    connection: &CaptureConnection,
    deadline: Instant,
) -> Result<Option<Receipt>, Error> {
    if !receipt.is_empty() {
        return Ok(None);
    }
    if let Some(connection) = &*connection.connection_metadata() {
        connection.poison();
    }
    if !status.is_success() {
        return Ok(Some(receipt));
    }
    // Some servers answer first, and then read the body.
    let written = timeout_at(deadline, receipt).await;
    let written = written.map_err(|_| Error::TimedOut)?;
    written.map_err(|_| Error::Unfinished(status.as_u16()))?;
    Ok(None)
}

fn cause_of(error: &legacy::Error) -> Error {
    let failure = error
        .source()
        .and_then(|cause| cause.downcast_ref::<ConnectFailure>());
    let cause = failure.and_then(|failure| failure.0.lock().take());
    cause.unwrap_or_else(|| Error::from_hyper(error))
}

#[cfg(test)]
mod tests;
