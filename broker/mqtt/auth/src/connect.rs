//! Information about a connecting client.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    sync::Arc,
};

use bytes::Bytes;

/// CONNECT as seen by authenticators, or an AUTH that starts a re-authentication. An AUTH has no password and no
/// user properties, and its peer never counts as local.
///
/// All lengths were checked before: the protocol limits each field to 65,535 bytes, and the listener limits the packet.
#[derive(Clone, Default)]
pub struct ConnectRequest {
    /// Client ID. If the client sent none, the broker has already assigned one.
    pub client_id: String,
    /// User name sent in the CONNECT, not yet verified. For a re-authentication, the current user name of the client.
    pub username: Option<String>,
    /// Password. May contain any bytes.
    pub password: Option<Bytes>,
    /// Origin of the connection.
    pub peer: PeerIdentity,
    /// Enhanced authentication, if the client requested it (MQTT 5, 4.12).
    pub authentication: Option<EnhancedAuthentication>,
    /// User properties of the CONNECT in their original order. Empty for a re-authentication.
    pub user_properties: Vec<(String, String)>,
}

/// Returns the network that represents an address in limits and bans. For global IPv6 addresses this is the /64
/// network, since a single client usually controls all of it. Other addresses represent themselves.
pub fn network_of(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(long) if long.segments()[0] & 0xe000 == 0x2000 => {
            Ipv6Addr::from_bits(long.to_bits() & !u128::from(u64::MAX)).into()
        }
        other => other,
    }
}

/// Authentication method and initial data from a CONNECT, or from an AUTH that starts a re-authentication (MQTT 5,
/// 3.1.2.11.9 and 4.12.1).
#[derive(Clone)]
pub struct EnhancedAuthentication {
    /// Name of the authentication method, such as `SCRAM-SHA-256`.
    pub method: String,
    /// Initial data from the client. May be empty.
    pub data: Bytes,
}

/// Origin of a connection as seen by its listener. The default is an unknown peer, which is not trusted as local.
#[derive(Clone, Default)]
pub struct PeerIdentity {
    /// IP address of the client, taken from the PROXY header if the listener trusts it. `None` on a Unix socket.
    pub address: Option<SocketAddr>,
    /// Whether the client runs on this machine, connected through a loopback address or a Unix socket.
    pub is_local: bool,
    /// Whether the connection comes from an HTTP proxy on this machine that forwards the request of another client.
    pub is_forwarded: bool,
    /// Whether the client is a web page from another origin, open in a browser on this machine. Such a client is not
    /// local.
    pub is_cross_origin_page: bool,
    /// Name of the listener that accepted the connection.
    pub listener: Arc<str>,
    /// Client certificate, if the client presented one and it was verified.
    pub certificate: Option<Certificate>,
}

/// Names from a verified client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// Most specific common name of the certificate's subject.
    pub common_name: Option<String>,
    /// Complete subject of the certificate in RFC 2253 format.
    pub subject: String,
    /// Alternative names and fingerprint. `None` if a proxy has not reported them.
    pub details: Option<Arc<CertificateDetails>>,
}

/// Subject alternative names and fingerprint of a client certificate. The names are printable ASCII.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateDetails {
    /// Host names.
    pub dns: Vec<String>,
    /// Email addresses.
    pub email: Vec<String>,
    /// URIs, such as SPIFFE IDs.
    pub uri: Vec<String>,
    /// IPv4 and IPv6 addresses.
    pub ip: Vec<String>,
    /// SHA-256 hash of the certificate in lower-case hexadecimal digits. Only test cases of plugins may omit it.
    pub fingerprint: Option<String>,
}

/// Omits the password and the authentication data.
impl fmt::Debug for ConnectRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectRequest")
            .field("client_id", &self.client_id)
            .field("username", &self.username)
            .field("address", &self.peer.address)
            .field("listener", &self.peer.listener)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_grouped_by_network() {
        for (address, network) in [
            ("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::"),
            ("fd00::7", "fd00::7"),
            ("fe80::7", "fe80::7"),
            ("::1", "::1"),
            ("192.0.2.7", "192.0.2.7"),
        ] {
            let address: IpAddr = address.parse().expect("an address");
            assert_eq!(network_of(address).to_string(), network);
        }
    }

    #[test]
    fn debug_output_hides_secrets() {
        let request = ConnectRequest {
            client_id: "pump".into(),
            password: Some(Bytes::from_static(b"hunter2")),
            authentication: Some(EnhancedAuthentication {
                method: "PLAIN".into(),
                data: Bytes::from_static(b"hunter3"),
            }),
            ..Default::default()
        };
        let shown = format!("{request:?}");
        assert!(shown.contains("pump"));
        assert!(
            !shown.contains("hunter") && !shown.contains("104, 117"),
            "{shown}"
        );
    }
}
