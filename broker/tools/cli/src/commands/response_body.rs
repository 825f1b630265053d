//! Body of a response of the HTTP API.

use std::io::{self, ErrorKind, Read};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use dunlin_http_client::{Body, Error, Waiter};

use super::api_liveness::Liveness;

/// Body whose reads fail with [`ErrorKind::UnexpectedEof`] if the connection ends before it is complete, and with
/// [`ErrorKind::TimedOut`] if the broker is frozen.
pub struct ResponseBody {
    body: Body,
    /// Part of the last chunk that hasn't been read.
    unread: Bytes,
    waiter: Waiter,
    pub liveness: Arc<Liveness>,
}

impl ResponseBody {
    /// Creates a reader for a body that `waiter` has requested.
    pub fn new(body: Body, waiter: Waiter, liveness: Arc<Liveness>) -> Self {
        Self {
            body,
            unread: Bytes::new(),
            waiter,
            liveness,
        }
    }
}

impl Read for ResponseBody {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            self.unread = match self.waiter.run(self.body.chunk()) {
                Ok(Some(chunk)) => chunk,
                Ok(None) => return Ok(0),
                Err(Error::Truncated) => {
                    let text = "the broker has closed the connection";
                    return Err(io::Error::new(ErrorKind::UnexpectedEof, text));
                }
                Err(error) => return Err(error.into()),
            };
        }
        (&mut self.unread).reader().read(buffer)
    }
}
