//! TCP connections, optionally with TLS, to the addresses in the plugin's grants.
//!
//! Needs [`Import::Tcp`](crate::Import::Tcp). Works only in [`Auth`](crate::Auth) and
//! [`Connector`](crate::Connector) plugins.

use std::{fmt, time::Duration};

use crate::{clock, host};

pub use crate::calls::TcpError as Error;

/// Smallest amount of data that a buffered read asks the broker for.
const READ_BYTES: usize = 64 << 10;

/// Maximum number of reads in [`Connection::is_closed`].
const MAX_PROBES: usize = 16;

/// Open connection with a buffer for reading. It is closed when it is dropped.
///
/// After an error other than a timeout while reading, drop it and connect again.
pub struct Connection {
    stream: host::Stream,
    timeout: Duration,
    buffer: Vec<u8>,
    /// Number of bytes at the start of `buffer` that have been returned.
    consumed: usize,
}

impl Connection {
    /// Connects to a host name or an IP address. The timeout also applies to each later operation.
    ///
    /// # Errors
    /// If the address is not granted or cannot be reached.
    pub fn connect(host: &str, port: u16, timeout: Duration) -> Result<Connection, Error> {
        Ok(Connection {
            stream: host::Stream::connect(host, port, milliseconds(timeout))?,
            timeout,
            buffer: Vec::new(),
            consumed: 0,
        })
    }

    /// Sets the timeout of each later operation. With zero, reading only returns data that has
    /// already arrived.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Performs a TLS handshake and encrypts all further data. The broker verifies the server's
    /// certificate.
    ///
    /// # Errors
    /// If the handshake fails, or the server has sent data that hasn't been read.
    pub fn start_tls(&mut self) -> Result<(), Error> {
        // Otherwise, injected plain text would appear to have arrived through TLS.
        if !self.buffered().is_empty() {
            return Err(Error::Failed(
                "the server sent unexpected data before the TLS handshake".into(),
            ));
        }
        self.stream.start_tls(milliseconds(self.timeout))
    }

    /// Sends all bytes. Writes are not buffered, so send many requests with one call.
    ///
    /// # Errors
    /// If the connection fails or times out. The server may have received any part of the bytes.
    pub fn write_all(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.stream.write(bytes, milliseconds(self.timeout))
    }

    /// Waits for data and returns at most `max_bytes`. Returns no bytes if the server has closed the
    /// connection.
    ///
    /// # Errors
    /// If the connection fails or times out.
    pub fn read(&mut self, max_bytes: usize) -> Result<Vec<u8>, Error> {
        if self.buffered().is_empty() && max_bytes > 0 {
            return self.receive(max_bytes, self.timeout);
        }
        Ok(self.take(max_bytes.min(self.buffered().len())))
    }

    /// Returns exactly `count` bytes. Limit a `count` that comes from the server.
    ///
    /// # Errors
    /// If the connection fails, is closed or times out. After a timeout, partial data stays in the
    /// buffer.
    pub fn read_exact(&mut self, count: usize) -> Result<Vec<u8>, Error> {
        let mut deadline = None;
        while self.buffered().len() < count {
            self.fill(count - self.buffered().len(), &mut deadline)?;
        }
        Ok(self.take(count))
    }

    /// Returns the next line without its `\n` or `\r\n`.
    ///
    /// # Errors
    /// If the line is longer than `max_bytes`, or the connection fails, is closed or times out.
    /// After a timeout, partial data stays in the buffer.
    pub fn read_line(&mut self, max_bytes: usize) -> Result<Vec<u8>, Error> {
        let too_long = || {
            Error::Failed(format!(
                "the server sent a line of more than {max_bytes} bytes"
            ))
        };
        let (mut searched, mut deadline) = (0, None);
        let end = loop {
            let buffered = self.buffered();
            if let Some(offset) = buffered[searched..].iter().position(|&byte| byte == b'\n') {
                break searched + offset;
            }
            searched = buffered.len();
            // The last byte may be the `\r` of the line ending.
            if searched.saturating_sub(1) > max_bytes {
                return Err(too_long());
            }
            self.fill(READ_BYTES, &mut deadline)?;
        };
        let mut line = self.take(end + 1);
        line.pop();
        line.pop_if(|last| *last == b'\r');
        if line.len() > max_bytes {
            Err(too_long())
        } else {
            Ok(line)
        }
    }

    /// Returns whether the connection has failed or the server has closed it, without waiting. Call
    /// it before reusing an idle connection. Data that has arrived can still be read.
    pub fn is_closed(&mut self) -> bool {
        for _ in 0..MAX_PROBES {
            match self.receive(READ_BYTES, Duration::ZERO) {
                Err(Error::TimedOut) => return false,
                Ok(bytes) if !bytes.is_empty() => self.append(bytes),
                _ => return true,
            }
        }
        false
    }

