//! Failback by a failover instance that cannot finish its start.
//!
//! After a restart of all nodes, no process gets ready until all stores are served or their replicas are read, because each
//! has some of the retained messages. A returning node serves no store until it has its own back. If a missing store needs
//! that node, the instance must not wait until it is ready.

use dunlin_meta::{ClusterState, NodeId, SessionStore, StoreId};
use dunlin_node::{ClusterView, Node};
use dunlin_router::Router;
use tokio::time::{Instant, sleep};

use crate::failback::{CHECK_INTERVAL, Failback, can_fail_back};
use crate::stopping::return_store_to_original_node;

/// Awaits `ready`, the wait of a failover instance that has not served clients yet. Returns `None` if the instance has
/// tried to give its store back instead. The process must then exit.
pub async fn fail_back_unless_ready<T>(
    node: &Node,
    router: &Router,
    ready: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        outcome = ready => return Some(outcome),
        () = wait_until_failback_is_due(node, router) => {}
    }
    tracing::info!(
        "the sessions of another node wait for the node that this failover instance replaces, failing back before the \
         start is complete"
    );
    return_store_to_original_node(node, router).await;
    None
}

async fn wait_until_failback_is_due(node: &Node, router: &Router) {
    // The minimum run time saves clients from reconnecting, and this process has none.
    let mut failback = Failback::new(Instant::now());
    loop {
        if let Some(view) = node.view().await {
            // After a restart, the metadata log can list a follower that no longer runs.
            let is_awaited = awaited_node(&view).is_some_and(|owner| node.is_connected(owner));
            let can_end = is_awaited && can_fail_back(&view, router).await;
            if failback.poll(&view, can_end, Instant::now()) {
                return;
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Returns the node that the store of this failover instance belongs to, if another store waits for that node.
fn awaited_node(view: &ClusterView) -> Option<NodeId> {
    // Until this process is up, its view may be outdated.
    if !view.is_up {
        return None;
    }
    let state = &*view.state;
    let own = state.member(view.me).ok()?.store;
    let returning = state.preferred_owner(own)?.node.id;
    let is_awaited = state
        .stores()
        .any(|(id, store)| waits_for(state, id, store, returning));
    is_awaited.then_some(returning)
}

/// Returns whether no process serves a store, and `node` could start a failover instance for it.
fn waits_for(state: &ClusterState, id: StoreId, store: &SessionStore, node: NodeId) -> bool {
    // A node that has inherited the store of a removed node owns it, but doesn't serve it.
    let is_loaded = state
        .member(store.owner)
        .is_ok_and(|owner| owner.store == id);
    if is_loaded && state.is_up(store.owner) {
        return false;
    }
    let machine = state.machine_of(store.owner);
    machine == node || store.followers.contains(&node) || store.is_promoted(node)
}

#[cfg(test)]
mod tests {
    use dunlin_meta::{Command, NodeInfo, Proposal};

    use super::*;
    use crate::testing::{apply_command, follow, id, three_nodes, view_of};

    const RETURNING: StoreId = StoreId::new(2).expect("not 0");
    const OTHER: StoreId = StoreId::new(3).expect("not 0");

    /// Returns a cluster in which instance 4 on node 1 has the store of node 2. Node 3 replicates to `follower`.
    fn cluster_with_instance(follower: u64) -> ClusterState {
        let mut state = three_nodes();
        follow(&mut state, RETURNING, 2, 1);
        follow(&mut state, OTHER, 3, follower);
        mark_down(&mut state, 2);
        let instance = NodeInfo {
            id: id(4),
            name: "n2 beside n1".into(),
            ..state.member(id(2)).expect("a member").node.clone()
        };
        let failover = Command::StartFailover {
            node: instance.clone(),
            store: RETURNING,
            parent: id(1),
        };
        apply_command(&mut state, 1, failover);
        let up = Proposal::Up {
            node: instance,
            previous_epoch: state.member(id(4)).expect("a member").epoch,
            process: 4,
        };
        let applied = state.apply(state.last_applied() + 1, up);
        assert_eq!(applied.expect("a valid proposal").refused, []);
        follow(&mut state, RETURNING, 4, 2);
        state
    }

    fn mark_down(state: &mut ClusterState, number: u64) {
        let node = id(number);
        let epoch = state.member(node).expect("a member").epoch;
        apply_command(state, 1, Command::Down { node, epoch });
    }

    #[test]
    fn a_returning_node_is_awaited_only_if_it_could_serve_a_missing_store() {
        for (follower, expected) in [(2, Some(id(2))), (1, None)] {
            let mut state = cluster_with_instance(follower);
            assert_eq!(awaited_node(&view_of(&state, 4)), None);
            mark_down(&mut state, 3);
            assert_eq!(awaited_node(&view_of(&state, 4)), expected);
            // The follower inherits the store.
            apply_command(&mut state, 1, Command::Remove { node: id(3) });
            assert_eq!(awaited_node(&view_of(&state, 4)), expected);
        }
    }

    #[test]
    fn an_instance_that_is_not_up_keeps_its_store() {
        let mut state = cluster_with_instance(2);
        mark_down(&mut state, 3);
        let mut view = view_of(&state, 4);
        view.is_up = false;
        assert_eq!(awaited_node(&view), None);
    }
}
