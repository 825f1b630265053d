//! Failover: when a node is down for long, its follower starts a child process that serves the
//! node's session store. The process (failover instance) uses the replica as its data directory, as
//! if the failed node had restarted after a crash.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

use bytes::Bytes;
use dunlin_log::{Directory, create_private_directory};
use dunlin_meta::wire::Wire;
use dunlin_meta::{
    ClusterState, Command, MemberStatus, NodeId, NodeInfo, Refusal, SessionStore, StoreId, Versions,
};
use dunlin_peer::{Identity, renew};
use dunlin_router::Router;

use crate::joining::admission::FailoverRequest;
use crate::joining::join::{is_member, new_node_id, save_members};
use crate::metadata::handle::ProposeError;
use crate::metadata::view::ClusterView;
use crate::node::Node;
use crate::replication::receive::{notify_replica_moved, replica_directory};

/// Subdirectory of a node's data directory for its failover instances, which serve the session
/// stores of failed nodes.
const FAILOVER_DIRECTORY: &str = "stand-ins";

/// Session store that no node serves and whose replica is on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrphanedStore {
    pub store: StoreId,
    /// Owner of the store according to the metadata log: the node that last served it, or the local
    /// node if that node was removed from the cluster.
    pub owner: NodeId,
    /// Name of the node that the store was created for, or of the node that replaced it. The ID of
    /// the store if there is no such member any more. For display.
    pub name: String,
    /// Whether the node that last served the store was removed from the cluster and cannot return.
    pub is_owner_removed: bool,
}

impl OrphanedStore {
    /// Returns the name of the failover instance that serves this store on the node named `parent`.
    pub fn instance_name(&self, parent: &str) -> String {
        format!("{} beside {parent}", self.name)
    }
}

impl Node {
    /// Returns session stores whose owner is down or was removed, or whose failover by this node
    /// was interrupted, and whose replica is on this node. `data` is this node's data directory.
    pub fn orphaned_stores(&self, view: &ClusterView, data: &Path) -> Vec<OrphanedStore> {
        let state = &view.state;
        let own = state.member(self.id()).map(|member| member.store).ok();
        let is_down = |owner| {
            state
                .member(owner)
                .is_ok_and(|it| it.status == MemberStatus::Down)
        };
        let has_identity = |node: NodeId| {
            data.join(FAILOVER_DIRECTORY)
                .join(node.to_string())
                .exists()
        };
        let is_owner_removed =
            |id, store: &SessionStore| store.owner == self.id() && own != Some(id);
        let orphaned = state.stores().filter(|(id, store)| {
            let is_pending = state.is_failover_pending(store.owner, self.id());
            is_owner_removed(*id, store)
                || store.follower == Some(self.id()) && is_down(store.owner)
                || is_pending && !has_identity(store.owner)
        });
        // Stores without a replica here are skipped: a failover instance may already use the
        // replica, although this node has not applied the log entry about it yet.
        let orphaned = orphaned.filter(|(id, _)| replica_directory(data, *id).exists());
        let described = orphaned.map(|(id, store)| OrphanedStore {
            store: id,
            owner: store.owner,
            is_owner_removed: is_owner_removed(id, store),
            name: state
                .preferred_owner(id)
                .map_or_else(|| id.to_string(), |owner| owner.node.name.clone()),
        });
        described.collect()
    }

    /// Turns the replica of a failed node's session store into the data directory of a failover
    /// instance, to be started from [`failover_directories`]. `data` is this node's data directory.
    ///
    /// # Errors
    /// Returns an error if the cluster refuses the failover, for example because the store is being
    /// served again, or if no node issues a certificate.
    pub async fn prepare_failover(
        &self,
        store_to_serve: &OrphanedStore,
        data: &Path,
    ) -> io::Result<()> {
        let directory = replica_directory(data, store_to_serve.store).join("cluster");
        if is_member(&directory)? {
            return Ok(());
        }
        let view = self.view().await.ok_or(io::ErrorKind::NotConnected)?;
        let own = view.state.member(self.id()).map_err(io::Error::other)?;
        let node = NodeInfo {
            id: new_node_id()?,
            name: store_to_serve.instance_name(&own.node.name),
            addresses: Vec::new(),
            zone: own.node.zone.clone(),
            versions: Versions::SUPPORTED,
        };
        let store = store_to_serve.store;
        let members = view.state.members().map(|member| member.node.clone());
        let members: Vec<_> = members.collect();
        let identity = match self.credentials().authority() {
            Some(authority) => {
                let (id, parent) = (node.id, self.id());
                let start_failover = Command::StartFailover {
                    node,
                    store,
                    parent,
                };
                self.propose(start_failover)
                    .await
                    .map_err(io::Error::other)?;
                Identity::generate(&authority, id, SystemTime::now())?
            }
            None => {
                self.request_identity(&members, FailoverRequest { node, store })
                    .await?
            }
        };
        create_private_directory(&directory)?;
        save_members(&directory, &members)?;
        // The identity must be saved last, because its file marks the directory as complete.
        identity.save(&directory)
    }

    async fn request_identity(
        &self,
        members: &[NodeInfo],
        request: FailoverRequest,
    ) -> io::Result<Identity> {
        let mut details = Vec::new();
        request.put(&mut details);
        let details = Bytes::from(details);
        let own = self.credentials().identity();
        let mut errors = Vec::new();
        let addresses = members.iter().flat_map(|member| member.addresses.clone());
        for address in dunlin_peer::order_for_connecting(&addresses.collect::<Vec<_>>()) {
            match renew(address, &own, details.clone()).await {
                Ok((identity, _)) => return Ok(identity),
                Err(error) => errors.push(error.to_string()),
            }
        }
        Err(io::Error::other(errors.join("; ")))
    }

