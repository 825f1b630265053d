//! Initiates a link to a peer, at any of the peer's addresses.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use quinn::Connection;
use rustls::pki_types::CertificateDer;

use crate::endpoints::addresses::{ConnectError, connect_first};
use crate::endpoints::close_reason::LinkError;
use crate::endpoints::connection::{BULK_CONNECTION, CONTROL_CONNECTION, STREAMS_CONNECTION};
use crate::endpoints::tls;
use crate::identity::verify::CertificateRefusal;
use crate::link::link_connection::{LinkConnection, LinkConnections};
use crate::link::local::{LocalNode, random_u64};
use crate::link::peer::Peer;

/// Establishes all connections of a link to `peer`. Sets `sent_hello` before sending the first hello: from then on, the
/// peer may have accepted the link.
pub(crate) async fn dial(
    local: &LocalNode,
    peer: &Peer,
    sent_hello: &AtomicBool,
) -> Result<LinkConnections, LinkError> {
    let names = peer.link_state.lock().addresses.clone();
    let connection = connect_first(&names, |address| {
        connect(local, peer, CONTROL_CONNECTION, address)
    });
    let connection = connection.await.map_err(|error| error.to_string())?;
    let address = connection.remote_address();
    sent_hello.store(true, Relaxed);

    let link = random_u64();
    let begin = async |connection, number| {
        LinkConnection::initiate(connection, &local.hello(link, number)).await
    };
    let control = begin(connection, CONTROL_CONNECTION).await?;
    peer.refuse_replaced_process(&control)?;
    let next = async |number| {
        let connection = connect(local, peer, number, address).await;
        begin(connection.map_err(|error| error.to_string())?, number).await
    };
    let others = async {
        tokio::try_join!(
            next(0),
            next(1),
            next(BULK_CONNECTION),
            next(STREAMS_CONNECTION)
        )
    };
    let (messages_0, messages_1, bulk, relays) = tokio::select! {
        others = others => others?,
        _ = control.connection.closed() => return Err(LinkError::from_connection(&control.connection)),
    };
    Ok(vec![messages_0, messages_1, bulk, control, relays])
}

/// Connects to `address` and verifies that the node at this address is `peer`.
async fn connect(
    local: &LocalNode,
    peer: &Peer,
    number: u8,
    address: SocketAddr,
) -> Result<Connection, ConnectError> {
    let tls = tls_for(local, peer)?;
    local.endpoints.connect(number, address, tls).await
}

/// Returns the TLS settings for a connection that only `peer` can accept.
pub(crate) fn tls_for(local: &LocalNode, peer: &Peer) -> Result<tls::ClientTls, ConnectError> {
    let (members, expected) = (local.members.clone(), peer.node);
    let check = move |certificate: &CertificateDer<'_>, others: &[CertificateDer<'_>], now| {
        let holder = members.admit(certificate, others, now)?;
        let found = holder.node;
        if holder.is_expired {
            Err(CertificateRefusal::Expired)
        } else if found != expected {
            Err(CertificateRefusal::OtherNode { found, expected })
        } else {
            Ok(())
        }
    };
    let tls = tls::client_config(tls::LINK_ALPN, Some(local.members.clone()), check);
    tls.map_err(ConnectError::failed)
}
