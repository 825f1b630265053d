//! Search for the cluster node that has a client's session.

use std::error::Error;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;

use dunlin_auth::{Certificate, Grant};
use dunlin_net::{ByteStream, CertificateSerial, Peer};

use crate::relays::Relays;

/// Finds the cluster node that has a client's session.
pub trait SessionLocator: Send + Sync + 'static {
    /// Returns the location of a client's session. May wait for other nodes, so the caller must limit the time.
    ///
    /// # Errors
    /// The session isn't available, for example because its node is unreachable. The message is for the log and the
    /// client.
    fn locate<'a>(
        &'a self,
        request: SessionRequest<'a>,
    ) -> Pin<Box<dyn Future<Output = Result<SessionLocation, LocateError>> + 'a>>;

    /// Returns the reason for a client whose session was not reached in time.
    fn timeout_error(&self) -> LocateError {
        LocateError::TimedOut
    }

    /// Returns the list in which relayed connections wait for a move of their session.
    fn relays(&self) -> &Arc<Relays>;
}

/// Client that another node has authenticated and relays to this one.
#[derive(Clone, Debug, Default)]
pub struct PreAuthenticated {
    /// Permissions that the client got when the other node authenticated it.
    pub grant: Grant,
    /// Address of the client, which also encodes whether it is local: see
    /// [`client_address_and_is_local`](Self::client_address_and_is_local).
    pub address: Option<SocketAddr>,
    /// [Key](crate::ListenerContext::key) of the listener that accepted the client.
    pub listener: Arc<str>,
    /// Name of the client's listener on the other node, unless it equals the key. Unknown before cluster version 7.
    pub listener_name: Option<Arc<str>>,
    /// Verified certificate of a client that can re-authenticate, or whose user a plugin checks again.
    pub certificate: Option<Certificate>,
    /// Serial number of the client's certificate, for the revocation lists of this node.
    pub certificate_serial: Option<Arc<CertificateSerial>>,
    /// Number that identifies the relay in the cluster, if the relaying node can take over the connection.
    pub relay_id: Option<u64>,
    /// Tenant that the other node has chosen for the client.
    pub tenant: Option<String>,
}

/// Value of [`PreAuthenticated::address`] for a remote client without a known address. `None` means a unix socket.
const UNKNOWN_REMOTE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

impl PreAuthenticated {
    /// Describes a client that this node has authenticated, for the node that has its session. `listener` is the key of
    /// the client's listener.
    pub(crate) fn new(peer: &Peer, grant: Grant, listener: Arc<str>) -> Self {
        // With the address of a local proxy, the other node would treat remote clients as local.
        let is_misleading = !peer.is_loopback
            && peer
                .address
                .is_none_or(|address| address.ip().is_loopback());
        PreAuthenticated {
            grant,
            address: if is_misleading {
                Some(UNKNOWN_REMOTE)
            } else {
                peer.address
            },
            listener,
            ..PreAuthenticated::default()
        }
    }

    /// Returns the address of the client, and whether it runs on the same machine as the node that accepted it.
    pub fn client_address_and_is_local(&self) -> (Option<SocketAddr>, bool) {
        match self.address {
            // A loopback address with port 0 means that the client is remote and its address unknown.
            Some(address) if address.ip().is_loopback() && address.port() == 0 => (None, false),
            address => (
                address,
                address.is_none_or(|address| address.ip().is_loopback()),
            ),
        }
    }
}

/// Request for the session of a connecting client.
#[derive(Clone, Copy, Debug)]
pub struct SessionRequest<'a> {
    pub client_id: &'a str,
    /// Whether to discard an existing session.
    pub clean_start: bool,
    /// Whether the session outlives the connection.
    pub is_persistent: bool,
    /// Whether another node has relayed the client to this one.
    pub is_relayed: bool,
    /// Whether an existing session with this client ID may belong to another user, or to a client behind another
    /// mount point, and so must not be taken over. Only the node that has the session can check that, so the client
    /// must be relayed there.
    pub may_be_foreign: bool,
    /// Whether mount points are among the reasons for `may_be_foreign`. Nodes of 0.5.0 only check those.
    pub has_other_mount_points: bool,
    pub client: &'a PreAuthenticated,
}

/// Node that has a client's session or will create it.
pub enum SessionLocation {
    /// This node. The value is a claim for the client ID: newer connections with this ID, on all cluster nodes, wait
    /// until the claim is dropped. That happens when the client has its session.
    Local(Option<Box<dyn Send>>),
    /// Another node, which is connected to this one through the contained stream. The request is set if the client has
    /// a certificate.
    Remote(Box<dyn ByteStream>, Option<RevocationRequest>),
}

/// Future that makes the node with a relayed client's session call [`revoke_certificate`](crate::revoke_certificate),
/// and waits for its confirmation. Nothing is sent until it is polled.
pub type RevocationRequest = Pin<Box<dyn Future<Output = io::Result<()>>>>;

/// Reason why a client's session is not available.
#[derive(Debug, thiserror::Error)]
pub enum LocateError {
    #[error("this node has not finished starting, refusing the client: try again later")]
    Starting,
    #[error(
        "this node refuses clients until it has applied the cluster's latest users, access rules and settings, \
         which can include compiling a plugin: try again later"
    )]
    OutdatedAccess,
    /// The cluster cannot tell or decide which node has the session.
    #[error(transparent)]
    Placement(Box<dyn Error + Send + Sync>),
    #[error("cannot reach node {0}, which has the client's session: {1}")]
    Unreachable(String, io::Error),
    /// Other nodes have not responded in time. The text names them.
    #[error(
        "cannot open the client's session, refusing the client: \
         the cluster has waited for longer than limits.connect_timeout for an unresponsive node: {0}"
    )]
    Unresponsive(String),
    #[error("the client's session has moved to another node: try again")]
    Moved,
    #[error(
        "cannot open the client's session within limits.connect_timeout, refusing the client: the session is moving \
         to another node, or its node is slow; check `dunlin cluster status` if this continues"
    )]
    TimedOut,
}

#[cfg(test)]
mod tests {
    use dunlin_net::Protocol;

    use super::*;

    #[test]
    fn a_relayed_client_keeps_its_locality() {
        let client_address_and_is_local = |address: Option<&str>, is_loopback| {
            let peer = Peer {
                address: address.map(|address| address.parse().unwrap()),
                is_loopback,
                is_forwarded: false,
                is_cross_origin: false,
                certificate: None,
                protocol: Protocol::Tcp,
            };
            let pre_authenticated = PreAuthenticated::new(&peer, Grant::default(), "".into());
            let (address, is_local) = pre_authenticated.client_address_and_is_local();
            (address.map(|address| address.to_string()), is_local)
        };
        let remote = "192.0.2.7:4711";
        assert_eq!(
            client_address_and_is_local(Some(remote), false),
            (Some(remote.into()), false)
        );
        for local in ["127.0.0.1:4711", "[::1]:4711"] {
            assert_eq!(
                client_address_and_is_local(Some(local), true),
                (Some(local.into()), true)
            );
            // A client behind a proxy on the same machine isn't local.
            assert_eq!(
                client_address_and_is_local(Some(local), false),
                (None, false)
            );
        }
        assert_eq!(
            client_address_and_is_local(None, true),
            (None, true),
            "a unix socket"
        );
        assert_eq!(
            client_address_and_is_local(None, false),
            (None, false),
            "proxy header without an address"
        );
    }
}
