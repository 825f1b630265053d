//! Outgoing connections to servers.
//!
//! Call [`connect_tcp`], then [`connect_tls`] and [`connect_websocket`] if needed, each with the stream that the
//! previous function returned. [`connect_quic`] replaces all three. [`BufferedStream`] adds buffers for a task that both
//! reads and writes.
//!
//! If [`OutboundProxy::tunnel`] returns a tunnel for the host, [`connect_tunnel`] replaces [`connect_tcp`].

mod address;
mod buffered_stream;
mod error;
mod failure;
mod host;
mod lookup;
mod outbound_proxy;
mod quic;
mod trust;
mod tunnel;

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;

pub use address::{InvalidAddress, parse_address};
pub use buffered_stream::{BufferedStream, ReadWrite};
pub use error::{ConnectError, TlsConfigError};
pub use failure::TlsFailure;
pub use host::Host;
pub use lookup::{Lookup, NameResolver};
pub use outbound_proxy::{DirectHosts, InvalidProxiedHost, OutboundProxy};
pub use quic::{DEFAULT_QUIC_PORT, QuicConfig, QuicFailure};
pub use rustls::ClientConfig;
pub use trust::{
    Identity, TlsSettings, config_with_verifier, load_ca_certificates, pinning_tls_config,
    tls_config,
};
pub use tunnel::{Authority, Tunnel, TunnelError, TunnelFailure};

pub use crate::websocket::WebSocketError;
use crate::websocket::{WebSocket, request_upgrade};

/// Maximum number of addresses to try per connection.
const MAX_ADDRESSES: usize = 16;

/// Resolver of the hosts that the operator has configured.
static NAMES: LazyLock<NameResolver> = LazyLock::new(NameResolver::default);

/// Connects to the first address of `host` that accepts the connection. Binds to the local address `local_address` if
/// it is set. Each address gets an equal share of the time that remains of `time_limit`, so that an address that drops
/// all packets leaves time for the others.
///
/// # Errors
/// The connection failed. The error is a message for the operator.
pub async fn connect_tcp(
    host: &str,
    port: u16,
    local_address: Option<IpAddr>,
    time_limit: Duration,
) -> Result<TcpStream, ConnectError> {
    let connect = |address| connect_tcp_to(address, local_address);
    connect_to_host(host, port, time_limit, connect).await
}

/// Like [`connect_tcp`], for a host whose addresses are known.
///
/// # Errors
/// The connection failed.
pub async fn connect_addresses(
    host: &str,
    addresses: &[SocketAddr],
    time_limit: Duration,
) -> Result<TcpStream, ConnectError> {
    let connect = |address| connect_tcp_to(address, None);
    connect_to_first(host, addresses, time_limit, connect).await
}

/// Connects to the proxy of a tunnel, and has it connect to the tunnel's target. `local_address` works as in
/// [`connect_tcp`]. `time_limit` covers all steps.
///
/// # Errors
/// The proxy is unreachable, or doesn't open the tunnel.
pub async fn connect_tunnel(
    tunnel: &Tunnel,
    local_address: Option<IpAddr>,
    time_limit: Duration,
) -> Result<TcpStream, TunnelError> {
    let start = Instant::now();
    let host = tunnel.proxy().host.without_brackets();
    let mut stream = connect_tcp(&host, tunnel.proxy().port, local_address, time_limit)
        .await
        .map_err(|error| tunnel.error(TunnelFailure::Unreachable(error.to_string())))?;
    let remaining = time_limit.saturating_sub(start.elapsed());
    timeout(remaining, tunnel.open(&mut stream))
        .await
        .map_err(|_| tunnel.error(TunnelFailure::NoAnswer("timed out".into())))??;
    Ok(stream)
}

/// Connects over QUIC to the first address of `host` that responds, and opens a stream. The server's certificate must
/// be valid for `server_name`. `local_address` and `time_limit` work as in [`connect_tcp`].
///
/// Tasks of the current runtime send the data. Shut the stream down before dropping it, or its last data may be lost.
///
/// # Errors
/// No address responded, or the handshake failed.
pub async fn connect_quic(
    host: &str,
    port: u16,
    server_name: &str,
    local_address: Option<IpAddr>,
    config: &QuicConfig,
    time_limit: Duration,
) -> Result<Box<dyn ReadWrite>, QuicFailure> {
    let connect = |address| config.connect(address, server_name, local_address);
    let response = connect_to_host(host, port, time_limit, connect).await;
    response.map_err(|error| QuicFailure::Unreachable(error.to_string()))?
}

