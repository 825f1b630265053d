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
use dunlin_service::{Call, Confirmation, RelayedClient, Request, Serial};

use crate::clients::placement::SessionPlacement;
use crate::names::name_of_node;
use crate::node::Node;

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
            // The client has followed its ID to this node, which may hold it only for a will. A relay would last as long
            // as the connection, so the relaying node is made to claim the ID again.
            if request.is_relayed
                && request.may_be_foreign
                && !self.0.knows_client(request.client_id)
            {
                self.0.release_if_unused(request.client_id);
                return Err(LocateError::Moved);
            }
            let found = self.0.find_session(request);
            let node = match found
                .await
                .map_err(|error| LocateError::Placement(error.into()))?
            {
                SessionPlacement::Remote(node) => node,
                SessionPlacement::Local(claimed) => {
                    let claimed = claimed.map(|it| Box::new(it) as Box<dyn Send>);
                    return Ok(SessionLocation::Local(claimed));
                }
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

/// Calls the node that has the session of a connecting client, and waits until CONNECT may be sent.
async fn open_client_relay(
    node: &Node,
    to: NodeId,
    client: &PreAuthenticated,
) -> io::Result<Call<LinkStream>> {
    let client = Box::new(RelayedClient::new(client));
    let mut call = node.call(to, &Request::Relay { client }).await?;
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
