//! Listeners, and everything between an accepted socket and a stream of MQTT bytes.
//!
//! ```text
//! ListenerSettings --bind--> Listener --accept--> AcceptedConnection   (acceptor task)
//! ListenerSettings --load--> Transport                    |
//!                                \                        v  sent to a worker
//!                                 +---- handshake(AcceptedConnection, &Transport)
//!                                                         |
//!                       PROXY header, TLS, WebSocket upgrade; or QUIC
//!                                                         v
//!                                                  (Stream, Peer)
//! ```
//!
//! An acceptor sends sockets to workers as [`AcceptedConnection`] values, which are not registered with a runtime yet.
//! The worker that owns the connection calls [`handshake`], which registers the socket and performs the handshakes that
//! the listener requires. The resulting [`Stream`] carries only MQTT bytes.
//!
//! This crate doesn't interpret MQTT, and doesn't limit the number or rate of connections.
//!
//! [`client`] contains outgoing connections for bridges and tools.
//!
//! Start reading at [`handshake`].
#![forbid(unsafe_code)]

mod certificate;
pub mod client;
mod crypto;
mod der;
mod forwarded;
mod handshake;
mod listener;
pub mod pem;
mod proxy;
mod quic;
mod readiness;
mod revocation;
mod settings;
mod stream;
mod tls;
mod validity;
mod websocket;
mod wildcard;
mod wrong_protocol;

pub use certificate::{AlternativeNames, ClientCertificate};
pub use crypto::{crypto_provider, server_crypto_provider};
pub use forwarded::{AddressRange, is_forwarding_header};
pub use handshake::{HandshakeError, Peer, Protocol, Transport, accept_tls, handshake};
pub use listener::{AcceptedConnection, BindError, Listener};
pub use proxy::Error as ProxyError;
pub use quic::{QuicError, QuicPort};
pub use readiness::ReadinessSource;
pub use revocation::{CertificateSerial, RevocationLists};
pub use settings::{
    ListenAddress, ListenerSettings, ProxyTls, SettingsError, TlsSettings, TlsVersion,
    WebSocketSettings,
};
pub use stream::{ByteStream, Stream};
pub use tls::{Tls, TlsError};
pub use validity::Validity;
pub use websocket::{
    UpgradeError, UpgradeRefusal, accept_upgrade, is_ip_or_localhost, is_same_origin,
};
pub use wildcard::with_ipv4_fallback;
pub use wrong_protocol::{ExpectedProtocol, detect_wrong_protocol};
