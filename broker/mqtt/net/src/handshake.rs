//! Turns an accepted socket into a stream of MQTT bytes.

use std::io;
use std::net::SocketAddr;
use std::sync::Once;
use std::time::Duration;

use dunlin_os::socket::AsyncLocalStream;
use strum::{Display, IntoStaticStr};
use tokio::net::TcpStream;

use crate::certificate::ClientCertificate;
use crate::listener::{AcceptedConnection, AcceptedSocket};
use crate::proxy::{self, ClientSource, Error as ProxyError};
use crate::quic::{QuicError, QuicIncoming, QuicTransport};
use crate::readiness::ReadinessSource;
use crate::settings::{ListenerSettings, ProxyTls, SettingsError, WebSocketSettings};
use crate::stream::Stream;
use crate::tls::{Tls, TlsError};
use crate::websocket::{UpgradeError, UpgradeRefusal, WebSocket, upgrade};
use crate::wrong_protocol::{ExpectedProtocol, detect_wrong_protocol};

/// The protocol layers of a listener below MQTT, with loaded certificates.
///
/// Each listener has one `Transport`, which all worker threads share.
#[derive(Debug)]
pub struct Transport {
    /// Requirement for the PROXY protocol header: what it must report about the TLS connection between client and
    /// proxy. `None` if the listener doesn't expect PROXY headers.
    proxy: Option<ProxyTls>,
    tls: Option<Tls>,
    quic: Option<QuicTransport>,
    websocket: Option<WebSocketSettings>,
    /// Limits the warning about an unreadable `X-Forwarded-For` to one, because each request would repeat it.
    forwarded_warning: Once,
    handshake_timeout: Duration,
}

impl Transport {
    /// Validates the settings of a listener and loads the certificate and key files that they name.
    ///
    /// # Errors
    /// The first invalid setting or file.
    pub fn load(settings: &ListenerSettings) -> Result<Self, SettingsError> {
        settings.validate()?;
        let tls = match &settings.tls {
            Some(tls) if settings.is_quic() => Some(Tls::load(&QuicTransport::tls_settings(tls))?),
            tls => tls.as_ref().map(Tls::load).transpose()?,
        };
        Ok(Self {
            proxy: settings.proxy_protocol.then_some(settings.proxy_tls),
            tls,
            quic: settings.is_quic().then(|| QuicTransport::new(settings)),
            websocket: settings.websocket.clone(),
            forwarded_warning: Once::new(),
            handshake_timeout: settings.handshake_timeout,
        })
    }

    /// Creates a transport for plain connections, without PROXY header, TLS and WebSocket.
    pub fn plain() -> Self {
        Self {
            proxy: None,
            tls: None,
            quic: None,
            websocket: None,
            forwarded_warning: Once::new(),
            handshake_timeout: Duration::MAX,
        }
    }

    /// Returns the TLS certificates, so that they can be reloaded. `None` for a listener without TLS.
    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// Returns the protocol of this listener's clients. `is_unix` says whether they use a unix socket.
    pub fn protocol(&self, is_unix: bool) -> Protocol {
        match (self.tls.is_some(), self.websocket.is_some()) {
            _ if self.quic.is_some() => Protocol::Quic,
            (true, true) => Protocol::Wss,
            (true, false) => Protocol::Tls,
            (false, true) => Protocol::Ws,
            (false, false) if is_unix => Protocol::Unix,
            (false, false) => Protocol::Tcp,
        }
    }

    fn uses_proxy_tls_or_websocket(&self) -> bool {
        self.proxy.is_some() || self.tls.is_some() || self.websocket.is_some()
    }
}

/// The client at the other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Address of the client, as reported by the PROXY header or by a trusted HTTP proxy if there is one. `None` if it
    /// is unknown, as for clients that use a unix socket.
    pub address: Option<SocketAddr>,
    /// Whether the client counts as local: it uses a loopback address or a unix socket. If a proxy sends PROXY headers,
    /// both the proxy and the address in the header must be local, because 127.0.0.1 in the header of a remote proxy
    /// means that proxy's machine. Requests that contain headers of an HTTP proxy are never local, nor are those with
    /// `is_cross_origin`.
    pub is_loopback: bool,
    /// Whether the connection comes from an HTTP proxy on this machine. The proxy's client may be on another machine.
    pub is_forwarded: bool,
    /// Whether the connection comes from a browser on this machine, but from a web page whose origin is neither
    /// explicitly allowed nor that of this listener. Such a page is not trusted like a local client.
    pub is_cross_origin: bool,
    /// Client certificate, verified by this listener or by the proxy. Boxed because most clients have none.
    pub certificate: Option<Box<ClientCertificate>>,
    /// Protocol that carries the MQTT packets.
    pub protocol: Protocol,
}

