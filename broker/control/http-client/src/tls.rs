//! TLS connector for the HTTP client.
//!
//! `ureq` has its own TLS support, but it creates a new TLS configuration for each request that has
//! its own deadline, and all requests here have one. This connector creates the configuration once,
//! so that TLS sessions can be resumed.

use std::fmt;
use std::io::{self, Read, Write};

use rustls::{ClientConnection, StreamOwned};
use ureq::Error;
use ureq::unversioned::transport::time::{Duration, Instant};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout, Transport,
    TransportAdapter,
};

use super::url::Url;
use crate::net::tls::ClientTls;

/// Establishes TLS on connections to `https` origins.
pub(super) struct TlsConnector(pub(super) ClientTls);

impl TlsConnector {
    fn handshake<In: Transport>(
        &self,
        details: &ConnectionDetails,
        connection: In,
    ) -> Result<TlsTransport, Error> {
        let url = Url::parse(&details.uri.to_string()).map_err(Error::BadUri)?;
        let mut session = self.0.session(&url.origin.host).map_err(io::Error::other)?;
        let mut socket = TransportAdapter::new(connection.boxed(), details.current_time.clone());
        socket.set_timeout(remaining(details));
        let completed = session.complete_io(&mut socket);
        completed.map_err(|error| unwrap_error(self.0.explain(error)))?;
        let config = details.config;
        Ok(TlsTransport {
            buffers: LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size()),
            stream: StreamOwned::new(session, socket),
        })
    }
}

/// Returns the time left for the TLS handshake. `details.timeout` covers the TCP connection as
/// well.
fn remaining(details: &ConnectionDetails) -> NextTimeout {
    let mut timeout = details.timeout;
    if let (Duration::Exact(after), Instant::Exact(connect_start), Instant::Exact(now)) =
        (timeout.after, details.now, (details.current_time)())
    {
        timeout.after =
            Duration::Exact(after.saturating_sub(now.saturating_duration_since(connect_start)));
    }
    timeout
}

impl<In: Transport> Connector<In> for TlsConnector {
    type Out = Either<In, TlsTransport>;

    fn connect(
        &self,
        details: &ConnectionDetails,
        chained: Option<In>,
    ) -> Result<Option<Self::Out>, Error> {
        let Some(connection) = chained else {
            return Ok(None);
        };
        if details.needs_tls() {
            self.handshake(details, connection).map(Either::B).map(Some)
        } else {
            Ok(Some(Either::A(connection)))
        }
    }
}

/// TLS connection of the HTTP client.
pub(super) struct TlsTransport {
    buffers: LazyBuffers,
    stream: StreamOwned<ClientConnection, TransportAdapter>,
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(timeout);
        let output = &self.buffers.output()[..amount];
        self.stream.write_all(output).map_err(unwrap_error)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let read = self.stream.read(self.buffers.input_append_buf());
        let amount = read.map_err(|error| match error.kind() {
            // The connection was closed without `close_notify`, so an attacker may have truncated
            // the response. Reporting an end of file here would mark the end of the body.
            io::ErrorKind::UnexpectedEof => Error::from(io::Error::new(
                io::ErrorKind::InvalidData,
                "connection closed without close_notify",
            )),
            _ => unwrap_error(error),
        })?;
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

/// Extracts the `ureq` error that the TLS library has wrapped in an I/O error.
fn unwrap_error(error: io::Error) -> Error {
    match error.downcast::<Error>() {
        Ok(inner) => inner,
        Err(error) => Error::from(error),
    }
}

impl fmt::Debug for TlsConnector {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Tls").finish_non_exhaustive()
    }
}

impl fmt::Debug for TlsTransport {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let inner = self.stream.sock.inner();
        out.debug_struct("TlsTransport")
            .field("inner", inner)
            .finish()
    }
}
