//! Connections through an outbound proxy.

use std::time::Instant;

use dunlin_net::client::{Tunnel, TunnelFailure};

use super::cancellation::Cancellation;
use super::lookup::NameResolver;
use super::socket::Socket;
use super::stream::Stream;
use crate::error::Error;

/// Returns a connection to the target of a tunnel. The proxy resolves the name of the target.
///
/// # Errors
/// The proxy is unreachable or doesn't open the tunnel in time, or the operation is cancelled.
pub fn connect_tunnel(
    tunnel: &Tunnel,
    names: &NameResolver,
    deadline: Instant,
    cancellation: &Cancellation,
) -> Result<Socket, Error> {
    let opened = names
        .addresses(tunnel.proxy(), deadline, cancellation)
        .and_then(|addresses| Socket::connect(&addresses, deadline, cancellation))
        .map_err(|error| tunnel.error(TunnelFailure::Unreachable(error.to_string())))
        .and_then(|socket| {
            let mut stream = Stream {
                socket,
                deadline,
                watchdog: None,
            };
            tunnel.open_blocking(&mut stream)?;
            Ok(stream.socket)
        });
    cancellation.check()?;
    // A timeout becomes `Tunnel` too, because `TimedOut` has no text that could name the proxy.
    opened.map_err(|error| Error::Tunnel(Box::new(error)))
}
