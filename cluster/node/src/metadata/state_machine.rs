//! State machine of the metadata log. It turns committed entries into changes of the cluster state,
//! which the caller then applies to links, sessions and subscriptions.

use std::sync::Arc;

use dunlin_meta::{
    Change, ClusterState, Incarnation, Member, NodeId, Proposal, RebasedTables, Refusal,
};

use crate::metadata::failover_record::FailoverRecord;

pub(crate) struct StateMachine {
    me: NodeId,
    /// Random number that identifies this process.
    process: u64,
    state: Arc<ClusterState>,
    failover: Option<FailoverRecord>,
    has_full_replica: bool,
    /// Whether this process has opened its session store as an outdated copy, and has not been up since.
    has_reset_ids: bool,
}

/// Result of a log entry that was not refused as a whole.
pub(crate) struct AppliedEntry {
    /// Changes of the cluster state, in the order in which they happened.
    pub changes: Vec<Change>,
    /// The refused commands by their position.
    pub refused: Vec<(usize, Refusal)>,
    /// Sequence number of the entry, if it is a batch of this node.
    pub own_sequence: Option<u64>,
}

/// Result of replacing the cluster state.
pub(crate) struct Replacement {
    /// Changes that [`ClusterState::changes_since`] reports, which lack routes and new sessions.
    pub changes: Vec<Change>,
    /// Cluster state that was replaced.
    pub older: Arc<ClusterState>,
}

impl StateMachine {
    pub fn new(me: NodeId, process: u64, has_reset_ids: bool) -> Self {
        StateMachine {
            me,
            process,
            state: Arc::default(),
            failover: None,
            has_full_replica: true,
            has_reset_ids,
        }
    }

    /// Returns the cluster state after the last applied entry.
    pub fn state(&self) -> &ClusterState {
        &self.state
    }

    /// Returns the current state for another thread. Later entries don't change the result.
    pub fn share_state(&self) -> Arc<ClusterState> {
        self.state.clone()
    }

    /// Calls [`ClusterState::adopt`], which leaves the content of the state unchanged.
    pub fn adopt_tables(&mut self, tables: &RebasedTables) {
        Arc::make_mut(&mut self.state).adopt(tables);
    }

    /// Set if another node serves this node's session store, or has served it unnoticed, so that this process cannot
    /// come up.
    pub fn failover(&self) -> Option<FailoverRecord> {
        self.failover
    }

    /// Records a failover if another node owns this node's session store. The state must be current.
    pub fn detect_failover(&mut self) {
        if !self.serves_own_session_store() {
            self.failover = FailoverRecord::from_state(&self.state, self.me);
        }
    }

    /// Records a failover and returns `true` if the session store has left this node and returned, and this process
    /// still treats its outdated copy as complete. The state must be current.
    pub fn detect_missed_failover(&mut self) -> bool {
        let is_missed = self.has_missed_failover() && !self.has_reset_ids;
        if is_missed {
            self.failover = FailoverRecord::from_state(&self.state, self.me);
        }
        is_missed
    }

    /// Returns whether the session store has returned to this node without a complete replica, and this node has not
    /// been up with it since.
    pub fn has_missed_failover(&self) -> bool {
        !self.has_full_replica && self.serves_own_session_store()
    }

    /// Records that this process is up, so that the history of the session store continues from its copy.
    pub fn continue_from_own_copy(&mut self) {
        self.has_full_replica = true;
        self.has_reset_ids = false;
    }

    /// Returns whether this node has an up-to-date copy of its own sessions after a failover. That is the case while
    /// the node that took over the session store lists this node as a follower. Also `true` if there was no failover.
    pub fn has_full_replica(&self) -> bool {
        self.has_full_replica
    }

    /// Applies the log entry at `index`. Returns `None` if the whole entry was refused, for example
    /// because it repeats an earlier one or because the proposing node was marked as down.
    pub fn apply(&mut self, index: u64, proposal: Proposal) -> Option<AppliedEntry> {
        debug_assert!(
            index > self.state.last_applied(),
            "log entries are applied once and in order: {index} follows {}",
            self.state.last_applied()
        );
        let own_sequence = match &proposal {
            Proposal::Batch { node, sequence, .. } if *node == self.me => Some(*sequence),
            _ => None,
        };
        let epoch_before = match &proposal {
            Proposal::Up { node, .. } => self.state.member(node.id).map(|it| it.epoch).ok(),
            _ => None,
        };
        // A refused `Up` proposal only proves a failover if this process made it. If a process before a restart made
        // it, this node may have got its session store back since.
        let is_own_up =
            matches!(&proposal, Proposal::Up { process, .. } if *process == self.process);
        let changes = match Arc::make_mut(&mut self.state).apply(index, proposal) {
            Ok(changes) => changes,
            Err(refusal) => {
                if refusal == Refusal::NotOwner && is_own_up {
                    self.failover = FailoverRecord::from_state(&self.state, self.me);
                }
                return None;
            }
        };
        for change in &changes.made {
            debug_assert!(
                !matches!(change, Change::Up { epoch, .. } if Some(*epoch) <= epoch_before),
                "epochs only grow: {change:?} follows {epoch_before:?}"
            );
            self.update_replica_status(change);
        }
        Some(AppliedEntry {
            changes: changes.made,
            refused: changes.refused,
            own_sequence,
        })
    }

