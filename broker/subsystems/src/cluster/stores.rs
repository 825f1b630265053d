//! The session stores of the cluster and the locations of its sessions, for backups.

use dunlin_backup::Locations;
use dunlin_node::{ClusterState, MemberStatus};
use tokio::task::spawn_blocking;

use super::error::CommandError;
use super::membership::Cluster;
use super::view::ServedStore;

/// Cluster version from which nodes send their stores for backups.
const BACKUP_VERSION: u16 = 4;

impl Cluster {
    /// Returns all session stores of the cluster, or `None` if the broker belongs to no cluster.
    ///
    /// # Errors
    /// A store is not being served, this node may not know all stores, or some nodes are too old to send theirs.
    pub async fn served_stores(&self) -> Result<Option<Vec<ServedStore>>, CommandError> {
        let Some(node) = self.node() else {
            return Ok(None);
        };
        if let Some(reason) = node.not_ready_reason() {
            return Err(CommandError::NotReady(reason));
        }
        let state = node.view().await.ok_or(CommandError::Stopping)?.state;
        if state.version() < BACKUP_VERSION && state.members().count() > 1 {
            return Err(CommandError::OlderNodes);
        }
        let stores = state.stores().map(|(id, store)| {
            let owner = state.member(store.owner).ok();
            let owner = owner.filter(|it| it.status == MemberStatus::Ready && it.store == id);
            let owner = owner.ok_or_else(|| {
                let name = state.preferred_owner(id).map(|it| it.node.name.clone());
                CommandError::StoreUnavailable(name.unwrap_or_else(|| "a removed node".into()))
            })?;
            Ok(ServedStore {
                id: id.get(),
                node: owner.node.name.clone(),
                other_node: (store.owner != node.id()).then(|| store.owner.to_string()),
                incarnation: store.incarnation.0,
            })
        });
        stores.collect::<Result<_, _>>().map(Some)
    }

    /// Returns the encoded [`Locations`] of all sessions, or `None` if the broker belongs to no cluster.
    ///
    /// # Errors
    /// The broker is stopping.
    pub async fn session_locations(&self) -> Result<Option<Vec<u8>>, CommandError> {
        let Some(node) = self.node() else {
            return Ok(None);
        };
        let state = node.view().await.ok_or(CommandError::Stopping)?.state;
        let encoded = spawn_blocking(move || locations(&state).encode()).await;
        encoded.map(Some).map_err(|_| CommandError::Stopping)
    }
}

/// Returns the store of each persistent session.
pub fn locations(state: &ClusterState) -> Locations {
    let sessions = state.sessions();
    Locations {
        key: state.cluster().map_or([0; 16], |it| it.client_id_key),
        stores: sessions
            .map(|(client, at)| (client.0, at.store.get()))
            .collect(),
    }
}
