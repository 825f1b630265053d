//! Accepts QUIC connection attempts, and limits those whose source address may be forged.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use quinn::crypto::rustls::QuicServerConfig;
use quinn::{Incoming, ServerConfig};
use rustls::server::ResolvesServerCertUsingSni;
use socket2::{Domain, Socket, Type};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::address_watch::canonical;
use super::endpoint::{Endpoint, QuicPort};
use crate::crypto::crypto_provider;
use crate::settings::ListenerSettings;
use crate::wildcard::with_ipv4_fallback;

/// Maximum number of concurrent handshakes with unvalidated addresses. Further clients must first answer a Retry
/// packet, which costs them a round trip (RFC 9000, 8.1.2).
const MAX_UNVALIDATED: usize = 64;
/// Maximum bytes that are buffered for a connection attempt after its first packet, until a worker accepts it.
const MAX_BUFFERED_BYTES: u64 = 8 * 1024;

/// Source of the connection attempts on one UDP socket. Dropping it doesn't affect established connections.
pub(crate) struct QuicListener {
    endpoint: Arc<Endpoint>,
    unvalidated: Arc<Semaphore>,
}

/// A connection attempt before its handshake. Dropping it refuses the client.
pub(crate) struct QuicIncoming {
    pub(super) incoming: Incoming,
    pub(super) endpoint: Arc<Endpoint>,
    /// Permit that counts this handshake towards [`MAX_UNVALIDATED`]. `None` if the client has proved that it receives
    /// packets at its address.
    pub(super) unvalidated: Option<OwnedSemaphorePermit>,
}

impl QuicListener {
    /// Binds a UDP socket. The current tokio runtime routes its packets.
    pub fn bind(address: SocketAddr, settings: &ListenerSettings) -> io::Result<Self> {
        let address = if settings.ipv6_only {
            address
        } else {
            with_ipv4_fallback(address)
        };
        Self::open(address, settings, || {
            let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
            if address.is_ipv6() {
                socket.set_only_v6(settings.ipv6_only || !address.ip().is_unspecified())?;
            }
            socket.bind(&address.into())?;
            Ok(socket.into())
        })
    }

    /// Uses a UDP socket that another process has bound to `address`.
    pub fn from_socket(
        address: SocketAddr,
        socket: &Socket,
        settings: &ListenerSettings,
    ) -> io::Result<Self> {
        Self::open(address, settings, || Ok(socket.try_clone()?.into()))
    }

    fn open(
        address: SocketAddr,
        settings: &ListenerSettings,
        socket: impl FnOnce() -> io::Result<UdpSocket>,
    ) -> io::Result<Self> {
        let tls = settings.tls.as_ref();
        let tls = tls.ok_or_else(|| io::Error::other("QUIC needs a certificate"))?;
        let config = initial_config(settings.backlog)?;
        let endpoint = match Endpoint::reuse_open_endpoint(address)? {
            Some(endpoint) => endpoint,
            None => Endpoint::start(socket()?, &tls.key)?,
        };
        endpoint.quinn.set_server_config(Some(config));
        Ok(Self {
            endpoint,
            unvalidated: Arc::new(Semaphore::new(MAX_UNVALIDATED)),
        })
    }

    pub fn address(&self) -> SocketAddr {
        self.endpoint.address
    }

    pub fn port(&self) -> QuicPort {
        self.endpoint.port()
    }

    /// Waits for the next connection attempt. Cancel safe.
    pub async fn accept(&self) -> io::Result<QuicIncoming> {
        loop {
            let incoming = self.endpoint.quinn.accept().await;
            let incoming = incoming.ok_or_else(|| io::Error::other("the UDP socket is closed"))?;
            let mut attempt = QuicIncoming {
                incoming,
                endpoint: self.endpoint.clone(),
                unvalidated: None,
            };
            if attempt.incoming.remote_address_validated() {
                return Ok(attempt);
            }
            attempt.unvalidated = self.unvalidated.clone().try_acquire_owned().ok();
            if attempt.unvalidated.is_some() {
                return Ok(attempt);
            }
            attempt.retry();
        }
    }
}

impl Drop for QuicListener {
    fn drop(&mut self) {
        let quinn = &self.endpoint.quinn;
        quinn.set_server_config(None);
        let context = &mut Context::from_waker(Waker::noop());
        while let Poll::Ready(Some(waiting)) = pin!(quinn.accept()).poll(context) {
            waiting.refuse();
        }
        self.endpoint.release();
    }
}

impl QuicIncoming {
    pub fn address(&self) -> SocketAddr {
        canonical(self.incoming.remote_address())
    }

    pub fn is_address_validated(&self) -> bool {
        self.incoming.remote_address_validated()
    }

    /// Asks the client to repeat its attempt with a token that proves its address. Keeps no state.
    pub fn retry(self) {
        // `retry` fails only if the client has already answered a Retry packet. Dropping the error then refuses the
        // client.
        let _ = self.incoming.retry();
    }
}

/// Returns the configuration for packets that arrive before a worker accepts their connection. It needs no
/// certificate, because workers use the current certificate of the listener.
fn initial_config(backlog: u32) -> io::Result<ServerConfig> {
    let tls = rustls::ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(io::Error::other)?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(ResolvesServerCertUsingSni::new()));
    let crypto = QuicServerConfig::try_from(tls).map_err(io::Error::other)?;
    let mut config = ServerConfig::with_crypto(Arc::new(crypto));
    config
        .max_incoming(backlog as usize)
        .incoming_buffer_size(MAX_BUFFERED_BYTES)
        .incoming_buffer_size_total(MAX_BUFFERED_BYTES * u64::from(backlog));
    Ok(config)
}
