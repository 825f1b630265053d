//! TLS for `https` URLs.
//!
//! `ureq` has its own TLS support, but it takes no rustls configuration, and creates a new one for each request that
//! has its own deadline. With one configuration, TLS sessions can be resumed.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};

use crate::error::Error;
use crate::tcp::stream::Stream;

/// TLS settings of a client.
#[derive(Clone, Debug)]
pub struct Tls {
    pub config: Arc<ClientConfig>,
    /// Name to send and to verify instead of the URL's host.
    pub server_name: Option<ServerName<'static>>,
    /// Whether a connection must end with `close_notify`. Otherwise, an attacker can truncate a body that has neither a
    /// length nor chunks.
    pub requires_close_notify: bool,
}

impl Tls {
    /// Creates settings that verify the URL's host, and don't require `close_notify`, which many servers omit.
    pub fn new(config: Arc<ClientConfig>) -> Self {
        Self {
            config,
            server_name: None,
            requires_close_notify: false,
        }
    }

    pub(crate) fn handshake(&self, host: &str, stream: &mut Stream) -> Result<Session, Error> {
        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => ServerName::try_from(host.to_owned())
                .map_err(|error| Error::Handshake(io::Error::other(error)))?,
        };
        let mut connection = ClientConnection::new(Arc::clone(&self.config), name)
            .map_err(|error| Error::Handshake(io::Error::other(error)))?;
        match connection.complete_io(stream).map_err(Error::from) {
            Ok(_) => Ok(Session {
                connection,
                requires_close_notify: self.requires_close_notify,
            }),
            Err(Error::Io(error)) => Err(Error::Handshake(error)),
            Err(error) => Err(error),
        }
    }
}

/// TLS state of a connection.
pub(crate) struct Session {
    connection: ClientConnection,
    requires_close_notify: bool,
}

impl Session {
    pub(crate) fn write_all(&mut self, stream: &mut Stream, bytes: &[u8]) -> io::Result<()> {
        let mut encrypted = rustls::Stream::new(&mut self.connection, stream);
        encrypted.write_all(bytes)?;
        // Only flushing reports an error of the last write.
        encrypted.flush()
    }

    pub(crate) fn read(&mut self, stream: &mut Stream, buffer: &mut [u8]) -> io::Result<usize> {
        match rustls::Stream::new(&mut self.connection, stream).read(buffer) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                if self.requires_close_notify {
                    // `ureq` would take `UnexpectedEof` for the end of the body.
                    let text = "connection closed without close_notify";
                    return Err(io::Error::new(ErrorKind::InvalidData, text));
                }
                Ok(0)
            }
            result => result,
        }
    }
}
