//! Blocking reads and writes on a socket.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dunlin_os::socket::PollFlags;

use super::socket::Socket;
use crate::error::Error;

/// Decides how long to wait for a server, if a deadline cannot express that. An error of a method ends the request.
pub trait Watchdog: Send + Sync {
    /// Returns the time between the calls of [`on_silence`](Self::on_silence).
    fn interval(&self) -> Duration;

    /// Is called for a new connection after its TLS handshake, before the request is sent.
    fn on_connected(&self, server: SocketAddr) -> io::Result<()>;

    /// Is called repeatedly while a read or write waits. `silence` is the time since it began.
    fn on_silence(&self, server: SocketAddr, silence: Duration) -> io::Result<()>;
}

/// Socket whose reads and writes wait until a deadline or the cancellation. Their errors convert to [`Error`].
pub(crate) struct Stream {
    pub socket: Socket,
    pub deadline: Instant,
    pub watchdog: Option<Arc<dyn Watchdog>>,
}

impl Stream {
    fn wait(&self, events: PollFlags) -> Result<(), Error> {
        let Some(watchdog) = &self.watchdog else {
            return self.socket.wait(events, self.deadline);
        };
        let start = Instant::now();
        loop {
            let next_call = Instant::now() + watchdog.interval();
            match self.socket.wait(events, next_call.min(self.deadline)) {
                Err(Error::TimedOut) if next_call < self.deadline => {
                    watchdog.on_silence(self.socket.server(), start.elapsed())?;
                }
                result => return result,
            }
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            self.wait(PollFlags::IN)?;
            if let Some(count) = self.socket.try_read(buffer)? {
                return Ok(count);
            }
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.socket.check_cancellation()?;
        loop {
            if let Some(count) = self.socket.try_write(bytes)? {
                return Ok(count);
            }
            self.wait(PollFlags::OUT)?;
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