async fn connect_to_host<T, F: Future<Output = std::io::Result<T>>>(
    host: &str,
    port: u16,
    time_limit: Duration,
    connect: impl Fn(SocketAddr) -> F,
) -> Result<T, ConnectError> {
    let start = Instant::now();
    let addresses = NAMES.addresses(host, port, time_limit).await?;
    let remaining = time_limit.saturating_sub(start.elapsed());
    connect_to_first(host, &addresses, remaining, connect).await
}

async fn connect_to_first<T, F: Future<Output = std::io::Result<T>>>(
    host: &str,
    addresses: &[SocketAddr],
    time_limit: Duration,
    connect: impl Fn(SocketAddr) -> F,
) -> Result<T, ConnectError> {
    let start = Instant::now();
    let addresses = &addresses[..addresses.len().min(MAX_ADDRESSES)];
    let mut first_failure = None;
    for (tried, address) in addresses.iter().enumerate() {
        let untried = u32::try_from(addresses.len() - tried).unwrap_or(u32::MAX);
        let share = time_limit.saturating_sub(start.elapsed()) / untried;
        let failure = match timeout(share, connect(*address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => ConnectError::Connect(*address, error),
            Err(_) => ConnectError::TimedOut(*address),
        };
        // The first address is the preferred one, so its error is the most useful.
        first_failure.get_or_insert(failure);
    }
    Err(first_failure.unwrap_or_else(|| ConnectError::NoAddress(host.into())))
}

async fn connect_tcp_to(
    address: SocketAddr,
    local_address: Option<IpAddr>,
) -> std::io::Result<TcpStream> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if let Some(local_address) = local_address {
        socket.bind(SocketAddr::new(local_address, 0))?;
    }
    let stream = socket.connect(address).await?;
    // While a local server is down, the system may choose its port as the source port. The socket is then connected to
    // itself, and keeps the server from starting.
    if stream.local_addr()? == address {
        socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
        return Err(std::io::ErrorKind::ConnectionRefused.into());
    }
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Performs a TLS handshake with the server `host`.
///
/// # Errors
/// The handshake failed.
pub async fn connect_tls(
    stream: impl ReadWrite + 'static,
    host: &str,
    config: &Arc<ClientConfig>,
) -> Result<Box<dyn ReadWrite>, TlsFailure> {
    let name = ServerName::try_from(host.to_owned())
        .map_err(|error| TlsFailure::Other(format!("{host}: {error}")))?;
    let connector = TlsConnector::from(Arc::clone(config));
    let stream = connector.connect(name, stream).await;
    let stream = stream.map_err(|error| TlsFailure::from_handshake_error(&error))?;
    Ok(Box::new(stream))
}

/// Performs a WebSocket upgrade for MQTT. `authority` is the host, followed by the port unless it is the default one.
/// `path` starts with a slash.
///
/// # Errors
/// The upgrade failed. The error is a message for the operator.
pub async fn connect_websocket(
    mut stream: Box<dyn ReadWrite>,
    authority: &str,
    path: &str,
) -> Result<Box<dyn ReadWrite>, WebSocketError> {
    let received = request_upgrade(&mut stream, authority, path).await?;
    Ok(Box::new(WebSocket::client(stream, received)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_address_without_response_leaves_time_for_the_next() {
        let addresses = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let connect = async |address: SocketAddr| {
            if address.port() == 1 {
                std::future::pending::<()>().await;
            }
            Ok(address.port())
        };
        let limit = Duration::from_millis(100);
        let both = connect_to_first("far", &addresses, limit, connect).await;
        assert_eq!(both.ok(), Some(2));
        let first = connect_to_first("far", &addresses[..1], limit, connect).await;
        let error = "cannot connect to 127.0.0.1:1: connection timed out";
        assert_eq!(first.unwrap_err().to_string(), error);
    }

    #[tokio::test]
    async fn the_time_limit_covers_the_answer_of_a_proxy() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap().to_string();
        let proxy = OutboundProxy::new(Authority::of_proxy(&address).unwrap());
        let tunnel = proxy.tunnel(&Host::Name("far.test".into()), 8883).unwrap();
        let error = connect_tunnel(&tunnel, None, Duration::from_millis(200)).await;
        let error = error.unwrap_err().to_string();
        assert!(
            error.contains(&address) && error.contains("timed out"),
            "{error}"
        );
    }
}
