//! Transport parameters of a QUIC listener, and the handshake of its connections.

use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::QuicServerConfig;
use quinn::{Connection, IdleTimeout, ServerConfig, TransportConfig};
use rustls::pki_types::CertificateDer;

use super::address_watch::AddressWatch;
use super::error::QuicError;
use super::keep_alive::{KeepAlive, PACKETS_PER_IDLE_TIMEOUT};
use super::listener::QuicIncoming;
use super::runtime::capture_tasks;
use super::session::ParameterExposingConfig;
use super::stream::QuicStream;
use super::stream_limit::StreamLimitLog;
use crate::certificate::ClientCertificate;
use crate::revocation::ClientAuthorities;
use crate::settings::{ListenerSettings, TlsSettings, TlsVersion};

/// The only application protocol that clients may use.
const ALPN: &str = "mqtt";
/// Maximum unread bytes from a client, and maximum unacknowledged bytes to it. These buffers are in the memory of the
/// broker. The size allows 5 MB/s in each direction at a round-trip time of 50 ms.
const WINDOW_BYTES: u32 = 256 * 1024;
/// Idle timeout if TCP keepalive is disabled. Linux gives up on unacknowledged TCP data after about the same time.
const FALLBACK_IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Transport parameters for the connections of a QUIC listener.
#[derive(Debug)]
pub(crate) struct QuicTransport {
    config: Arc<TransportConfig>,
    ping_interval: Duration,
    stream_limit: Arc<StreamLimitLog>,
}

impl QuicTransport {
    pub fn new(settings: &ListenerSettings) -> Self {
        let mut config = TransportConfig::default();
        config
            .max_concurrent_bidi_streams(1_u32.into())
            .max_concurrent_uni_streams(0_u32.into())
            .datagram_receive_buffer_size(None)
            .stream_receive_window(WINDOW_BYTES.into())
            .receive_window(WINDOW_BYTES.into())
            .send_window(WINDOW_BYTES.into())
            // Every reachable client acknowledges the PINGs, so the idle timeout only ends connections to dead peers.
            .keep_alive_interval(Some(settings.quic_ping_interval))
            .max_idle_timeout(IdleTimeout::try_from(idle_timeout(settings)).ok());
        Self {
            config: Arc::new(config),
            ping_interval: settings.quic_ping_interval,
            stream_limit: Arc::default(),
        }
    }

    /// Adapts the TLS settings of a listener to QUIC.
    pub fn tls_settings(configured: &TlsSettings) -> TlsSettings {
        TlsSettings {
            minimum_version: TlsVersion::Tls13,
            alpn: vec![ALPN.into()],
            ..configured.clone()
        }
    }

    /// Performs the handshake, and waits until the client opens its stream. The current tokio runtime drives the
    /// connection. A successful handshake proves that the client receives packets at its address.
    pub async fn accept(
        &self,
        attempt: Box<QuicIncoming>,
        tls: Arc<rustls::ServerConfig>,
        authorities: &ClientAuthorities,
    ) -> Result<(QuicStream, Option<Box<ClientCertificate>>), QuicError> {
        debug_assert_eq!(
            tls.max_early_data_size, 0,
            "a CONNECT replayed as 0-RTT data would disconnect the real client"
        );
        let address = attempt.address();
        let QuicIncoming {
            incoming,
            endpoint,
            unvalidated: _held_during_handshake,
        } = *attempt;
        let crypto = QuicServerConfig::try_from(tls).map_err(|_| QuicError::MissingCipherSuite)?;
        let mut config =
            ServerConfig::with_crypto(Arc::new(ParameterExposingConfig(Arc::new(crypto))));
        config.transport_config(self.config.clone());

        let watch = Arc::new(AddressWatch::default());
        let (connecting, drivers) = capture_tasks(|| incoming.accept_with(Arc::new(config)));
        for driver in drivers {
            let (watch, endpoint) = (watch.clone(), endpoint.clone());
            tokio::spawn(async move {
                watch.drive(driver).await;
                // Holds the endpoint until the connection ends, so that a new listener can reuse the endpoint while
                // connections keep its socket open.
                drop(endpoint);
            });
        }
        let connection = connecting?.await?;
        let certificate = client_certificate(&connection, authorities)?;
        // The client keeps its credit for the first stream, but gets none for another when that stream ends.
        connection.set_max_concurrent_bi_streams(0_u32.into());
        let (send, receive) = connection.accept_bi().await?;
        let keep_alive = KeepAlive::start(&connection, self.ping_interval, WINDOW_BYTES);
        watch.start(connection, address, self.stream_limit.clone());
        Ok((
            QuicStream::new(send, receive, watch, keep_alive),
            certificate,
        ))
    }
}

/// Returns the time after which a client that acknowledges nothing is disconnected. It equals the time that TCP
/// keepalive probes need to detect a dead client.
fn idle_timeout(settings: &ListenerSettings) -> Duration {
    let probing = settings.tcp_keepalive.map(|time| time.saturating_mul(2));
    let minimum = settings
        .quic_ping_interval
        .saturating_mul(PACKETS_PER_IDLE_TIMEOUT);
    probing.unwrap_or(FALLBACK_IDLE_TIMEOUT).max(minimum)
}

fn client_certificate(
    connection: &Connection,
    authorities: &ClientAuthorities,
) -> Result<Option<Box<ClientCertificate>>, QuicError> {
    let Some(identity) = connection.peer_identity() else {
        return Ok(None);
    };
    let chain = identity.downcast_ref::<Vec<CertificateDer<'static>>>();
    let Some(chain) = chain.filter(|chain| !chain.is_empty()) else {
        return Ok(None);
    };
    let certificate = authorities.read_client(chain);
    Ok(Some(certificate.ok_or(QuicError::InvalidSubject)?))
}
