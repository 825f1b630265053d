//! Places declared queues and streams on nodes, in the same way as bridges.
//!
//! A host records its topics in the metadata once they are committed, and withdraws a topic before it unsubscribes. A
//! starting node that gets no report from the host relies on its routes only for these topics, because a crash before
//! the commit would lose the messages that were queued for it. Nodes accept replicas during this wait, because the
//! commit can need them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use dunlin_journal::StreamName;
use dunlin_meta::Command;
use dunlin_meta::hash::hash;
use dunlin_peer::LinkStream;
use dunlin_queues::{MoveRequest, Placement};
use dunlin_service::Request;
use dunlin_topic::SubscriptionBuf;
use tokio::time::{sleep, timeout};

use crate::clients::spread::is_spread;
use crate::messages::interests::route_name;
use crate::moving::planning::BRIDGE_DELAY;
use crate::node::Node;

/// Interval between attempts to write to the metadata log.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of durable topic filters that are recorded for a queue or stream, so that they fit into a log entry.
const MAX_DURABLE_FILTERS: usize = 16 * 1024;

/// Time after which a bridge, queue or stream that was stopped for a move starts again on its old node.
const MOVE_TIMEOUT: Duration = Duration::from_secs(15);

/// Interval between checks whether a session has moved.
const MOVE_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Placement of declared queues and streams on the nodes of a cluster.
pub struct ClusterPlacement(pub Arc<Node>);

impl ClusterPlacement {
    /// Replaces the durable topic filters of a session, unless they stay the same. Returns whether that has succeeded.
    async fn edit_durable_filters(
        &self,
        client_id: &str,
        edit: impl FnOnce(&[u64]) -> Vec<u64>,
    ) -> bool {
        let Some(view) = self.0.view().await else {
            return false;
        };
        let Some(client) = self.0.directory().client_hash(client_id) else {
            return false;
        };
        let recorded = view.state.durable_filters(client);
        let filters = edit(recorded);
        if filters == recorded {
            return true;
        }
        drop(view);
        let command = Command::DurableFilters { client, filters };
        self.0.propose(command).await.is_ok()
    }
}

impl Placement for ClusterPlacement {
    type Stream = LinkStream;

    async fn claim(&self, client_id: &str) -> bool {
        self.0.not_ready_reason().is_none() && self.0.claim_bridge(client_id).await
    }

    async fn knows_stream(&self, name: StreamName) -> bool {
        let view = self.0.view().await;
        view.is_none_or(|view| view.state.knows_stream(name.0))
    }

