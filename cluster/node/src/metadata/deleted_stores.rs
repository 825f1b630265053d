//! Session stores that the cluster has deleted with their sessions, which operators must learn about.

use std::collections::VecDeque;

use dunlin_meta::{ClusterState, Epoch, NodeId, StoreId};
use dunlin_time::Monotonic;

/// Time for which a deleted store is reported as a problem.
const REPORT_DURATION_MS: u64 = 24 * 60 * 60 * 1_000;
/// Maximum number of reported stores. Each deletion is also logged as an error.
const MAX_STORES: usize = 64;

/// Session store whose last copy was on a node that was removed or replaced.
#[derive(Clone, Debug)]
pub struct DeletedStore {
    pub store: StoreId,
    /// Name of the removed or replaced node that had the last copy.
    pub node: String,
    /// Number of lost persistent sessions, including declared queues and streams.
    pub sessions: usize,
}

/// Stores that were deleted while this process was up, the oldest first.
#[derive(Default)]
pub(crate) struct DeletedStores(VecDeque<(Monotonic, DeletedStore)>);

impl DeletedStores {
    /// Logs and remembers a deletion.
    pub fn record(&mut self, deleted: DeletedStore, now: Monotonic) {
        tracing::error!(
            store = %deleted.store,
            node = deleted.node,
            sessions = deleted.sessions,
            "deleted a store whose only copy was on a removed or replaced node: its persistent sessions, queues and streams are lost"
        );
        if self.0.len() == MAX_STORES {
            self.0.pop_front();
        }
        self.0.push_back((now, deleted));
    }

    pub fn recent(&self, now: Monotonic) -> Vec<DeletedStore> {
        let recent = self
            .0
            .iter()
            .filter(|(at, _)| now.0 < at.0 + REPORT_DURATION_MS);
        recent.map(|(_, deleted)| deleted.clone()).collect()
    }
}

/// Stores that have no copy except that of their owner, each with this owner.
pub(crate) struct UnreplicatedStores(Vec<(StoreId, NodeId)>);

impl UnreplicatedStores {
    pub fn of(state: &ClusterState) -> Self {
        let stores = state.stores();
        let sole =
            stores.filter(|(_, store)| store.followers.is_empty() && store.outdated.is_empty());
        UnreplicatedStores(sole.map(|(id, store)| (id, store.owner)).collect())
    }

    /// Returns the stores whose data is gone in the next state: they were removed, or assigned to a new, empty node.
    pub fn stores_lost_in_state(mut self, next: &ClusterState) -> Vec<(StoreId, NodeId)> {
        self.0.retain(|&(id, previous_owner)| {
            let Some(store) = next.store(id) else {
                return true;
            };
            let new_node = next
                .preferred_owner(id)
                .filter(|member| member.epoch == Epoch::default());
            store.owner != previous_owner
                && new_node.is_some_and(|member| member.node.id == store.owner)
        });
        self.0
    }
}

#[cfg(test)]
mod tests {
    use dunlin_meta::{Command, TokenHash, UnixTime};

    use super::*;
    use crate::testing::{apply_command, cluster_of_version, id};

    #[test]
    fn a_store_is_lost_if_its_last_copy_goes_before_an_empty_node_has_it_back() {
        let mut state = cluster_of_version(5);
        let mut member = state.member(id(2)).expect("a member").clone();
        member.node.id = id(4);
        let store = member.store;
        let incarnation = state.store(store).expect("a store").incarnation;
        let mut lost_by = |command| {
            let sole_copies = UnreplicatedStores::of(&state);
            apply_command(&mut state, 1, command);
            sole_copies.stores_lost_in_state(&state)
        };
        for command in [
            Command::AssignStore {
                store,
                incarnation,
                owner: id(2),
                follower: Some(id(3)),
            },
            Command::Down {
                node: id(2),
                epoch: member.epoch,
            },
            Command::Replace {
                node: member.node,
                token: TokenHash([0; 32]),
                now: UnixTime(0),
                replaced: id(2),
            },
        ] {
            assert_eq!(lost_by(command), []);
        }
        let third = StoreId::new(3).expect("not 0");
        assert_eq!(
            lost_by(Command::Remove { node: id(3) }),
            [(store, id(3)), (third, id(3))]
        );
    }
}
