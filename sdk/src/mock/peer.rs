//! Remote end of a TCP connection in native tests.

use std::{
    io::{self, ErrorKind, Read, Write},
    net::TcpStream,
    time::Duration,
};

use crate::calls::TcpError;

/// Largest amount of data that one read from a socket returns.
const MAX_READ_BYTES: usize = 256 << 10;

/// Remote end of a [`Connection`](crate::tcp::Connection). The methods are named from the plugin's
/// point of view.
///
/// [`Server`](super::Server) follows a script. [`TcpStream`] reaches a real server, without TLS.
pub trait Peer {
    /// Accepts bytes from the plugin.
    ///
    /// # Errors
    /// The plugin gets the error.
    fn write(&mut self, bytes: &[u8], timeout: Duration) -> Result<(), TcpError>;

    /// Returns at most `max_bytes` for the plugin, or no bytes if the connection is closed.
    ///
    /// # Errors
    /// [`TimedOut`](TcpError::TimedOut) if there is no data. The plugin gets the error.
    fn read(&mut self, max_bytes: usize, timeout: Duration) -> Result<Vec<u8>, TcpError>;

    /// Answers the plugin's request to start TLS. Succeeds by default. The mock never encrypts data.
    ///
    /// # Errors
    /// The plugin gets the error.
    fn start_tls(&mut self) -> Result<(), TcpError> {
        Ok(())
    }
}

impl Peer for TcpStream {
    fn write(&mut self, bytes: &[u8], timeout: Duration) -> Result<(), TcpError> {
        let timeout = timeout.max(Duration::from_millis(1));
        self.set_nodelay(true)?;
        self.set_write_timeout(Some(timeout))?;
        Ok(self.write_all(bytes)?)
    }

    fn read(&mut self, max_bytes: usize, timeout: Duration) -> Result<Vec<u8>, TcpError> {
        self.set_nonblocking(timeout.is_zero())?;
        self.set_read_timeout(Some(timeout).filter(|timeout| !timeout.is_zero()))?;
        let mut bytes = vec![0; max_bytes.min(MAX_READ_BYTES)];
        let count = loop {
            match Read::read(self, &mut bytes) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => break result,
            }
        };
        self.set_nonblocking(false)?;
        bytes.truncate(count?);
        Ok(bytes)
    }

    fn start_tls(&mut self) -> Result<(), TcpError> {
        Err(TcpError::Failed(
            "the mock has no TLS for real connections".into(),
        ))
    }
}

impl From<io::Error> for TcpError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::TimedOut | ErrorKind::WouldBlock => TcpError::TimedOut,
            _ => TcpError::Failed(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::{mock, tcp::Connection};

    #[test]
    fn a_socket_is_a_peer() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        mock::real_clock();
        mock::tcp(|host, port| Ok(Box::new(TcpStream::connect((host, port))?)));
        let mut connection =
            Connection::connect("127.0.0.1", port, Duration::from_secs(60)).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        assert!(!connection.is_closed());
        connection.write_all(b"ping").unwrap();
        server.read_exact(&mut [0; 4]).unwrap();
        server.write_all(b"pong\n").unwrap();
        drop(server);
        assert_eq!(connection.read_line(9).unwrap(), b"pong");
        assert_eq!(connection.read(9).unwrap(), b"");
        assert!(connection.is_closed());
    }
}
