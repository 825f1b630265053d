//! Protocols between the clients and the broker: TCP, TLS, WebSocket and QUIC.

use crate::error::Error;
use dunlin_net::client::{self, ClientConfig, QuicConfig, ReadWrite, TlsSettings};
use rustix::net::sockopt::set_socket_linger;
use rustls::client::Resumption;
use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

/// Maximum time to wait for a packet from the broker, after which the benchmark fails.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Protocols that carry MQTT.
#[derive(Debug, Clone)]
pub enum Transport {
    /// TCP, optionally with TLS, WebSocket or both.
    Tcp {
        /// TLS settings, if TLS is used.
        tls: Option<Tls>,
        /// Path of the WebSocket endpoint, if WebSocket is used.
        websocket: Option<String>,
    },
    /// QUIC with one stream per connection.
    Quic {
        /// TLS and QUIC settings.
        config: QuicConfig,
        /// Name that the broker's certificate must contain.
        server_name: String,
    },
}

/// TLS settings of all clients.
#[derive(Debug, Clone)]
pub struct Tls {
    config: Arc<ClientConfig>,
    server_name: String,
}

/// How a client closes its TCP connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Closing {
    /// With a FIN, like most real clients.
    Normal,
    /// With a reset, which leaves no port in the state TIME_WAIT.
    Reset,
}

impl Tls {
    /// Loads the files in `settings`. Disables session resumption, so that each client performs a full handshake like a
    /// separate device, instead of resuming the session of another client.
    pub fn new(settings: &TlsSettings, server_name: String) -> Result<Tls, Error> {
        let config =
            client::tls_config(settings).map_err(|error| Error::Refused(error.to_string()))?;
        let mut config = Arc::unwrap_or_clone(config);
        config.resumption = Resumption::disabled();
        Ok(Tls {
            config: Arc::new(config),
            server_name,
        })
    }
}

impl Transport {
    /// TCP without TLS or WebSocket.
    pub const PLAIN: Transport = Transport::Tcp {
        tls: None,
        websocket: None,
    };

    /// Creates a QUIC transport with these TLS settings.
    pub fn quic(tls: Tls) -> Result<Transport, Error> {
        Ok(Transport::Quic {
            config: QuicConfig::new(&tls.config, Duration::ZERO)
                .map_err(|error| Error::Refused(error.to_string()))?,
            server_name: tls.server_name,
        })
    }

    /// Returns whether MQTT packets are written directly to a TCP socket.
    pub(crate) fn is_plain(&self) -> bool {
        matches!(
            self,
            Transport::Tcp {
                tls: None,
                websocket: None
            }
        )
    }

    /// Connects to `broker` from the address `source`, and performs all handshakes. `time_limit` applies to the TCP or
    /// QUIC handshake.
    pub(crate) async fn connect(
        self,
        broker: SocketAddr,
        source: Option<IpAddr>,
        closing: Closing,
        time_limit: Duration,
    ) -> io::Result<Box<dyn ReadWrite>> {
        let (host, port) = (broker.ip().to_string(), broker.port());
        let (tls, websocket) = match self {
            Transport::Tcp { tls, websocket } => (tls, websocket),
            Transport::Quic {
                config,
                server_name,
            } => {
                let stream =
                    client::connect_quic(&host, port, &server_name, source, &config, time_limit);
                return stream.await.map_err(io::Error::other);
            }
        };
        let socket = client::connect_tcp(&host, port, source, time_limit).await;
        let socket = socket.map_err(io::Error::other)?;
        if closing == Closing::Reset {
            set_socket_linger(&socket, Some(Duration::ZERO))?;
        }
        let stream = match tls {
            Some(tls) => client::connect_tls(socket, &tls.server_name, &tls.config)
                .await
                .map_err(|e| io::Error::other(e.to_string()))?,
            None => Box::new(socket),
        };
        match websocket {
            Some(path) => client::connect_websocket(stream, &broker.to_string(), &path)
                .await
                .map_err(io::Error::other),
            None => Ok(stream),
        }
    }
}
