//! Connections through an outbound proxy.

use std::io::{self, Read, Write};
use std::time::Instant;

use dunlin_net::client::{Host, Tunnel, TunnelFailure};
use dunlin_os::socket::PollFlags;

use super::cancellation::Cancellation;
use super::error::TcpError;
use super::forbidden::check_addresses;
use super::lookup::NameResolver;
use super::socket::Socket;

/// Returns a connection to the target of a tunnel. The caller checks that the target is granted.
///
/// The proxy resolves the name of the target, so only the proxy can keep a name from leading to a forbidden address.
pub(crate) fn connect(
    tunnel: &Tunnel,
    names: &NameResolver,
    deadline: Instant,
    cancellation: &Cancellation,
) -> Result<Socket, TcpError> {
    if let Host::Address(address) = tunnel.target().host {
        check_addresses(&[address])?;
    }
    let proxy = tunnel.proxy();
    let opened = names
        .addresses(&proxy.host, deadline, cancellation)
        .and_then(|addresses| {
            Socket::connect_unchecked(&addresses, proxy.port, deadline, cancellation)
        })
        .map_err(|error| tunnel.error(TunnelFailure::Unreachable(error.to_string())))
        .and_then(|socket| {
            tunnel.open_blocking(&mut Blocking {
                socket: &socket,
                deadline,
            })?;
            Ok(socket)
        });
    cancellation.check()?;
    // A timeout becomes `Failed` too, because `TimedOut` has no text that could name the proxy.
    opened.map_err(TcpError::failed)
}

/// Socket whose reads and writes wait until a deadline or the cancellation.
struct Blocking<'a> {
    socket: &'a Socket,
    deadline: Instant,
}

impl Blocking<'_> {
    fn when_ready(
        &self,
        events: PollFlags,
        mut operation: impl FnMut(&Socket) -> Result<Option<usize>, TcpError>,
    ) -> io::Result<usize> {
        loop {
            self.socket
                .wait(events, self.deadline)
                .map_err(io::Error::other)?;
            if let Some(count) = operation(self.socket).map_err(io::Error::other)? {
                return Ok(count);
            }
        }
    }
}

impl Read for Blocking<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.when_ready(PollFlags::IN, |socket| socket.try_read(buffer))
    }
}

impl Write for Blocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.when_ready(PollFlags::OUT, |socket| socket.try_write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