/// Protocol that carries the MQTT packets of a connection, for logs and metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Display, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Protocol {
    /// Plain TCP.
    Tcp,
    /// TLS.
    Tls,
    /// WebSocket.
    Ws,
    /// WebSocket over TLS.
    Wss,
    /// QUIC.
    Quic,
    /// Plain unix socket. Also used for a byte stream that is handed to the listener without a socket
    /// (`AcceptedSocket::Stream`).
    Unix,
}

impl Protocol {
    /// Returns the metric label: `tcp`, `tls`, `ws`, `wss`, `quic` or `unix`.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// Registers the socket with the current tokio runtime, then reads the PROXY header and performs the TLS handshake and
/// WebSocket upgrade if the listener requires them. `handshake_timeout` limits their total duration. For QUIC, performs
/// the handshake and waits for the client's stream.
///
/// # Errors
/// The handshake failed. The socket is closed then.
pub async fn handshake(
    accepted: AcceptedConnection,
    transport: &Transport,
) -> Result<(Stream, Peer), HandshakeError> {
    if let AcceptedSocket::Quic(attempt) = accepted.socket {
        return Box::pin(accept_quic(attempt, transport)).await;
    }
    let (stream, peer) = into_stream(accepted).map_err(HandshakeError::Socket)?;
    if !transport.uses_proxy_tls_or_websocket() {
        return Ok((stream, peer));
    }
    // The future is boxed, so that tasks of plain connections don't reserve memory for a TLS handshake.
    let layers = Box::pin(run_handshakes(stream, peer, transport));
    let limit = transport.handshake_timeout;
    tokio::time::timeout(limit, layers)
        .await
        .map_err(|_| HandshakeError::Timeout(limit))?
}

/// Performs only the TLS handshake, for a server of another protocol than MQTT. The caller limits its duration.
///
/// # Errors
/// The handshake failed. The socket is closed then.
pub async fn accept_tls(stream: Stream, tls: &Tls) -> Result<Stream, TlsError> {
    let (encrypted, _) = tls.accept(stream).await?;
    Ok(Stream::Boxed(encrypted))
}

async fn accept_quic(
    attempt: Box<QuicIncoming>,
    transport: &Transport,
) -> Result<(Stream, Peer), HandshakeError> {
    let (Some(quic), Some(tls)) = (&transport.quic, &transport.tls) else {
        return Err(HandshakeError::WrongProtocol(
            "the client uses QUIC, but this listener does not",
        ));
    };
    let (address, limit) = (attempt.address(), transport.handshake_timeout);
    let (config, authorities) = tls.quic_config();
    let (stream, certificate) =
        tokio::time::timeout(limit, quic.accept(attempt, config, &authorities))
            .await
            .map_err(|_| HandshakeError::Timeout(limit))?
            .map_err(HandshakeError::Quic)?;
    let peer = Peer {
        address: Some(address),
        is_loopback: address.ip().is_loopback(),
        is_forwarded: false,
        is_cross_origin: false,
        certificate,
        protocol: Protocol::Quic,
    };
    Ok((Stream::Boxed(Box::new(stream)), peer))
}

fn into_stream(accepted: AcceptedConnection) -> io::Result<(Stream, Peer)> {
    let mut is_loopback = accepted.address().is_some_and(|it| it.ip().is_loopback());
    let (stream, address, protocol) = match accepted.socket {
        AcceptedSocket::Tcp(socket, address) => (
            Stream::Tcp(TcpStream::from_std(socket)?, ReadinessSource::Runtime),
            Some(address),
            Protocol::Tcp,
        ),
        AcceptedSocket::Unix(socket) => {
            is_loopback = true;
            let stream = Stream::Unix(
                AsyncLocalStream::from_std(socket)?,
                ReadinessSource::Runtime,
            );
            (stream, None, Protocol::Unix)
        }
        AcceptedSocket::Quic(_) => {
            return Err(io::Error::other(
                "a QUIC connection has no socket of its own",
            ));
        }
        // A stream that is not a socket has no client address, and its client doesn't count as local.
        AcceptedSocket::Stream(stream) => (Stream::Boxed(stream), None, Protocol::Unix),
        AcceptedSocket::WebSocket(mut below, address, received) => {
            below.move_to_current_runtime()?;
            let protocol = match *below {
                Stream::Boxed(_) => Protocol::Wss,
                _ => Protocol::Ws,
            };
            let websocket = WebSocket::server(*below, received);
            (Stream::Boxed(Box::new(websocket)), Some(address), protocol)
        }
    };
    Ok((
        stream,
        Peer {
            address,
            is_loopback,
            is_forwarded: false,
            is_cross_origin: false,
            certificate: None,
            protocol,
        },
    ))
}

async fn run_handshakes(
    mut stream: Stream,
    mut peer: Peer,
    transport: &Transport,
) -> Result<(Stream, Peer), HandshakeError> {
    if let Some(required) = transport.proxy {
        let header = proxy::read_header(&mut stream).await;
        let header = header.map_err(HandshakeError::Proxy)?;
        header.check(required).map_err(HandshakeError::Proxy)?;
        peer.certificate = header.certificate;
        match header.source {
            ClientSource::Client(address) => {
                peer.address = Some(address);
                peer.is_loopback &= address.ip().is_loopback();
            }
            ClientSource::Unknown => {
                peer.address = None;
                peer.is_loopback = false;
            }
            ClientSource::Proxy => {}
        }
    }
    if let Some(tls) = &transport.tls {
        let mut first = [0; 8];
        match stream.peek(&mut first).await {
            Ok(Some([])) => return Err(HandshakeError::NoData),
            Ok(Some(first)) => {
                if let Some(advice) = detect_wrong_protocol(ExpectedProtocol::Tls, first) {
                    return Err(HandshakeError::WrongProtocol(advice));
                }
            }
            Ok(None) => {}
            Err(error) => return Err(HandshakeError::Socket(error)),
        }
        let (encrypted, certificate) = tls.accept(stream).await.map_err(HandshakeError::Tls)?;
        stream = Stream::Boxed(encrypted);
        peer.certificate = certificate;
        peer.protocol = Protocol::Tls;
    }
    if let Some(settings) = &transport.websocket {
        let peer_address = peer.address.map(|address| address.ip());
        let upgraded = upgrade(&mut stream, settings, peer_address)
            .await
            .map_err(|error| match error {
                UpgradeError::NoData => HandshakeError::NoData,
                UpgradeError::Refused(UpgradeRefusal::WrongProtocol(advice)) => {
                    HandshakeError::WrongProtocol(advice)
                }
                error => HandshakeError::WebSocket(error),
            })?;
        match upgraded.client {
            Ok(client) => peer.address = client.or(peer.address),
            Err(error) => transport.forwarded_warning.call_once(|| {
                tracing::warn!(
                    proxy = peer_address.map(tracing::field::display),
                    %error,
                    "cannot read the client's address from the X-Forwarded-For header of a trusted proxy \
                     (websocket.proxies), so logs, limits and bans use the proxy's address; check how the proxy sets \
                     that header (logged once per listener)"
                );
            }),
        }
        if upgraded.is_forwarded {
            peer.is_forwarded = std::mem::take(&mut peer.is_loopback);
        }
        if upgraded.is_cross_origin {
            peer.is_cross_origin = std::mem::take(&mut peer.is_loopback);
        }
        let websocket = WebSocket::server(stream, upgraded.received);
        stream = Stream::Boxed(Box::new(websocket));
        peer.protocol = if transport.tls.is_some() {
            Protocol::Wss
        } else {
            Protocol::Ws
        };
    }
    Ok((stream, peer))
}

/// Reason for the failure of a connection before the first MQTT byte. Displayed as a single line.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HandshakeError {
    /// The client closed the connection without sending anything, like many health checks.
    #[error("the client closed the connection without sending anything")]
    NoData,
    /// The client uses another protocol than this port expects, such as MQTT without TLS. Contains advice for the
    /// operator.
    #[error("{0}")]
    WrongProtocol(&'static str),
    /// The socket failed, or could not be registered with the tokio runtime.
    #[error("socket: {0}")]
    Socket(io::Error),
    /// The PROXY header is missing or invalid.
    #[error("{0}")]
    Proxy(ProxyError),
    /// The TLS handshake failed.
    #[error("{0}")]
    Tls(TlsError),
    /// The QUIC handshake failed, or the connection ended before the client opened its stream.
    #[error("{0}")]
    Quic(QuicError),
    /// The WebSocket upgrade failed.
    #[error("{0}")]
    WebSocket(UpgradeError),
    /// The handshake exceeded `handshake_timeout`.
    #[error("the handshake was not finished within {0:?}")]
    Timeout(Duration),
}
