//! Non-blocking TCP socket, whose waits end at a deadline or on cancellation.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Instant;

use dunlin_http_client::{Cancellation, Error};
use dunlin_os::socket::{LocalStream, PollFlags, wait};

/// Connected socket.
#[derive(Debug)]
pub(super) struct Socket {
    stream: TcpStream,
    cancellation: Cancellation,
    cancellation_pipe: Arc<LocalStream>,
}

impl Socket {
    /// Takes a stream that is non-blocking.
    pub fn new(stream: TcpStream, cancellation: &Cancellation) -> Result<Self, Error> {
        Ok(Self {
            stream,
            cancellation: cancellation.clone(),
            cancellation_pipe: cancellation.pipe()?,
        })
    }

    /// Waits until the socket is ready for one of the `events` or has failed.
    pub fn wait(&self, events: PollFlags, deadline: Instant) -> Result<(), Error> {
        loop {
            self.check_cancellation()?;
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Err(Error::TimedOut);
            }
            if wait(&self.stream, events, &self.cancellation_pipe, remaining)? {
                return Ok(());
            }
        }
    }

    /// Returns an error after cancellation.
    pub fn check_cancellation(&self) -> Result<(), Error> {
        self.cancellation.check()
    }

    /// Reads data that has already arrived. Returns `None` if there is none, and 0 at the end of
    /// the stream.
    pub fn try_read(&self, buffer: &mut [u8]) -> Result<Option<usize>, Error> {
        if_ready((&self.stream).read(buffer))
    }

    /// Writes as much as the system accepts without waiting. Returns `None` if its buffer is full.
    pub fn try_write(&self, bytes: &[u8]) -> Result<Option<usize>, Error> {
        if_ready((&self.stream).write(bytes))
    }

    /// Returns the non-blocking stream.
    pub fn stream(&self) -> &TcpStream {
        &self.stream
    }
}

/// Converts the result of a non-blocking operation. Returns `None` if it has to be repeated.
pub(super) fn if_ready(result: io::Result<usize>) -> Result<Option<usize>, Error> {
    use io::ErrorKind::{Interrupted, WouldBlock};
    match result {
        Ok(count) => Ok(Some(count)),
        Err(error) if matches!(error.kind(), WouldBlock | Interrupted) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
