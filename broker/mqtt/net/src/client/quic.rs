//! Outgoing QUIC connections that carry MQTT on one bidirectional stream.

mod failure;
mod socket;
mod stream;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::QuicClientConfig;
use quinn::{Endpoint, EndpointConfig, IdleTimeout, TokioRuntime, TransportConfig};
use rustls::ClientConfig;

pub use failure::QuicFailure;
use socket::{ClientSocket, wait_for_refusal};
use stream::QuicStream;

use super::buffered_stream::ReadWrite;
use super::error::TlsConfigError;

/// Customary UDP port of MQTT over QUIC.
pub const DEFAULT_QUIC_PORT: u16 = 14567;

/// Time without packets after which the client sends a PING frame. Prevents the idle timeouts of the server and of NAT
/// routers, which may be much shorter than the MQTT keep-alive interval.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum time without packets from the server after which the connection counts as lost.
const MIN_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Round-trip time that is assumed until the server responds. A lost first packet is repeated after three times this
/// value. The default of RFC 9002, 333 ms, makes each such loss cost a second.
const INITIAL_RTT: Duration = Duration::from_millis(100);
/// Maximum number of written bytes that the server has not acknowledged.
const SEND_WINDOW_BYTES: u64 = 1024 * 1024;

/// Configuration of outgoing QUIC connections.
#[derive(Clone, Debug)]
pub struct QuicConfig(quinn::ClientConfig);

impl QuicConfig {
    /// Creates a configuration for clients with the MQTT keep-alive interval `keep_alive`. Requests the application
    /// protocol `mqtt`, unless `tls` names another one.
    ///
    /// # Errors
    /// `tls` lacks the cipher suite that QUIC requires, or `keep_alive` is too long for QUIC.
    pub fn new(tls: &ClientConfig, keep_alive: Duration) -> Result<QuicConfig, TlsConfigError> {
        let mut tls = tls.clone();
        if tls.alpn_protocols.is_empty() {
            tls.alpn_protocols.push(b"mqtt".to_vec());
        }
        let tls = QuicClientConfig::try_from(tls).map_err(TlsConfigError::QuicCipherSuite)?;
        // The idle timeout must not end a connection that the MQTT keep-alive interval still allows.
        let idle_timeout =
            IdleTimeout::try_from(keep_alive.saturating_mul(2).max(MIN_IDLE_TIMEOUT))
                .map_err(|_| TlsConfigError::QuicKeepAlive)?;
        let mut transport = TransportConfig::default();
        transport
            .max_concurrent_bidi_streams(0_u8.into())
            .max_concurrent_uni_streams(0_u8.into())
            .datagram_receive_buffer_size(None)
            .send_window(SEND_WINDOW_BYTES)
            .initial_rtt(INITIAL_RTT)
            .keep_alive_interval(Some(PING_INTERVAL))
            .max_idle_timeout(Some(idle_timeout));
        let mut config = quinn::ClientConfig::new(Arc::new(tls));
        config.transport_config(Arc::new(transport));
        Ok(QuicConfig(config))
    }

    /// Connects to one address from a new UDP socket, and opens the stream. The outer error means that `address` is
    /// unreachable, and the inner error that the handshake has failed.
    pub(super) async fn connect(
        &self,
        address: SocketAddr,
        server_name: &str,
        local_address: Option<IpAddr>,
    ) -> io::Result<Result<Box<dyn ReadWrite>, QuicFailure>> {
        let socket = Arc::new(ClientSocket::bind(address, local_address)?);
        let runtime = Arc::new(TokioRuntime);
        let endpoint =
            Endpoint::new_with_abstract_socket(EndpointConfig::default(), None, socket, runtime)?;
        let connecting = endpoint.connect_with(self.0.clone(), address, server_name);
        let connecting = connecting.map_err(io::Error::other)?;
        let opening = async { connecting.await?.open_bi().await };
        tokio::select! {
            biased;
            opened = opening => Ok(match opened {
                Ok((send, receive)) => Ok(Box::new(QuicStream::new(send, receive))),
                Err(error) => Err(QuicFailure::from_handshake_error(&error)),
            }),
            error = wait_for_refusal(address, local_address) => Err(error),
        }
    }
}
