//! Bodies of responses.

use std::io::{self, Read};

use ureq::BodyReader;

use crate::error::Error;

/// Body of a response, which is received while it is read, and may have no end. The connection returns to the pool once
/// the body has been read completely.
///
/// Reads fail with [`io::ErrorKind::UnexpectedEof`] if the connection ends before the announced length or the last
/// chunk.
pub struct Body(BodyReader<'static>);

impl Body {
    pub(crate) fn new(body: ureq::Body) -> Self {
        Self(body.into_reader())
    }

    /// Reads the whole body.
    ///
    /// # Errors
    /// The body is incomplete, or longer than `max_bytes`.
    pub fn read_at_most(self, max_bytes: usize) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        self.take(max_bytes as u64 + 1).read_to_end(&mut bytes)?;
        if bytes.len() > max_bytes {
            return Err(Error::BodyTooLarge(max_bytes));
        }
        Ok(bytes)
    }
}

impl Read for Body {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(buffer);
        read.map_err(|error| Error::from_ureq(error.into()).into())
    }
}
