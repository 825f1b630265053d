//! Body of a response of the HTTP API.

use std::io::{self, ErrorKind, Read};
use std::sync::Arc;

use dunlin_http_client::Body;

use super::api_liveness::Liveness;

/// Body whose reads fail with [`ErrorKind::UnexpectedEof`] if the connection ends before it is complete, and with
/// [`ErrorKind::TimedOut`] if the broker is frozen.
pub struct ResponseBody {
    pub body: Body,
    pub liveness: Arc<Liveness>,
}

impl Read for ResponseBody {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.body.read(buffer).map_err(|error| match error.kind() {
            kind @ ErrorKind::UnexpectedEof => {
                io::Error::new(kind, "the broker has closed the connection")
            }
            _ => error,
        })
    }
}
