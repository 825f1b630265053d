//! Bodies of responses.

use bytes::Bytes;
use http::header::TRANSFER_ENCODING;
use http::response::Parts;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use tokio::time::{Instant, timeout_at};

use crate::error::Error;
use crate::upload::Receipt;

/// Body of a response, which is received while it is read, and may have no end. The connection returns to the pool once
/// the body has been read completely.
pub struct Body {
    incoming: Incoming,
    deadline: Instant,
    is_delimited: bool,
    /// Whether a broken connection is the end of the body instead of an error.
    may_end_abruptly: bool,
    /// Receipt of a request that the server has refused before its end. Dropping it closes the connection.
    _unfinished: Option<Receipt>,
}

impl Body {
    pub(crate) fn new(
        head: &Parts,
        incoming: Incoming,
        deadline: Instant,
        accepts_abrupt_end: bool,
        unfinished: Option<Receipt>,
    ) -> Self {
        let coding = head.headers.get(TRANSFER_ENCODING);
        let is_chunked =
            coding.is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(b"chunked"));
        let is_delimited = is_chunked || incoming.size_hint().exact().is_some();
        // A server that closes a connection with unread data resets it. Its refusal stands all the same.
        let is_refusal = head.status.as_u16() >= 400;
        let may_end_abruptly = if is_delimited {
            is_refusal && unfinished.is_some()
        } else {
            is_refusal || accepts_abrupt_end
        };
        Self {
            incoming,
            deadline,
            is_delimited,
            may_end_abruptly,
            _unfinished: unfinished,
        }
    }

    /// Returns whether the end of the body can be told from a lost connection (RFC 9112, 6.3).
    pub fn is_delimited(&self) -> bool {
        self.is_delimited
    }

    /// Returns the next part of the body, or `None` at its end.
    ///
    /// # Errors
    /// The body is incomplete, or the deadline of the request has passed.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        let frame = timeout_at(self.deadline, self.incoming.frame()).await;
        match frame.map_err(|_| Error::TimedOut)?.transpose() {
            // Only trailer fields are not data, and they come last.
            Ok(frame) => Ok(frame.and_then(|frame| frame.into_data().ok())),
            Err(_) if self.may_end_abruptly => Ok(None),
            Err(error) => Err(Error::from_hyper(&error)),
        }
    }

    /// Reads the whole body.
    ///
    /// # Errors
    /// The body is incomplete or longer than `max_bytes`, or the deadline of the request has passed.
    pub async fn read_at_most(mut self, max_bytes: usize) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        while let Some(chunk) = self.chunk().await? {
            if bytes.len() + chunk.len() > max_bytes {
                return Err(Error::BodyTooLarge(max_bytes));
            }
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes)
    }
}