    /// Replaces the cluster state with one from disk or from a snapshot.
    pub fn replace(&mut self, state: ClusterState) -> Replacement {
        let older = std::mem::replace(&mut self.state, Arc::new(state));
        // The next two rules are for failovers in an old log, which the state doesn't record.
        // Assumes that a node that gets its session store back had a complete replica, because the
        // log entry that named it as the follower may have been replaced by the snapshot.
        self.has_full_replica |=
            self.serves_own_session_store() && !serves_own_session_store(&older, self.me);
        // A node only copies its store back while it knows of the failover, so it has no replica if the snapshot
        // replaces both the failover and the return.
        if self.has_store_left_and_returned_since(&older) {
            self.has_full_replica = false;
        }
        let mut changes = Vec::new();
        self.state.changes_since(&older, |change| {
            changes.push(change);
        });
        for change in &changes {
            self.update_replica_status(change);
        }
        // If the store hasn't changed hands, this process may already continue from its copy.
        let is_outdated = self.state.has_outdated_own_copy(self.me);
        let has_changed_hands =
            own_incarnation(&self.state, self.me) != own_incarnation(&older, self.me);
        if is_outdated != older.has_outdated_own_copy(self.me) || (is_outdated && has_changed_hands)
        {
            self.has_full_replica = !is_outdated;
        }
        Replacement { changes, older }
    }

    /// Returns whether this node serves its own session store, so that no other node has taken the
    /// store over.
    pub fn serves_own_session_store(&self) -> bool {
        serves_own_session_store(&self.state, self.me)
    }

    /// Returns whether this node owns its session store in both the `older` and the current state, but has lost the
    /// store in between and has not been up since.
    fn has_store_left_and_returned_since(&self, older: &ClusterState) -> bool {
        let Ok(member) = self.state.member(self.me) else {
            return false;
        };
        let Some(before) = older.store(member.store) else {
            return false;
        };
        let Some(store) = self.state.store(member.store) else {
            return false;
        };
        let has_changed_hands = store.incarnation > before.incarnation;
        let was_up_since = member.epoch.0 >= store.incarnation.0;
        before.owner == self.me && store.owner == self.me && has_changed_hands && !was_up_since
    }

    /// Updates whether this node has a complete replica of its session store after a change of the
    /// cluster state.
    fn update_replica_status(&mut self, change: &Change) {
        match change {
            Change::Up { node, epoch } => {
                let owner = node_serving_store_of(&self.state, *node);
                debug_assert!(
                    owner.is_none_or(|owner| owner == *node),
                    "each session store has one owner: {node} is up in {epoch:?}, but {owner:?} serves its store"
                );
            }
            // A restarted process applies old entries again. `Up` doesn't prove that an outdated copy was dealt with,
            // because a process can propose it before it learns of the failover.
            Change::Ready { node } if *node == self.me => self.has_full_replica = true,
            Change::StoreAssigned { store: id } => {
                let is_own = |member: &Member| member.store == *id;
                if self.state.member(self.me).is_ok_and(is_own)
                    && let Some(store) = self.state.store(*id)
                {
                    let had_replica = self.has_full_replica && store.owner == self.me;
                    self.has_full_replica = had_replica || store.followers.contains(&self.me);
                }
            }
            _ => {}
        }
    }
}

/// Returns the incarnation of the session store that was created for a node.
fn own_incarnation(state: &ClusterState, node: NodeId) -> Option<Incarnation> {
    Some(state.store(state.member(node).ok()?.store)?.incarnation)
}

/// Returns whether a node serves its own session store.
fn serves_own_session_store(state: &ClusterState, node: NodeId) -> bool {
    node_serving_store_of(state, node) == Some(node)
}

/// Returns the node that currently serves the session store of `node`, which is another node after a failover. The
/// store of a failover instance is the one that it was started to serve.
fn node_serving_store_of(state: &ClusterState, node: NodeId) -> Option<NodeId> {
    let store = state.store(state.member(node).ok()?.store)?;
    Some(store.owner)
}
