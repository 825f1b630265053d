//! Listeners.

use std::path::PathBuf;
use std::time::Duration;

use dunlin_net::AddressRange;

use super::access::AccessOverrides;
use crate::schema::address::ListenAddress;
use crate::schema::collection::Override;
use crate::schema::declare::{choices, section};
use crate::schema::quantity::ByteSize;
use crate::schema::versions::{MqttVersion, TlsVersion};

section! {
    /// A listener: its address, protocol and restrictions for its clients. Keys set to `"inherit"`
    /// use the value from `[limits]` or `[access]`.
    pub struct ListenerConfig {
        /// Name of the listener in logs and metrics. Defaults to the address, for QUIC with the
        /// prefix `quic:`. Also identifies the listener on reload.
        pub name: String = String::new(),
        /// Address to listen on: an IP address or host name with a port, or `unix:` and a path.
        /// `[::]` accepts IPv6 and IPv4 connections. Use the address of one interface to accept
        /// connections from a single network.
        pub address: ListenAddress =
            ListenAddress::Socket((std::net::Ipv6Addr::UNSPECIFIED, 1883).into()),
        /// Whether an IPv6 address accepts IPv6 connections only. Set it if IPv4 has a separate
        /// listener on the same port.
        pub ipv6_only: bool = false,
        /// Protocol: MQTT over TCP, over WebSocket for browsers, or over QUIC for clients whose
        /// address changes. QUIC requires `tls` and uses UDP, so a TCP listener can have the same
        /// port.
        pub protocol: Protocol = Protocol::Mqtt,
        /// Accepted MQTT versions. Remove versions to refuse old or faulty clients.
        pub mqtt_versions: Vec<MqttVersion> =
            vec![MqttVersion::Mqtt31, MqttVersion::Mqtt311, MqttVersion::Mqtt5],
        /// Whether connections must start with a PROXY protocol header (v1 or v2). Enable it only
        /// behind a load balancer that sends the header: otherwise clients could claim any address.
        pub proxy_protocol: bool = false,
        /// Whether clients must have used TLS, or also a client certificate, to reach a proxy that
        /// terminates TLS. The proxy reports this in the PROXY protocol header, which is trusted:
        /// with `certificate`, anybody who can bypass the proxy can impersonate any user.
        pub proxy_tls: ProxyTls = ProxyTls::Any,
        /// Prefix added to all topics of this listener's clients, and removed from the topics they
        /// receive. It should end with `/`. Client IDs are shared: while a session exists, clients
        /// behind other mount points are refused its ID. To separate customers, use `tenant`.
        pub mount_point: String = String::new(),
        /// Name of the tenant in `[[tenants]]` that all clients of this listener belong to. If it
        /// is empty, the user or a plugin chooses the tenant.
        pub tenant: String = String::new(),
        /// Maximum QoS at which clients may publish and subscribe.
        pub max_qos: u8 = 2; 0..=2,
        /// Whether clients may publish retained messages.
        pub retain_available: bool = true,
        /// Lets this listener acknowledge messages with less durability, and so sooner, than the
        /// rest of the broker. With `"fsync"`, a message is acknowledged once it is on the local
        /// disk, without waiting for a replica. With `"os"`, the broker does not wait for the disk
        /// either. Messages that arrive while the broker still syncs or replicates previous ones
        /// wait for that in any case. Use it for clients that send rarely, if half a millisecond of
        /// latency matters more than a lost message.
        pub durability: Override<Durability> = Override(None),
        /// Maximum number of open connections on this listener. Use it to reserve connections for
        /// other listeners.
        pub max_connections: Option<u32> = None,
        /// Maximum size of an MQTT packet on this listener. See `limits.packet_size`.
        pub max_packet_size: Override<ByteSize> = Override(None); 20..=268_435_460,
        /// Maximum number of topic aliases in each direction; 0 disables them. See
        /// `limits.topic_aliases`.
        pub max_topic_alias: Override<u16> = Override(None),
        /// Maximum number of topic aliases in messages to a client. See
        /// `limits.outgoing_topic_aliases`.
        pub max_outgoing_topic_alias: Override<u16> = Override(None),
        /// Maximum keep alive in whole seconds. See `limits.keepalive` and
        /// `limits.enforce_keepalive`.
        pub max_keepalive: Override<Duration> = Override(None); 10_000..=65_535_000,
        /// TLS settings. The listener uses TLS if a certificate is configured.
        pub tls: Option<TlsConfig> = None,
        /// WebSocket settings, used if `protocol` is `websockets`.
        pub websocket: WebSocketConfig = WebSocketConfig::default(),
        /// QUIC settings, used if `protocol` is `quic`.
        pub quic: QuicConfig = QuicConfig::default(),
        /// Access settings that override `[access]` for this listener.
        pub access: AccessOverrides = AccessOverrides::default(),
    }
}

