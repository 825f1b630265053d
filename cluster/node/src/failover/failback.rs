//! Decides when a failover instance gives its store back.

use std::time::Duration;

use dunlin_router::Router;
use tokio::time::{Instant, sleep};

use crate::metadata::view::ClusterView;
use crate::node::Node;

/// Interval at which a failover instance checks whether it is still needed.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Time for which a failover instance must be superfluous, because messages to other nodes may still be unconfirmed.
const SETTLE_TIME: Duration = Duration::from_millis(600);

/// State machine of a failover instance that waits until it is no longer needed.
pub struct Failback {
    not_before: Instant,
    superfluous_since: Option<Instant>,
}

impl Failback {
    /// Creates the state of an instance that keeps its store at least until `not_before`, the end of its
    /// [`min_service`](crate::InstanceOptions::min_service).
    pub fn new(not_before: Instant) -> Self {
        Failback {
            not_before,
            superfluous_since: None,
        }
    }

    /// Returns whether the instance should stop and [move](crate::SessionMove) its store: the node that the store belongs
    /// to has copied and loaded it, or was removed from the cluster and nothing is left in the store.
    pub fn poll(&mut self, view: &ClusterView, router: &Router, now: Instant) -> bool {
        let store = view.state.member(view.me).map(|member| member.store);
        let owner = store
            .ok()
            .and_then(|store| view.state.preferred_owner(store));
        let condition = owner.and_then(|owner| view.conditions.get(&owner.node.id));
        let is_loading = condition.is_some_and(|condition| !condition.unready_reason.is_empty());
        if is_loading || !can_fail_back(view, router) {
            self.superfluous_since = None;
            return false;
        }
        now - *self.superfluous_since.get_or_insert(now) >= SETTLE_TIME && now >= self.not_before
    }

    /// Waits until [`Failback::poll`] returns `true`.
    pub async fn wait(mut self, node: &Node, router: &Router) {
        while !node
            .view()
            .await
            .is_some_and(|view| self.poll(&view, router, Instant::now()))
        {
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Returns whether this node is a failover instance that can end: the node whose session store it serves has a current
/// replica, or that node was removed from the cluster and neither sessions nor queued messages are left.
pub(super) fn can_fail_back(view: &ClusterView, router: &Router) -> bool {
    let state = &view.state;
    let (Ok(member), Some(_)) = (state.member(view.me), state.failover_parent(view.me)) else {
        return false;
    };
    match state.preferred_owner(member.store) {
        Some(owner) => state
            .store(member.store)
            .is_some_and(|it| it.followers.contains(&owner.node.id)),
        None => {
            let (mut stores, mut sessions) = (state.stores(), state.sessions());
            !stores.any(|(id, _)| router.has_messages_for(id.get()))
                && !sessions.any(|(_, session)| session.store == member.store)
        }
    }
}
