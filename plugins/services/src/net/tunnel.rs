//! TCP connections of plugins through an outbound proxy.

use std::time::Instant;

use dunlin_http_client::Cancellation;
use dunlin_http_client::tcp::{NameResolver, Socket, connect_tunnel};
use dunlin_net::client::Tunnel;

use super::error::TcpError;
use super::forbidden::check_proxied_host;

/// Returns a connection to the target of a tunnel, unless it is forbidden. The caller checks that it is granted.
pub(crate) fn connect(
    tunnel: &Tunnel,
    names: &NameResolver,
    deadline: Instant,
    cancellation: &Cancellation,
) -> Result<Socket, TcpError> {
    check_proxied_host(&tunnel.target().host)?;
    Ok(connect_tunnel(tunnel, names, deadline, cancellation)?)
}
