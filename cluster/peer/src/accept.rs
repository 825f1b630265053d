//! Accepts QUIC connections: authenticates the caller, then passes the connection to the task that maintains the link
//! or serves a certificate request.

use std::sync::Arc;

use dunlin_meta::NodeId;
use quinn::crypto::rustls::HandshakeData;
use quinn::{Connection, Incoming};
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::sync::Semaphore;

use crate::endpoints::close_reason::{CloseReason, LinkError, explain_connection_error};
use crate::endpoints::connection::{
    HANDSHAKE_TIMEOUT, LARGE_MESSAGE_CONNECTION, REGISTRATION_CONNECTION, WORKER_CONNECTION_NUMBER,
    handshake_timeout, number_from_cid,
};
use crate::endpoints::tls;
use crate::identity::verify::CertifiedNode;
use crate::link::link_connection::LinkConnection;
use crate::link::local::LocalNode;
use crate::link::path_tasks;
use crate::link::peer::Peer;
use crate::registration::CertificateIssuer;
use crate::registration::server::{ServeError, TIME_LIMITS, serve};
use crate::transport::MessagePath;

/// Maximum number of connections per socket whose caller is not authenticated yet.
const MAX_UNAUTHENTICATED: usize = 256;
/// Above this number of unauthenticated connections, callers must first prove that they own their source address (QUIC
/// Retry).
const MAX_UNAUTHENTICATED_BEFORE_QUIC_RETRY: usize = MAX_UNAUTHENTICATED / 2;
/// Number of unauthenticated connections that may take longer than [`HANDSHAKE_TIMEOUT`].
const MAX_SLOW_HANDSHAKES: usize = MAX_UNAUTHENTICATED / 8;

/// Maximum number of concurrent certificate requests per socket, counted separately for members and unknown callers.
const MAX_CERTIFICATE_REQUESTS: usize = 16;

/// Accepts connections from other nodes until `endpoint` is closed. `path` names the thread that runs this endpoint: a
/// worker, or the thread for large messages. If a peer connects to forward MQTT messages, that thread's handler gets
/// them.
pub(crate) async fn accept(
    local: Arc<LocalNode>,
    issuer: Arc<dyn CertificateIssuer>,
    endpoint: quinn::Endpoint,
    path: MessagePath,
) {
    let unauthenticated = Arc::new(Semaphore::new(MAX_UNAUTHENTICATED));
    let requests = [(); 2].map(|()| Arc::new(Semaphore::new(MAX_CERTIFICATE_REQUESTS)));
    while let Some(incoming) = endpoint.accept().await {
        let pending = MAX_UNAUTHENTICATED - unauthenticated.available_permits();
        if pending > MAX_UNAUTHENTICATED_BEFORE_QUIC_RETRY && incoming.may_retry() {
            // Errors are ignored, because a caller that doesn't receive the Retry packet connects again.
            let _ = incoming.retry();
            continue;
        }
        let Ok(permit) = unauthenticated.clone().try_acquire_owned() else {
            incoming.refuse();
            continue;
        };
        let (local, issuer, requests) = (local.clone(), issuer.clone(), requests.clone());
        tokio::spawn(async move {
            let address = incoming.remote_address();
            let authenticated = authenticate(&local, incoming, pending).await;
            drop(permit);
            let refused = match authenticated {
                Ok(Accepted::Link) => return,
                Ok(Accepted::Path(peer, part)) => {
                    let Some(handler) = local.path_handler(path) else {
                        return CloseReason::ProtocolViolation.close(&part.connection);
                    };
                    match path_tasks::accept(&local, peer, *part, handler).await {
                        Ok(()) => return,
                        Err(reason) => reason.to_string(),
                    }
                }
                Ok(Accepted::Request(request)) => match answer(&*issuer, &requests, &request).await
                {
                    Ok(()) => return,
                    Err(error) if error.is_local() => {
                        let node = request.member;
                        tracing::warn!(%address, ?node, %error, "cannot issue a certificate to a node");
                        return;
                    }
                    Err(error) => error.to_string(),
                },
                Err(reason) => reason.to_string(),
            };
            // Refusals are logged at debug level, because unknown callers could flood the log, and members log refusals
            // themselves.
            tracing::debug!(%address, error = %refused, "a connection to cluster.address was refused or failed");
        });
    }
}

/// Purpose of an authenticated connection.
enum Accepted {
    /// The connection was passed to the task that maintains the link.
    Link,
    /// Connection that the peer has opened to forward MQTT messages, either from one of its workers or for large
    /// messages.
    Path(Arc<Peer>, Box<LinkConnection>),
    Request(PendingRequest),
}

