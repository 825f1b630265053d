//! Decides when a failover instance gives its store back.

use std::time::Duration;

use dunlin_meta::StoreId;
use dunlin_node::{ClusterView, Node, count_waiting};
use dunlin_router::{Router, SHARED_MESSAGES_ON_DISK_QUEUE_ID};
use tokio::time::{Instant, sleep, timeout};

/// Interval at which a failover instance checks whether it is still needed.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Time for which a failover instance must have been unneeded before it stops, because its messages to other nodes may
/// still be unconfirmed.
const SETTLE_TIME: Duration = Duration::from_millis(600);

/// State machine of a failover instance that waits until it is no longer needed.
pub struct Failback {
    not_before: Instant,
    superfluous_since: Option<Instant>,
}

impl Failback {
    /// Creates the state of an instance that keeps its store at least until `not_before`, the end of its
    /// [`min_run_time`](crate::InstanceOptions::min_run_time).
    pub fn new(not_before: Instant) -> Self {
        Failback {
            not_before,
            superfluous_since: None,
        }
    }

    /// Returns whether the instance should stop now. `can_end` is the result of [`can_fail_back`].
    pub(crate) fn poll(&mut self, view: &ClusterView, can_end: bool, now: Instant) -> bool {
        let store = view.state.member(view.me).map(|member| member.store);
        let owner = store
            .ok()
            .and_then(|store| view.state.preferred_owner(store));
        let condition = owner.and_then(|owner| view.conditions.get(&owner.node.id));
        let is_loading = condition.is_some_and(|condition| !condition.unready_reason.is_empty());
        let is_too_slow = owner.is_some_and(|owner| view.is_too_slow(owner.node.id));
        if is_loading || is_too_slow || !can_end {
            self.superfluous_since = None;
            return false;
        }
        let since = *self.superfluous_since.get_or_insert(now);
        now - since >= SETTLE_TIME && now >= self.not_before
    }

    /// Waits until the instance should stop and [move](crate::SessionMove) its store. This is the case when the node
    /// that the store belongs to has copied and loaded the store, or when that node was removed and the store is empty.
    pub async fn wait(mut self, node: &Node, router: &Router) {
        loop {
            if let Some(view) = node.view().await {
                let can_end = can_fail_back(&view, router).await;
                if self.poll(&view, can_end, Instant::now()) {
                    return;
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Returns whether this node is a failover instance that can end: the node whose session store it serves has a current
/// replica, or that node was removed from the cluster and neither sessions nor messages are left.
pub(crate) async fn can_fail_back(view: &ClusterView, router: &Router) -> bool {
    let state = &view.state;
    let (Ok(member), Some(_)) = (state.member(view.me), state.failover_parent(view.me)) else {
        return false;
    };
    match state.preferred_owner(member.store) {
        Some(owner) => state
            .store(member.store)
            .is_some_and(|store| store.followers.contains(&owner.node.id)),
        None => {
            if state.session_count(member.store) > 0
                || !view.has_handed_over_retained
                || router.has_orphaned_backlogs()
                || router.has_messages_for(SHARED_MESSAGES_ON_DISK_QUEUE_ID)
            {
                return false;
            }
            for (store, _) in state.stores() {
                if !has_store_acknowledged_all_forwarded_messages(router, store).await {
                    return false;
                }
            }
            true
        }
    }
}

/// Returns whether the queue for a store is empty, and its owner has acknowledged all messages that were sent from it.
async fn has_store_acknowledged_all_forwarded_messages(router: &Router, store: StoreId) -> bool {
    let queue = router.node_queue(store.get());
    if !queue.is_some_and(|queue| queue.is_connected()) {
        return !router.has_messages_for(store.get());
    }
    let waiting = timeout(CHECK_INTERVAL, count_waiting(router, store.get()));
    waiting.await == Ok(Some(0))
}
