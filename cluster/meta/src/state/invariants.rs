//! Invariants of the cluster state, which hold after any sequence of log entries.

use crate::state::ClusterState;

/// Checks members and session stores. Returns the violated invariant. Takes time in proportion to the number of nodes,
/// not of sessions or topic filters.
pub(crate) fn check(state: &ClusterState) -> Result<(), &'static str> {
    let index = state.last_applied;
    let is_member = |node| state.member(node).is_ok();
    for (id, store) in state.stores() {
        if !is_member(store.owner) {
            return Err("the owner of a session store is not a member");
        }
        let mut followers = store.followers.iter();
        if followers.any(|follower| *follower == store.owner || !is_member(*follower)) {
            return Err("the follower of a session store is its owner or not a member");
        }
        let mut outdated = store.outdated.iter().map(|replica| replica.node);
        if outdated.any(|node| store.followers.contains(&node) || !is_member(node)) {
            return Err("an outdated replica is on a follower, or not on a member");
        }
        if store.incarnation.0 > index {
            return Err("a session store has an incarnation of a later log entry");
        }
        if id.get() > state.stores.last_id {
            return Err("a session store has an ID that was not assigned");
        }
    }
    for member in state.members() {
        let is_failover_instance = state.failover_parent(member.node.id).is_some();
        if member.epoch.0 > index {
            return Err("a member has an epoch of a later log entry");
        }
        if !is_failover_instance && state.store(member.store).is_none() {
            return Err("a member has no session store");
        }
    }
    Ok(())
}

/// Checks that every persistent session is in an existing session store.
pub(crate) fn check_sessions(state: &ClusterState) -> Result<(), &'static str> {
    if state
        .sessions()
        .all(|(_, it)| state.store(it.store).is_some())
    {
        Ok(())
    } else {
        Err("a session has no session store")
    }
}
