//! Settings of a listener.

use std::fmt;
use std::net::{Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use crate::forwarded::AddressRange;

/// Default of [`ListenerSettings::tcp_keepalive`]. Detects unreachable clients within 4 minutes, even if they have
/// disabled the MQTT keep alive.
const TCP_KEEPALIVE: Duration = Duration::from_secs(120);

/// Default of [`ListenerSettings::quic_ping_interval`]. Many NAT routers forget a UDP binding after 30 seconds without
/// packets.
const QUIC_PING_INTERVAL: Duration = Duration::from_secs(10);

/// Address and protocol layers of a listener.
///
/// [`Transport::load`](crate::Transport::load) validates the settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerSettings {
    /// Address to listen on.
    pub address: ListenAddress,
    /// Maximum number of connections that the kernel establishes before the broker accepts them. If many clients
    /// reconnect at the same time, raise this limit together with `net.core.somaxconn`.
    pub backlog: u32,
    /// Don't accept IPv4 connections on the IPv6 wildcard address. Another listener can then use the same port for
    /// IPv4.
    pub ipv6_only: bool,
    /// Idle time after which the kernel sends TCP keepalive probes. If the client doesn't respond within the same time,
    /// the connection is closed. `None` disables probes. QUIC connections are closed after the same total time.
    pub tcp_keepalive: Option<Duration>,
    /// Idle time after which a QUIC listener sends a PING frame to a client. Clients with a short idle timeout get
    /// packets more often.
    pub quic_ping_interval: Duration,
    /// Expect a PROXY protocol header (version 1 or 2) on every connection, and trust it. Only use this for listeners
    /// that only a load balancer can reach.
    pub proxy_protocol: bool,
    /// Whether clients must use TLS to connect to the proxy, as reported in the PROXY header.
    pub proxy_tls: ProxyTls,
    /// TLS settings. `None` if clients connect without TLS.
    pub tls: Option<TlsSettings>,
    /// WebSocket settings. `None` if clients use MQTT without WebSocket.
    pub websocket: Option<WebSocketSettings>,
    /// Time limit for PROXY header, TLS handshake and WebSocket upgrade together.
    pub handshake_timeout: Duration,
}

impl ListenerSettings {
    /// Creates settings for plain connections on `address`.
    pub fn new(address: ListenAddress) -> Self {
        Self {
            address,
            backlog: 1024,
            ipv6_only: false,
            tcp_keepalive: Some(TCP_KEEPALIVE),
            quic_ping_interval: QUIC_PING_INTERVAL,
            proxy_protocol: false,
            proxy_tls: ProxyTls::Any,
            tls: None,
            websocket: None,
            handshake_timeout: Duration::from_secs(10),
        }
    }

    /// Validates the settings without accessing files or sockets.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn validate(&self) -> Result<(), SettingsError> {
        if self.handshake_timeout.is_zero() {
            return Err(SettingsError::new(
                "handshake_timeout",
                "must be longer than 0",
            ));
        }
        if self.backlog == 0 {
            return Err(SettingsError::new("backlog", "must be at least 1"));
        }
        if let Some(tls) = &self.tls {
            tls.validate()?;
        }
        if let Some(websocket) = &self.websocket {
            websocket.validate()?;
        }
        if self.is_quic() {
            self.validate_quic()?;
        }
        Ok(())
    }

    /// Returns whether clients use QUIC.
    pub fn is_quic(&self) -> bool {
        matches!(self.address, ListenAddress::Udp(_))
    }

    fn validate_quic(&self) -> Result<(), SettingsError> {
        let (key, problem) = if self.tls.is_none() {
            ("tls", "is required for QUIC")
        } else if self.proxy_protocol {
            ("proxy_protocol", "does not work with QUIC")
        } else if self.websocket.is_some() {
            ("websocket", "does not work with QUIC")
        } else if self.quic_ping_interval.is_zero() {
            ("quic.ping_interval", "must be longer than 0")
        } else {
            return Ok(());
        };
        Err(SettingsError::new(key, problem))
    }
}

/// Whether clients must use TLS to connect to the proxy in front of the listener.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProxyTls {
    /// Clients may connect to the proxy with or without TLS.
    #[default]
    Any,
    /// Clients must connect to the proxy with TLS.
    Required,
    /// Clients must connect to the proxy with TLS and a client certificate that the proxy has verified.
    Certificate,
}

/// Address of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenAddress {
    /// IP address and port. Unless `ipv6_only` is set, the IPv6 wildcard address also accepts IPv4 connections, and is
    /// replaced by the IPv4 wildcard address on systems without IPv6.
    Tcp(SocketAddr),
    /// IP address and UDP port of a QUIC listener. The IPv6 wildcard address works as for TCP.
    Udp(SocketAddr),
    /// Host name, resolved when the listener is bound. Uses the first address that can be bound.
    Name {
        /// Host name.
        host: String,
        /// Port number.
        port: u16,
    },
    /// Unix socket on this machine.
    Unix {
        /// Path of the socket file, which is removed when the listener is dropped.
        path: PathBuf,
        /// Permissions of the socket file, such as `0o660`. Connecting requires write permission.
        mode: u32,
    },
}

