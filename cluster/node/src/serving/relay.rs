//! Relay for clients whose session is on another node.
//!
//! The node that a client has connected to authenticates it and calls the node with the session. It sends a description
//! of the client and then the client's bytes, starting with CONNECT.
//!
//! CONNECT is only sent after the other node has confirmed the description. That node orders the connection by the arrival
//! of the description. So a client that has given up in the meantime, and has connected to another node, can't take the
//! session from its newer connection.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use dunlin_connection::{
    LocateError, PreAuthenticated, Relays, RevocationRequest, SessionLocation, SessionLocator,
    SessionRequest,
};
use dunlin_meta::NodeId;
use dunlin_peer::LinkStream;
use dunlin_service::{Call, Confirmation, Request, Serial};

use crate::clients::placement::SessionPlacement;
use crate::names::name_of_node;
use crate::node::Node;
use crate::serving::evictions::wait_for_queued_messages;

/// Finds the node that has a client's session. If it is another node, opens a stream to it.
pub struct ClusterSessionLocator(pub Arc<Node>);

impl SessionLocator for ClusterSessionLocator {
    fn relays(&self) -> &Arc<Relays> {
        &self.0.moves().relays
    }

    fn locate<'a>(
        &'a self,
        request: SessionRequest<'a>,
    ) -> Pin<Box<dyn Future<Output = Result<SessionLocation, LocateError>> + 'a>> {
        Box::pin(async move {
            if request.is_relayed && request.may_be_foreign {
                return locate_following_client(&self.0, request).await;
            }
            let found = self.0.find_session(request);
            let node = match found
                .await
                .map_err(|error| LocateError::Placement(error.into()))?
            {
                SessionPlacement::Remote(node) => node,
                SessionPlacement::Local(guard) => return Ok(SessionLocation::Local(guard)),
            };
            let call = open_client_relay(&self.0, node, request.client).await;
            let call = call.map_err(|error| LocateError::Unreachable(node.to_string(), error))?;
            let revocation = request.client.certificate_serial.clone().map(|serial| {
                revocation_request(
                    self.0.clone(),
                    node,
                    request.client_id.into(),
                    Serial(serial),
                )
            });
            Ok(SessionLocation::Remote(
                call.boxed().into_stream(),
                revocation,
            ))
        })
    }

    fn timeout_error(&self) -> LocateError {
        let up = self.0.live_peers().into_iter().map(|(node, _)| node);
        let unresponsive = up.filter(|node| !self.0.is_connected(*node));
        let ids = unresponsive.map(|node| node.to_string());
        let names: Vec<_> = ids.map(|id| name_of_node(&id).unwrap_or(id)).collect();
        if names.is_empty() {
            LocateError::TimedOut
        } else {
            LocateError::Unresponsive(names.join(", "))
        }
    }
}

/// Claim of a client that has followed its ID to this node. Releases the ID when dropped, unless it is in use.
struct FollowerClaim {
    node: Arc<Node>,
    client_id: Box<str>,
    guard: Option<Box<dyn Send>>,
}

impl Drop for FollowerClaim {
    fn drop(&mut self) {
        // The guard would prevent the release.
        drop(self.guard.take());
        self.node.release_if_unused(&self.client_id);
    }
}

/// Locates a client that another node has relayed here instead of taking its ID. Sends it back unless it has a session or
/// queued messages here, because the relay would last as long as the connection.
async fn locate_following_client(
    node: &Arc<Node>,
    request: SessionRequest<'_>,
) -> Result<SessionLocation, LocateError> {
    let client_id = request.client_id;
    // The entry of an ended session would keep the client here.
    if node.not_ready_reason().is_none()
        && let Some(client) = node.directory().client_hash(client_id)
    {
        node.placer().remove_unused_entry(client_id, client).await;
    }
    if !node.knows_client(client_id) && wait_for_queued_messages(node, client_id).await {
        node.release_if_unused(client_id);
        return Err(LocateError::Moved);
    }
    let found = node.find_session(request).await;
    let placement = found.map_err(|error| LocateError::Placement(error.into()))?;
    let SessionPlacement::Local(guard) = placement else {
        return Err(LocateError::Moved);
    };
    let claim = FollowerClaim {
        node: node.clone(),
        client_id: client_id.into(),
        guard,
    };
    let claim: Box<dyn Send> = Box::new(claim);
    Ok(SessionLocation::Local(Some(claim)))
}

/// Calls the node that has the session of a connecting client, and waits until CONNECT may be sent.
async fn open_client_relay(
    node: &Node,
    to: NodeId,
    client: &PreAuthenticated,
) -> io::Result<Call<LinkStream>> {
    let request = Request::relay(client, node.cluster_version());
    let mut call = node.call(to, &request).await?;
    let Confirmation::Done {} = call.receive().await?;
    Ok(call)
}

/// Returns the request that tells the node `to` that this node's lists revoke the certificate of a relayed client.
fn revocation_request(
    node: Arc<Node>,
    to: NodeId,
    client_id: String,
    serial: Serial,
) -> RevocationRequest {
    Box::pin(async move {
        // Boxed separately, because each relay keeps the outer future, and few ever poll it.
        Box::pin(async {
            let request = Request::Revocation { client_id, serial };
            let mut call = node.call(to, &request).await?;
            let Confirmation::Done {} = call.receive().await?;
            Ok(())
        })
        .await
    })
}
