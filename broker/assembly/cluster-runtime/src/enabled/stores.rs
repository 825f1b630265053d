//! The session stores of the cluster and the locations of its sessions, for backups.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use dunlin_backup::Locations;
use dunlin_data_dir::ports::{ClusterStores, ServedStore};
use dunlin_node::{ClusterState, Node};
use dunlin_service::{Call, Request};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::members::Member;
use super::membership::Cluster;
use crate::error::CommandError;

/// Time for which a backup waits for the failover instance that serves the store of a removed node.
const REMOVED_STORE_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl ClusterStores for Cluster {
    type Error = CommandError;
    type Member = Member;

    async fn served_stores(&self) -> Result<Option<Vec<ServedStore>>, CommandError> {
        let Some(node) = self.node() else {
            return Ok(None);
        };
        if let Some(reason) = node.not_ready_reason() {
            return Err(CommandError::NotReady(reason));
        }
        let state = state_after_removals(node).await?;
        let stores = state.stores().map(|(id, store)| {
            let owner = state.ready_owner(id).ok_or_else(|| {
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

    async fn session_locations(&self) -> Result<Option<Vec<u8>>, CommandError> {
        let Some(node) = self.node() else {
            return Ok(None);
        };
        let state = node.view().await.ok_or(CommandError::Stopping)?.state;
        let encoded = spawn_blocking(move || locations(&state).encode()).await;
        encoded.map(Some).map_err(|_| CommandError::Stopping)
    }

    async fn find_member(&self, id: &str) -> Option<Member> {
        let members = self.other_members().await;
        members.into_iter().find(|member| member.matches(id))
    }

    async fn request_backup(&self, member: &Member) -> io::Result<Call> {
        self.call(member, &Request::Backup {}).await
    }
}

/// Returns the state of the cluster once the stores of removed nodes are served, or after a timeout.
async fn state_after_removals(node: &Node) -> Result<Arc<ClusterState>, CommandError> {
    let deadline = Instant::now() + REMOVED_STORE_TIMEOUT;
    loop {
        let state = node.view().await.ok_or(CommandError::Stopping)?.state;
        let is_awaited =
            |id| state.preferred_owner(id).is_none() && state.ready_owner(id).is_none();
        if !state.stores().any(|(id, _)| is_awaited(id)) || Instant::now() >= deadline {
            return Ok(state);
        }
        drop(state);
        sleep(CHECK_INTERVAL).await;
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