    fn buffered(&self) -> &[u8] {
        &self.buffer[self.consumed..]
    }

    fn take(&mut self, count: usize) -> Vec<u8> {
        if self.consumed == 0 && count == self.buffer.len() {
            return std::mem::take(&mut self.buffer);
        }
        self.consumed += count;
        self.buffer[self.consumed - count..self.consumed].to_vec()
    }

    /// Adds data to the buffer. The first call of an operation sets `deadline`, so that a slow
    /// server cannot extend the timeout.
    fn fill(&mut self, wanted: usize, deadline: &mut Option<Duration>) -> Result<(), Error> {
        let now = clock::monotonic();
        let deadline = *deadline.get_or_insert(now.saturating_add(self.timeout));
        let bytes = self.receive(wanted.max(READ_BYTES), deadline.saturating_sub(now))?;
        if bytes.is_empty() {
            return Err(Error::Failed("the server closed the connection".into()));
        }
        self.append(bytes);
        Ok(())
    }

    fn append(&mut self, bytes: Vec<u8>) {
        if self.buffered().is_empty() {
            self.buffer = bytes;
        } else {
            self.buffer.drain(..self.consumed);
            self.buffer.extend_from_slice(&bytes);
        }
        self.consumed = 0;
    }

    fn receive(&mut self, max_bytes: usize, timeout: Duration) -> Result<Vec<u8>, Error> {
        let max_bytes = u32::try_from(max_bytes).unwrap_or(u32::MAX);
        self.stream.read(max_bytes, milliseconds(timeout))
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

/// Splits `HOST:PORT` or `[IPV6]:PORT` into the arguments of [`Connection::connect`].
///
/// # Errors
/// If the address has another form.
pub fn split_address(address: &str) -> Result<(&str, u16), String> {
    let split = || {
        let (host, port) = address.rsplit_once(':')?;
        let host = match host.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']')?,
            None if host.contains(':') => return None,
            None => host,
        };
        let port = port.parse().ok().filter(|&port| port != 0)?;
        (!host.is_empty() && !host.contains(['/', ' '])).then_some((host, port))
    };
    split()
        .ok_or_else(|| format!("invalid address \"{address}\": expected HOST:PORT or [IPV6]:PORT"))
}

/// Converts a timeout to milliseconds. Rounds up, because a timeout of zero doesn't wait.
fn milliseconds(time: Duration) -> u32 {
    u32::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::Server;

    fn connect(server: &Server) -> Connection {
        server.listen("db", 1);
        Connection::connect("db", 1, Duration::from_secs(5)).unwrap()
    }

    #[test]
    fn a_timeout_keeps_partial_data() {
        let server = Server::new()
            .reply("ab")
            .expect("go")
            .reply("c\r\nde")
            .reply("f\ngh");
        let mut connection = connect(&server);
        assert_eq!(connection.read_line(3), Err(Error::TimedOut));
        assert_eq!(connection.read_exact(3), Err(Error::TimedOut));
        connection.write_all(b"go").unwrap();
        assert_eq!(connection.read_line(3).unwrap(), b"abc");
        assert_eq!(connection.read_exact(4).unwrap(), b"def\n");
        assert_eq!(connection.read(1).unwrap(), b"g");
        assert_eq!(connection.read(9).unwrap(), b"h");
        assert_eq!(server.received(), b"go");
    }

    #[test]
    fn lines_are_limited() {
        for reply in ["abcd\n", "abcde"] {
            let line = connect(&Server::new().reply(reply)).read_line(3);
            assert!(matches!(line, Err(Error::Failed(_))), "{line:?}");
        }
    }

    #[test]
    fn a_closed_connection_is_detected_behind_data() {
        let mut connection = connect(&Server::new().expect("a").reply("bye").close());
        assert!(!connection.is_closed());
        connection.write_all(b"a").unwrap();
        assert!(connection.is_closed());
        assert!(matches!(connection.read_exact(4), Err(Error::Failed(_))));
        assert_eq!(connection.read(9).unwrap(), b"bye");
        assert_eq!(connection.read(9).unwrap(), b"");
    }

    #[test]
    fn tls_refuses_buffered_plain_text() {
        for (reply, accepted) in [("S", true), ("Sinjected", false)] {
            let mut connection = connect(&Server::new().reply(reply));
            assert_eq!(connection.read_exact(1).unwrap(), b"S");
            assert_eq!(connection.start_tls().is_ok(), accepted);
        }
    }

    #[test]
    fn addresses_are_split() {
        assert_eq!(split_address("db.example:5432"), Ok(("db.example", 5432)));
        assert_eq!(split_address("[::1]:1"), Ok(("::1", 1)));
        for invalid in [
            "db",
            ":1",
            "db:",
            "db:0",
            "db:65536",
            "::1:1",
            "[::1:1",
            "tcp://db:1",
        ] {
            assert!(split_address(invalid).is_err(), "{invalid}");
        }
    }
}
