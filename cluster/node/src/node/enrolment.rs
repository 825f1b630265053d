//! Adds a failover instance to the cluster, and gives it an identity.

use std::io;
use std::path::Path;

use dunlin_log::create_private_directory;
use dunlin_meta::{Command, NodeId, NodeInfo, StoreId, Versions};
use dunlin_peer::Identity;

use crate::frames::encode;
use crate::joining::admission::FailoverRequest;
use crate::joining::certificate::renew_via_any_member;
use crate::joining::join::{new_node_id, save_members};
use crate::node::Node;

/// Adds a failover instance of `parent` with this name to the cluster, saves its identity in the directory of the
/// replica, and returns its ID.
///
/// # Errors
/// The cluster refuses the failover, for example because the store is served again, or no node issues a certificate.
pub async fn enrol_instance(
    parent: &Node,
    store: StoreId,
    name: &str,
    replica: &Path,
) -> io::Result<NodeId> {
    let view = parent.view().await.ok_or(io::ErrorKind::NotConnected)?;
    let own = view.state.member(parent.id()).map_err(io::Error::other)?;
    let node = NodeInfo {
        id: new_node_id()?,
        name: name.into(),
        addresses: Vec::new(),
        zone: own.node.zone.clone(),
        versions: Versions::SUPPORTED,
    };
    let members: Vec<_> = view
        .state
        .members()
        .map(|member| member.node.clone())
        .collect();
    let authority = parent.credentials().authority();
    // The node that issues the certificate can add the instance too, but only if it is up. If the parent is down, all
    // other nodes may be down as well.
    if authority.is_some() || !view.is_up {
        let start = Command::StartFailover {
            node: node.clone(),
            store,
            parent: parent.id(),
        };
        parent.propose(start).await.map_err(io::Error::other)?;
    }
    let identity = match authority {
        Some(authority) => {
            Identity::generate(&authority, node.id, parent.credentials().issue_time())?
        }
        None => request_identity(parent, &members, FailoverRequest { node, store }).await?,
    };
    let directory = replica.join("cluster");
    create_private_directory(&directory)?;
    save_members(&directory, &members)?;
    // The identity must be saved last, because its file marks the directory as complete.
    identity.save(&directory)?;
    Ok(identity.node())
}

async fn request_identity(
    parent: &Node,
    members: &[NodeInfo],
    request: FailoverRequest,
) -> io::Result<Identity> {
    let own = parent.credentials().identity();
    // A request to a node that is down would delay the failover until its timeout.
    let reachable = members
        .iter()
        .filter(|member| parent.is_connected(member.id));
    let addresses: Vec<_> = reachable
        .flat_map(|member| member.addresses.clone())
        .collect();
    let issued = renew_via_any_member(&addresses, &own, encode(&request)).await;
    issued.map_err(io::Error::other)
}