    async fn record_stream_name_in_metadata(&self, StreamName(name): StreamName) {
        while let Some(view) = self.0.view().await {
            if view.state.knows_stream(name) {
                return;
            }
            if self.0.propose(Command::NameStream { name }).await.is_ok() {
                return;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn record_durable_filters(&self, client_id: &str, topics: &[SubscriptionBuf]) -> bool {
        let filters = hashes_of(topics);
        self.edit_durable_filters(client_id, |_| filters).await
    }

    async fn withdraw_durable_filters(&self, client_id: &str, kept: &[SubscriptionBuf]) -> bool {
        let kept = hashes_of(kept);
        let withdraw = |recorded: &[u64]| {
            let remaining = recorded.iter().filter(|filter| kept.contains(filter));
            remaining.copied().collect()
        };
        self.edit_durable_filters(client_id, withdraw).await
    }

    fn unclaim(&self, client_id: &str) {
        self.0.moves().unpin_bridge_session(client_id);
    }

    async fn release(&self, client_id: &str) {
        self.0.let_other_nodes_run_bridge(client_id).await;
    }

    async fn wait_until_other_node_requests_session(&self, client_id: &str) -> MoveRequest {
        let moves = self.0.moves();
        loop {
            moves.wait_until_bridge_must_move(client_id).await;
            if self.0.is_store_abandoned() || !self.is_permanent_session_owner().await {
                return MoveRequest::Required;
            }
            // The request is repeated until the move notices its postponement.
            if !moves.spread.is_postponed(client_id) {
                return MoveRequest::Optional;
            }
        }
    }

    fn postpone_move(&self, client_id: &str) {
        self.0.moves().spread.postpone(client_id);
    }

    async fn wait_until_session_moved_away(&self, client_id: &str) {
        wait_until_session_moved_away(&self.0, client_id).await;
    }

    async fn is_permanent_session_owner(&self) -> bool {
        is_permanent_owner_of_local_sessions(&self.0).await
    }

    fn is_session_on_other_node(&self, client_id: &str) -> bool {
        self.0.is_session_local(client_id) == Some(false)
    }

    async fn has_durable_routes_to_session(
        &self,
        client_id: &str,
        topics: &[SubscriptionBuf],
    ) -> bool {
        let (Some(view), Some(client)) = (
            self.0.view().await,
            self.0.directory().client_hash(client_id),
        ) else {
            return false;
        };
        let durable = view.state.durable_filters(client);
        let mut hashes = topics.iter().map(hash_of_filter);
        if !hashes.all(|filter| durable.contains(&filter)) {
            return false;
        }
        let store = (view.state.session(client)).and_then(|it| view.state.store(it.store));
        store.is_some_and(|store| {
            topics
                .iter()
                .all(|topic| store.persistent_routes.get(&route_name(client_id, topic)) > Some(0))
        })
    }

    async fn connect(&self, client_id: &str) -> io::Result<LinkStream> {
        let owner = self.0.directory().owner_of_client(client_id);
        let owner = owner.ok_or(io::ErrorKind::NotConnected)?;
        let call = self.0.call(owner, &Request::Feed {}).await?;
        Ok(call.into_stream())
    }

    fn wait_for_new_owner(&self, client_id: &str) -> impl Future<Output = ()> {
        let directory = self.0.directory();
        let before = directory.owner_of_client(client_id);
        directory.wait_for_members(move || {
            let owner = directory.owner_of_client(client_id);
            owner.is_some() && owner != before
        })
    }
}

/// Waits until the session of a bridge, queue or stream that was stopped for a move has left this node, or the move has
/// failed.
pub async fn wait_until_session_moved_away(node: &Node, client_id: &str) {
    if is_spread(client_id) {
        while node.moves().spread.is_stopping(client_id) {
            sleep(MOVE_CHECK_INTERVAL / 4).await;
        }
        return;
    }
    let moved = async {
        while node.is_session_local(client_id) == Some(true) {
            sleep(MOVE_CHECK_INTERVAL).await;
        }
    };
    let _ = timeout(MOVE_TIMEOUT, moved).await;
}

/// Returns whether this process is ready, and the sessions in its store will stay here. Sessions can only leave a
/// failover instance: they return to the failed node while that is still a member, and for a short time after its
/// removal, other nodes can take over the sessions of bridges that are configured on them.
pub async fn is_permanent_owner_of_local_sessions(node: &Node) -> bool {
    let (Some(view), Some(store)) = (node.view().await, node.store_id()) else {
        return false;
    };
    let is_instance = view.state.failover_parent(node.id()).is_some();
    let may_return = is_instance && view.state.preferred_owner(store).is_some();
    let time_movable_after_node_removal = node
        .moves()
        .time_movable_after_node_removal(store)
        .unwrap_or_default();
    let is_in_demand = time_movable_after_node_removal < 3 * BRIDGE_DELAY
        || node.moves().spread.had_departure_within(2 * BRIDGE_DELAY);
    let may_move = is_instance && is_in_demand;
    !may_return && !may_move && node.not_ready_reason().is_none()
}

fn hashes_of(topics: &[SubscriptionBuf]) -> Vec<u64> {
    let topics = topics.iter().take(MAX_DURABLE_FILTERS);
    topics.map(hash_of_filter).collect()
}

fn hash_of_filter(topic: &SubscriptionBuf) -> u64 {
    hash(topic.as_str().as_bytes())
}
