//! Sockets and transports of listeners.

use dunlin_config::{Config, ListenerConfig, Protocol, TlsConfig};
use dunlin_net::{
    ListenAddress, ListenerSettings, ProxyTls, TlsSettings, TlsVersion, Transport,
    WebSocketSettings,
};

use crate::error::ListenerError;

/// Returns the socket settings of a listener, one for each address that its host name resolves to.
///
/// # Errors
/// The host name cannot be resolved.
pub fn socket_settings(
    config: &Config,
    listener: &ListenerConfig,
) -> Result<Vec<ListenerSettings>, ListenerError> {
    let addresses = match &listener.address {
        dunlin_config::ListenAddress::Unix(path) => vec![ListenAddress::Unix {
            path: path.clone(),
            mode: 0o660,
        }],
        address => {
            let found = address.resolve();
            let found = found.map_err(|error| ListenerError::Resolve(address.clone(), error))?;
            let kind = if listener.is_quic() {
                ListenAddress::Udp
            } else {
                ListenAddress::Tcp
            };
            found.into_iter().map(kind).collect()
        }
    };
    let settings = |address| ListenerSettings {
        ipv6_only: listener.ipv6_only,
        tcp_keepalive: config.limits.tcp_keepalive,
        quic_ping_interval: listener.quic.ping_interval,
        proxy_protocol: listener.proxy_protocol,
        proxy_tls: match listener.proxy_tls {
            dunlin_config::ProxyTls::Any => ProxyTls::Any,
            dunlin_config::ProxyTls::Required => ProxyTls::Required,
            dunlin_config::ProxyTls::Certificate => ProxyTls::Certificate,
        },
        tls: listener.tls.as_ref().map(tls_settings),
        websocket: (listener.protocol == Protocol::WebSockets).then(|| WebSocketSettings {
            paths: listener.websocket.paths.clone(),
            proxies: listener.websocket.proxies.clone(),
            allowed_origins: Some(listener.websocket.origins.clone()).filter(|all| !all.is_empty()),
        }),
        handshake_timeout: config.limits.connect_timeout,
        ..ListenerSettings::new(address)
    };
    Ok(addresses.into_iter().map(settings).collect())
}

/// Loads the TLS and WebSocket layers of a listener's connections.
///
/// # Errors
/// A file cannot be read or is invalid.
pub fn load_transport(
    listener: &ListenerConfig,
    settings: &ListenerSettings,
) -> Result<Transport, ListenerError> {
    Transport::load(settings).map_err(|error| ListenerError::Transport(listener.label(), error))
}

/// Converts the TLS settings of a listener or of the admin address.
pub(super) fn tls_settings(tls: &TlsConfig) -> TlsSettings {
    TlsSettings {
        intermediates: tls.intermediates.clone(),
        client_ca: tls.client_ca.clone(),
        require_client_certificate: tls.require_client_certificate,
        ignore_client_dates: tls.ignore_client_certificate_dates,
        crl: tls.crl.clone(),
        minimum_version: match tls.min_version {
            dunlin_config::TlsVersion::Tls12 => TlsVersion::Tls12,
            dunlin_config::TlsVersion::Tls13 => TlsVersion::Tls13,
        },
        ..TlsSettings::new(tls.certificate.clone(), tls.key.clone())
    }
}