    /// Returns whether this node is a failover instance that is no longer needed: the node whose
    /// session store it serves has a complete replica again, or that node was removed from the
    /// cluster and neither sessions nor queued messages are left.
    pub async fn can_fail_back(&self, router: &Router) -> bool {
        let Some(view) = self.view().await else {
            return false;
        };
        let state = &view.state;
        let Ok(store) = state.member(self.id()).map(|member| member.store) else {
            return false;
        };
        if state.failover_parent(self.id()).is_none() {
            return false;
        }
        match state.preferred_owner(store).map(|owner| owner.node.id) {
            Some(owner) => state.store(store).and_then(|store| store.follower) == Some(owner),
            None => {
                let (mut stores, mut sessions) = (state.stores(), state.sessions());
                !stores.any(|(id, _)| router.has_messages_for(id.get()))
                    && !sessions.any(|(_, session)| session.store == store)
            }
        }
    }

    /// Gives the session store back to the node that it was created for, or deletes the store if
    /// that node was removed, see [`Node::can_fail_back`]. Also removes this failover instance from
    /// the cluster, so its process must stop afterwards.
    ///
    /// # Errors
    /// Returns an error if the replica on that node is no longer complete or the store has new
    /// sessions.
    pub async fn fail_back(&self) -> Result<(), ProposeError> {
        let store = self.store_id();
        let store = store.ok_or(ProposeError::Refused(Refusal::NotAMember))?;
        self.propose(Command::FailBack { store }).await
    }
}

/// Status of a failover instance, a process that serves the session store of a failed node.
pub enum FailoverStatus {
    /// The failover instance is not in the metadata log yet.
    Unknown,
    /// The failover instance must run. Contains the name of the instance.
    Active(String),
    /// The failover instance was removed from the cluster, for example because another node serves
    /// the session store again.
    Removed,
}

/// Returns the status of the failover instance with this data directory.
///
/// # Errors
/// Returns an error if the directory cannot be read.
pub fn failover_status(directory: &Path, view: &ClusterView) -> io::Result<FailoverStatus> {
    let Some(identity) = Identity::load(&directory.join("cluster"))? else {
        return Ok(FailoverStatus::Unknown);
    };
    Ok(match view.state.member(identity.node()) {
        Ok(member) => FailoverStatus::Active(member.node.name.clone()),
        Err(Refusal::Removed) => FailoverStatus::Removed,
        Err(_) => FailoverStatus::Unknown,
    })
}

/// Returns the data directories of this node's failover instances. Replicas that were prepared for
/// a failover become such directories, to make room for the next replica of the same store.
///
/// # Errors
/// Returns an error if a directory cannot be read or written.
pub fn failover_directories(data: &Path) -> io::Result<Vec<PathBuf>> {
    let directory = data.join(FAILOVER_DIRECTORY);
    for replica in entries(&data.join("copies"))? {
        if let Some(identity) = Identity::load(&replica.join("cluster"))? {
            create_private_directory(&directory)?;
            fs::rename(replica, directory.join(identity.node().to_string()))?;
            notify_replica_moved();
        }
    }
    entries(&directory)
}

/// Deletes replicas of session stores that now have another follower or were removed. Keeps the
/// replica of this node's own store, which the node needs to get the store back after a failover.
///
/// # Errors
/// Returns an error if a directory cannot be read or written.
pub fn remove_stale_replicas(data: &Path, node: NodeId, state: &ClusterState) -> io::Result<()> {
    let own = state.member(node).map(|member| member.store).ok();
    for replica in entries(&data.join("copies"))? {
        let name = replica.file_name().and_then(OsStr::to_str);
        let store = name.and_then(|name| StoreId::new(name.parse().ok()?));
        let store = store.filter(|store| Some(*store) != own);
        let store = store.map(|store| state.store(store));
        let is_elsewhere = |store: &SessionStore| {
            store.follower.is_some_and(|it| it != node) && store.owner != node
        };
        // Replicas that are being written are locked and therefore kept.
        if store.is_some_and(|store| store.is_none_or(is_elsewhere))
            && let Ok(_lock) = Directory::open(&replica)
        {
            fs::remove_dir_all(replica)?;
            notify_replica_moved();
        }
    }
    Ok(())
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::local_member::tests::{follow, three_nodes};
    use crate::testing::id;

    #[test]
    fn replicas_of_stores_with_another_follower_are_removed() {
        let mut member = three_nodes();
        let stores = [1, 2, 3].map(|store| StoreId::new(store).expect("not 0"));
        // Node 1 was down, and node 2 still serves the session store of node 1.
        follow(&mut member, stores[0], 2, 3);
        follow(&mut member, stores[1], 2, 3);
        let data = tempfile::tempdir().expect("a directory");
        for store in stores {
            fs::create_dir_all(replica_directory(data.path(), store)).expect("a directory");
        }
        remove_stale_replicas(data.path(), id(1), member.state_machine.state())
            .expect("the disk works");
        let there = stores.map(|store| replica_directory(data.path(), store).exists());
        assert_eq!(there, [true, false, true]);
    }
}
