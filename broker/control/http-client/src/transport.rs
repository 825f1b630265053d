//! Resolver and connections for the `ureq` crate, which calls the resolver for each request, and the connector if no
//! connection is idle.

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::Uri;
use ureq::config::Config;
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport,
};

use crate::authorization;
use crate::error::Error;
use crate::route::{Route, host_without_brackets};
use crate::settings::ClientSettings;
use crate::tcp::socket::Socket;
use crate::tcp::stream::Stream;
use crate::tcp::tunnel::connect_tunnel;
use crate::tls::Session;

/// Maximum number of checked addresses to try per connection.
const MAX_CHECKED_ADDRESSES: usize = 8;

/// Resolver and connector of a client.
#[derive(Clone)]
pub(crate) struct Dialer(pub Arc<ClientSettings>);

/// Connection to a server.
pub(crate) struct Connection {
    stream: Stream,
    tls: Option<Session>,
    buffers: LazyBuffers,
    reset_ends_body: bool,
    /// Whether the next write is a part of a request's header. `ureq` writes the header in whole lines, in several parts
    /// if it exceeds the buffer, and separately from the body.
    expects_head: bool,
}

impl Dialer {
    /// Runs the address check, and returns the addresses that have passed it. Returns none if there is no check, or the
    /// proxy resolves the host.
    fn checked_addresses(&self, url: &Uri, deadline: Instant) -> Result<Vec<SocketAddr>, Error> {
        let settings = &self.0;
        let Some(check) = &settings.address_check else {
            return Ok(Vec::new());
        };
        match Route::to(url, settings.proxy.as_ref())? {
            Route::Proxied(tunnel) => {
                check.check_proxied(url, &tunnel.target().host)?;
                Ok(Vec::new())
            }
            Route::Direct(server) => {
                let names = &settings.names;
                let found = names.addresses(&server, deadline, &settings.cancellation)?;
                check.check_direct(url, &Vec::from_iter(found.iter().map(SocketAddr::ip)))?;
                Ok(found)
            }
        }
    }

    fn open(&self, details: &ConnectionDetails) -> Result<Connection, Error> {
        let settings = &self.0;
        let deadline = deadline_of(details.timeout);
        let mut stream = Stream {
            socket: self.open_socket(details, deadline)?,
            deadline,
            watchdog: settings.watchdog.clone(),
        };
        let tls = if details.needs_tls() {
            let tls = settings.tls.as_ref().ok_or(Error::NoTls)?;
            Some(tls.handshake(host_without_brackets(details.uri), &mut stream)?)
        } else {
            None
        };
        if let Some(watchdog) = &settings.watchdog {
            watchdog.on_connected(stream.socket.server())?;
        }
        let config = details.config;
        Ok(Connection {
            stream,
            tls,
            buffers: LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size()),
            reset_ends_body: settings.reset_ends_body,
            expects_head: true,
        })
    }

    fn open_socket(&self, details: &ConnectionDetails, deadline: Instant) -> Result<Socket, Error> {
        let names = &self.0.names;
        let cancellation = &self.0.cancellation;
        let addresses = match Route::to(details.uri, self.0.proxy.as_ref())? {
            Route::Proxied(tunnel) => {
                return connect_tunnel(&tunnel, names, deadline, cancellation);
            }
            // A second lookup could return addresses that have not been checked.
            Route::Direct(_) if self.0.address_check.is_some() => details.addrs.to_vec(),
            Route::Direct(server) => names.addresses(&server, deadline, cancellation)?,
        };
        let Some(timeout) = self.0.connect_timeout else {
            return Socket::connect(&addresses, deadline, cancellation);
        };
        let limit = Instant::now() + timeout * addresses.len() as u32;
        match Socket::connect(&addresses, limit.min(deadline), cancellation) {
            Err(Error::TimedOut) if limit < deadline => {
                let error = io::Error::new(ErrorKind::TimedOut, "connection timed out");
                // Without an address, the error is `NoAddress`.
                Err(Error::Connect(addresses[0], error))
            }
            result => result,
        }
    }
}

impl Resolver for Dialer {
    fn resolve(
        &self,
        url: &Uri,
        _: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, ureq::Error> {
        let checked = self.checked_addresses(url, deadline_of(timeout));
        let checked = checked.map_err(before_sending)?;
        let mut resolved = self.empty();
        for address in checked.into_iter().take(MAX_CHECKED_ADDRESSES) {
            resolved.push(address);
        }
        Ok(resolved)
    }
}

impl Connector for Dialer {
    type Out = Connection;

    fn connect(
        &self,
        details: &ConnectionDetails,
        _: Option<()>,
    ) -> Result<Option<Connection>, ureq::Error> {
        self.open(details).map(Some).map_err(before_sending)
    }
}

impl Transport for Connection {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        self.stream.deadline = deadline_of(timeout);
        let output = &mut self.buffers.output()[..amount];
        if self.expects_head {
            authorization::restore(output);
            // The empty line is written together with the last field.
            self.expects_head = !output.ends_with(b"\r\n\r\n");
        }
        let written = match &mut self.tls {
            Some(tls) => tls.write_all(&mut self.stream, output),
            None => self.stream.write_all(output),
        };
        written.map_err(|error| Error::from(error).into_ureq())
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        self.stream.deadline = deadline_of(timeout);
        self.expects_head = true;
        let input = self.buffers.input_append_buf();
        let read = match &mut self.tls {
            Some(tls) => tls.read(&mut self.stream, input),
            None => self.stream.read(input),
        };
        let amount = read.map_err(|error| match Error::from(error) {
            // `ureq` ends a body if it can see that the error is a reset.
            Error::Io(error) if self.reset_ends_body => ureq::Error::Io(error),
            error => error.into_ureq(),
        })?;
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    fn is_open(&mut self) -> bool {
        // Servers send nothing on an idle connection, unless they close it.
        matches!(self.stream.socket.try_read(&mut [0]), Ok(None))
    }

    fn is_tls(&self) -> bool {
        self.tls.is_some()
    }
}

/// Converts an error of the lookup, the connection attempt or the TLS handshake.
fn before_sending(error: Error) -> ureq::Error {
    match error {
        Error::TimedOut => Error::TimedOutBeforeSending.into_ureq(),
        error => error.into_ureq(),
    }
}

/// Converts a timeout of the `ureq` crate, which may be infinite, to the deadline of one operation.
fn deadline_of(timeout: NextTimeout) -> Instant {
    const MAX_TIMEOUT: Duration = Duration::from_secs(86_400);
    Instant::now() + MAX_TIMEOUT.min(*timeout.after)
}

impl fmt::Debug for Dialer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Dialer").finish_non_exhaustive()
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Connection({})", self.stream.socket.server())
    }
}