impl ListenAddress {
    /// Creates the address of a listener that accepts connections on all IP addresses of this machine.
    pub fn any(port: u16) -> Self {
        Self::Tcp(SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)))
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) | Self::Udp(address) => address.fmt(f),
            Self::Name { host, port } => write!(f, "{host}:{port}"),
            Self::Unix { path, .. } => write!(f, "unix:{}", path.display()),
        }
    }
}

/// TLS settings of a listener.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// PEM file with the server certificate, followed by intermediate certificates.
    pub certificate: PathBuf,
    /// PEM files or directories with intermediate certificates. Only used if `certificate` doesn't contain any.
    pub intermediates: Vec<PathBuf>,
    /// PEM file with the unencrypted private key of `certificate` (PKCS #8, PKCS #1 or SEC 1).
    pub key: PathBuf,
    /// PEM files or directories with the CAs of client certificates. In directories, all `.pem` and `.crt` files are
    /// read. If the list is empty, clients are not asked for a certificate.
    pub client_ca: Vec<PathBuf>,
    /// Refuse clients without a certificate. If `false`, clients may connect without a certificate, but any certificate
    /// that they send is verified.
    pub require_client_certificate: bool,
    /// Accept client certificates outside of their validity period.
    pub ignore_client_dates: bool,
    /// PEM file with certificate revocation lists. Client certificates are refused unless it contains a current list of
    /// the CA that has issued them.
    pub crl: Option<PathBuf>,
    /// Oldest accepted TLS version.
    pub minimum_version: TlsVersion,
    /// Supported application protocols (ALPN), in order of preference. Clients that only offer others are refused (RFC
    /// 7301). If the list is empty, clients may offer any protocol.
    pub alpn: Vec<String>,
}

impl TlsSettings {
    /// Creates settings that don't ask clients for a certificate.
    pub fn new(certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self {
            certificate: certificate.into(),
            key: key.into(),
            ..Self::default()
        }
    }

    fn validate(&self) -> Result<(), SettingsError> {
        if self.client_ca.is_empty() {
            if self.require_client_certificate {
                let problem = "needs tls.client_ca, the CAs that issue client certificates";
                return Err(SettingsError::new(
                    "tls.require_client_certificate",
                    problem,
                ));
            }
            if self.crl.is_some() {
                let problem =
                    "needs tls.client_ca: without it, client certificates are not verified";
                return Err(SettingsError::new("tls.crl", problem));
            }
        }
        let valid = |protocol: &String| (1..=255).contains(&protocol.len());
        if !self.alpn.iter().all(valid) {
            return Err(SettingsError::new(
                "tls.alpn",
                "protocol names must have 1 to 255 bytes",
            ));
        }
        Ok(())
    }
}

/// TLS version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TlsVersion {
    /// TLS 1.2 (RFC 5246).
    #[default]
    Tls12,
    /// TLS 1.3 (RFC 8446).
    Tls13,
}

/// WebSocket settings of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebSocketSettings {
    /// Accepted URL paths, without the query, or `*` for all. Requests for other paths are answered with 404.
    pub paths: Vec<String>,
    /// Origins whose web pages may connect, such as `https://example.org`. `None` allows all. Only affects clients that
    /// send an Origin header, such as browsers.
    pub allowed_origins: Option<Vec<String>>,
    /// Trusted proxies, whose `X-Forwarded-For` header contains the address of the client.
    pub proxies: Vec<AddressRange>,
}

impl Default for WebSocketSettings {
    fn default() -> Self {
        Self {
            paths: ["/", "/mqtt", "/ws"].map(String::from).to_vec(),
            allowed_origins: None,
            proxies: Vec::new(),
        }
    }
}

impl WebSocketSettings {
    fn validate(&self) -> Result<(), SettingsError> {
        if self.paths.is_empty() {
            return Err(SettingsError::new("websocket.paths", "contains no path"));
        }
        let is_path = |path: &&String| path.starts_with('/') || *path == "*";
        if let Some(path) = self.paths.iter().find(|path| !is_path(path)) {
            let problem = format!("{path:?} does not start with '/'");
            return Err(SettingsError::new("websocket.paths", problem));
        }
        Ok(())
    }
}

/// Describes an invalid setting of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingsError {
    /// Configuration key within the listener's table, such as `tls.certificate`.
    pub key: &'static str,
    /// Path of the invalid file to which the setting refers. `None` if the problem is not in a file.
    pub file: Option<PathBuf>,
    /// Description of the problem, in one line.
    pub problem: String,
}

impl SettingsError {
    pub(crate) fn new(key: &'static str, problem: impl Into<String>) -> Self {
        Self {
            key,
            file: None,
            problem: problem.into(),
        }
    }
}

impl fmt::Display for SettingsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.key)?;
        if let Some(file) = &self.file {
            write!(f, "{}: ", file.display())?;
        }
        f.write_str(&self.problem)
    }
}

impl std::error::Error for SettingsError {}