/// Connection on which the caller requests a certificate.
struct PendingRequest {
    connection: Connection,
    member: Option<NodeId>,
}

/// Handles another node's request for a certificate, unless too many requests are being handled. `permits` has two
/// separate limits: index 0 for unknown callers, such as joining nodes, and index 1 for members that renew a
/// certificate.
async fn answer(
    issuer: &dyn CertificateIssuer,
    permits: &[Arc<Semaphore>; 2],
    PendingRequest { connection, member }: &PendingRequest,
) -> Result<(), ServeError> {
    let Ok(_permit) = permits[usize::from(member.is_some())].try_acquire() else {
        CloseReason::TooManyRequests.close(connection);
        return Err(ServeError::TooManyRequests);
    };
    serve(issuer, connection, *member, &TIME_LIMITS).await
}

/// Authenticates the caller. A connection of a link is passed to the task that maintains the link; other connections
/// are returned. `pending` is the number of other unauthenticated connections.
async fn authenticate(
    local: &LocalNode,
    incoming: Incoming,
    pending: usize,
) -> Result<Accepted, LinkError> {
    let number = number_from_cid(incoming.orig_dst_cid());
    let limit = if pending < MAX_SLOW_HANDSHAKES {
        handshake_timeout(number)
    } else {
        HANDSHAKE_TIMEOUT
    };
    let connection = local.endpoints.accept(incoming, number, limit).await;
    let connection = connection.map_err(|error| match error {
        // If this crate's certificate verifier refused the peer's certificate, `reason` explains why.
        quinn::ConnectionError::TransportError(error) => error.reason,
        error => explain_connection_error(&error),
    })?;
    let certified = verify_peer(local, &connection)?;
    let register = alpn_protocol(&connection).as_deref() == Some(tls::REGISTRATION_ALPN);
    // The caller states the purpose of a connection with a number, which selects its buffer sizes and timeouts. Refuse
    // a certificate request that claims the number of a link's connection, and the reverse.
    if register != (number == REGISTRATION_CONNECTION) {
        CloseReason::ProtocolViolation.close(&connection);
        return Err("peer sent a wrong connection number".into());
    }
    if register {
        let member = certified.map(|certified| certified.node);
        return Ok(Accepted::Request(PendingRequest { connection, member }));
    }
    let Some(CertifiedNode { node, is_expired }) = certified else {
        CloseReason::ProtocolViolation.close(&connection);
        return Err("peer has no certificate".into());
    };
    if is_expired {
        CloseReason::CertificateExpired.close(&connection);
        return Err(format!("the certificate of node {node} has expired").into());
    }
    let part = LinkConnection::accept(connection, number).await?;
    let peer = local
        .peer(node)
        .ok_or("peer was removed from the cluster")?;
    if let Err(reason) = peer.refuse_replaced_process(&part) {
        peer.record_failure(reason.clone(), None);
        return Err(reason.into());
    }
    if part.hello.connection != number {
        CloseReason::ProtocolViolation.close(&part.connection);
        return Err("peer sent a wrong connection number".into());
    }
    if matches!(number, LARGE_MESSAGE_CONNECTION | WORKER_CONNECTION_NUMBER) {
        return Ok(Accepted::Path(peer, Box::new(part)));
    }
    let arrived = peer.incoming.try_send(part);
    arrived.map_err(|_| format!("too many pending connections from node {node}"))?;
    Ok(Accepted::Link)
}

/// Verifies the peer's certificate again, because rustls doesn't return the result of the first verification. Returns
/// `None` if the peer has no certificate.
fn verify_peer(
    local: &LocalNode,
    connection: &Connection,
) -> Result<Option<CertifiedNode>, String> {
    let Some(identity) = connection.peer_identity() else {
        return Ok(None);
    };
    let certificates = identity.downcast::<Vec<CertificateDer<'static>>>().ok();
    let certificates = certificates.ok_or("peer has certificates of an unknown type")?;
    let Some((certificate, others)) = certificates.split_first() else {
        return Ok(None);
    };
    let certified = local.members.admit(certificate, others, UnixTime::now());
    certified.map(Some).map_err(|refusal| refusal.to_string())
}

fn alpn_protocol(connection: &Connection) -> Option<Vec<u8>> {
    let data = connection
        .handshake_data()?
        .downcast::<HandshakeData>()
        .ok()?;
    data.protocol
}
