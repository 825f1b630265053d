//! Cancellable connections for the `ureq` crate, direct or through an outbound proxy.

use std::net::SocketAddr;
use std::time::Instant;
use std::{fmt, io};

use dunlin_net::client::OutboundProxy;
use dunlin_os::socket::PollFlags;
use ureq::Error;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport,
};

use super::resolve::{deadline_of, denied};
use super::url::Url;
use crate::net::cancellation::Cancellation;
use crate::net::error::TcpError;
use crate::net::lookup::{Lookup, NameResolver};
use crate::net::socket::Socket;
use crate::net::tunnel;

/// Opens the connections that need a proxy, and leaves the others to the next connector.
pub(super) struct TunnelConnector {
    proxy: Option<OutboundProxy>,
    names: NameResolver,
    cancellation: Cancellation,
}

impl TunnelConnector {
    pub(super) fn new(
        proxy: Option<&OutboundProxy>,
        lookup: Lookup,
        cancellation: Cancellation,
    ) -> Self {
        Self {
            proxy: proxy.cloned(),
            names: NameResolver::new(lookup),
            cancellation,
        }
    }
}

impl Connector for TunnelConnector {
    type Out = SocketTransport;

    fn connect(
        &self,
        details: &ConnectionDetails,
        _: Option<()>,
    ) -> Result<Option<SocketTransport>, Error> {
        let origin = Url::parse(&details.uri.to_string())
            .map_err(Error::BadUri)?
            .origin;
        let Some(tunnel) = origin.tunnel(self.proxy.as_ref()) else {
            return Ok(None);
        };
        let socket = tunnel::connect(
            &tunnel,
            &self.names,
            deadline_of(details.timeout),
            &self.cancellation,
        );
        SocketTransport::new(socket, details).map(Some)
    }
}

impl fmt::Debug for TunnelConnector {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("TunnelConnector")
            .field(&self.proxy)
            .finish()
    }
}

/// Opens a direct connection, unless the previous connector has opened a tunnel.
#[derive(Debug)]
pub(super) struct SocketConnector(pub(super) Cancellation);

impl Connector<SocketTransport> for SocketConnector {
    type Out = SocketTransport;

    fn connect(
        &self,
        details: &ConnectionDetails,
        tunnel: Option<SocketTransport>,
    ) -> Result<Option<SocketTransport>, Error> {
        if tunnel.is_some() {
            return Ok(tunnel);
        }
        let port = details.addrs.first().ok_or(Error::HostNotFound)?.port();
        let addresses: Vec<_> = details.addrs.iter().map(SocketAddr::ip).collect();
        let socket = Socket::connect(&addresses, port, deadline_of(details.timeout), &self.0);
        SocketTransport::new(socket, details).map(Some)
    }
}

#[derive(Debug)]
pub(super) struct SocketTransport {
    socket: Socket,
    buffers: LazyBuffers,
}

impl SocketTransport {
    fn new(socket: Result<Socket, TcpError>, details: &ConnectionDetails) -> Result<Self, Error> {
        let config = details.config;
        Ok(Self {
            socket: socket.map_err(|error| convert(error, details.timeout))?,
            buffers: LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size()),
        })
    }

    fn write_output(&mut self, amount: usize, deadline: Instant) -> Result<(), TcpError> {
        self.socket.check_cancellation()?;
        let mut output = &self.buffers.output()[..amount];
        while !output.is_empty() {
            match self.socket.try_write(output)? {
                Some(count) => output = &output[count..],
                None => self.socket.wait(PollFlags::OUT, deadline)?,
            }
        }
        Ok(())
    }

    fn read_input(&mut self, deadline: Instant) -> Result<bool, TcpError> {
        loop {
            self.socket.wait(PollFlags::IN, deadline)?;
            if let Some(count) = self.socket.try_read(self.buffers.input_append_buf())? {
                self.buffers.input_appended(count);
                return Ok(count > 0);
            }
        }
    }
}

impl Transport for SocketTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        let written = self.write_output(amount, deadline_of(timeout));
        written.map_err(|error| convert(error, timeout))
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        let read = self.read_input(deadline_of(timeout));
        read.map_err(|error| convert(error, timeout))
    }

    fn is_open(&mut self) -> bool {
        // Servers send nothing on an idle connection, unless they close it.
        self.socket.try_read(&mut [0]) == Ok(None)
    }
}

fn convert(error: TcpError, timeout: NextTimeout) -> Error {
    match error {
        TcpError::NotGranted(why) => denied(why),
        TcpError::TimedOut => Error::Timeout(timeout.reason),
        TcpError::Failed(why) => io::Error::other(why).into(),
    }
}