impl ListenerConfig {
    /// Returns the name of the listener, or its address if it has no name.
    pub fn label(&self) -> String {
        match self.name.as_str() {
            "" if self.is_quic() => format!("quic:{}", self.address),
            "" => self.address.to_string(),
            name => name.to_owned(),
        }
    }

    /// Returns whether the listener uses QUIC, and therefore a UDP port.
    pub fn is_quic(&self) -> bool {
        self.protocol == Protocol::Quic
    }
}

choices! {
    /// Protocol of a listener.
    pub enum Protocol {
        /// MQTT directly over TCP, TLS or a unix socket.
        Mqtt = "mqtt",
        /// MQTT in binary WebSocket frames.
        WebSockets = "websockets",
        /// MQTT in one bidirectional QUIC stream, with the application protocol (ALPN) `mqtt`.
        Quic = "quic",
    }
}

choices! {
    /// Clients that a listener accepts behind a proxy that terminates TLS.
    pub enum ProxyTls {
        /// Accepts clients with or without TLS.
        Any = "any",
        /// Requires TLS.
        Required = "required",
        /// Requires TLS and a client certificate that the proxy has verified.
        Certificate = "certificate",
    }
}

section! {
    /// TLS settings of a listener. All files are in PEM format. A reload reads them again, and
    /// only closes the connections of clients whose certificate is revoked.
    pub struct TlsConfig {
        /// Server certificate, followed by its intermediate certificates.
        pub certificate: PathBuf = PathBuf::new(),
        /// Files and directories to search for intermediate certificates, if `certificate` does not
        /// contain them.
        pub intermediates: Vec<PathBuf> = Vec::new(),
        /// Private key of the server certificate.
        pub key: PathBuf = PathBuf::new(),
        /// Certificate authorities for client certificates: files, or directories with `.pem` and
        /// `.crt` files. Set it to request certificates from clients.
        pub client_ca: Vec<PathBuf> = Vec::new(),
        /// Whether to refuse clients without a certificate. Use it if clients authenticate with
        /// certificates.
        pub require_client_certificate: bool = false,
        /// Whether to accept expired and not yet valid client certificates. Use it for devices
        /// without a clock, or whose certificates are never renewed.
        pub ignore_client_certificate_dates: bool = false,
        /// Certificate revocation lists of all authorities in `client_ca`. Use it to block clients
        /// before their certificates expire. A new list also disconnects the clients in it.
        pub crl: Option<PathBuf> = None,
        /// Minimum TLS version. Use 1.3 if all clients support it.
        pub min_version: TlsVersion = TlsVersion::Tls12,
    }
}

section! {
    /// QUIC settings of a listener.
    pub struct QuicConfig {
        /// Idle time after which the broker sends a QUIC PING to a client. It keeps the bindings
        /// of NAT routers open. Clients that announce a short idle timeout get packets more often.
        /// Raise it for devices that run on batteries.
        pub ping_interval: Duration = Duration::from_secs(10); 100..=86_400_000,
    }
}

section! {
    /// WebSocket settings of a listener.
    pub struct WebSocketConfig {
        /// Accepted paths of WebSocket requests; `*` accepts all. Requests with other paths get the
        /// status 404.
        pub paths: Vec<String> = ["/", "/mqtt", "/ws"].map(String::from).into(),
        /// Origins of web pages that may connect, such as `https://example.org`. If the list is
        /// empty, all pages may connect, but cross-origin pages count as remote clients, even in a
        /// browser on this machine, and need a user name and password. List a page's origin to let
        /// it connect as a local client. Also set the list if browsers store credentials for this
        /// broker, because any page could otherwise connect with them.
        pub origins: Vec<String> = Vec::new(),
        /// Addresses or ranges of proxies, such as `"10.0.0.0/8"`, whose `X-Forwarded-For` header
        /// is trusted to contain the client's address. The header is ignored for other clients.
        /// Clients behind a proxy never count as local for `allow_anonymous`.
        pub proxies: Vec<AddressRange> = Vec::new(),
    }
}

choices! {
    /// Condition under which a message counts as stored.
    pub enum Durability {
        /// Data counts as stored after it has been synced to disk.
        Fsync = "fsync",
        /// Data counts as stored after it has been written to the operating system, before it is
        /// synced to disk.
        Os = "os",
    }
}
