//! Interface to the cluster, which decides where the host of each feed runs.

use std::future::pending;
use std::io;

use dunlin_journal::StreamName;
use dunlin_topic::SubscriptionBuf;
use tokio::io::{AsyncRead, AsyncWrite, Empty};

/// Request of another node to take over the session of a feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveRequest {
    /// The move only evens out the load, so it waits for the consumers, or is [postponed](Placement::postpone_move).
    Optional,
    /// The session can't stay, for example because its node was removed.
    Required,
}

/// Places the sessions of feeds on nodes, and connects to these nodes. Sessions are named by their client IDs.
pub trait Placement: 'static {
    type Stream: AsyncRead + AsyncWrite + Unpin + 'static;

    /// Returns whether this node has the session or may create it. The session then stays until [`Placement::unclaim`].
    fn claim(&self, client_id: &str) -> impl Future<Output = bool>;

    /// Returns whether the cluster may have had a stream with this name.
    fn knows_stream(&self, name: StreamName) -> impl Future<Output = bool>;

    /// Records the name of a durable stream in the cluster metadata, so that a later stream with this name doesn't reuse
    /// its offsets. If the cluster can't record the name yet, waits until it can.
    fn record_stream_name_in_metadata(&self, name: StreamName) -> impl Future<Output = ()>;

    /// Records in the cluster metadata which subscriptions of a claimed session would survive a crash. Returns `false` if
    /// the cluster can't record them now.
    fn record_durable_filters(
        &self,
        client_id: &str,
        topics: &[SubscriptionBuf],
    ) -> impl Future<Output = bool>;

    /// Removes all topics except `kept` from the durable subscriptions in the cluster metadata. Returns `false` if the
    /// cluster can't do so now.
    fn withdraw_durable_filters(
        &self,
        client_id: &str,
        kept: &[SubscriptionBuf],
    ) -> impl Future<Output = bool>;

    /// Allows a claimed session to move to another node.
    fn unclaim(&self, client_id: &str);

    /// Lets any node claim a session again, after it has ended here.
    fn release(&self, client_id: &str) -> impl Future<Output = ()>;

    /// Waits until another node asks to take over a session that this node has claimed. That happens after this node
    /// was removed from the cluster, or if the other node has fewer queues and streams.
    fn wait_until_other_node_requests_session(
        &self,
        client_id: &str,
    ) -> impl Future<Output = MoveRequest>;

    /// Cancels an optional move. No node can request it again for a time, which grows with each call.
    fn postpone_move(&self, client_id: &str);

    /// Waits until a session that another node has asked for has moved there, or it is clear that it won't move soon.
    fn wait_until_session_moved_away(&self, client_id: &str) -> impl Future<Output = ()>;

    /// Returns whether this process is the permanent owner of its sessions. Returns `false` while it serves the
    /// sessions of a failed node, whose configuration may declare other queues and streams.
    fn is_permanent_session_owner(&self) -> impl Future<Output = bool>;

    /// Returns whether another node has the session, even if that node is down.
    fn is_session_on_other_node(&self, client_id: &str) -> bool;

    /// Returns whether the cluster metadata has persistent routes for all `topics` to the store with this client's
    /// session, and the session's subscriptions to them are durable. Matching messages then reach the session, even if
    /// its node is down.
    fn has_durable_routes_to_session(
        &self,
        client_id: &str,
        topics: &[SubscriptionBuf],
    ) -> impl Future<Output = bool>;

    /// Opens a byte stream to the node that has the session of `client_id`. That node must pass the accepted byte
    /// stream to [`Feeds::serve`](crate::Feeds::serve).
    fn connect(&self, client_id: &str) -> impl Future<Output = io::Result<Self::Stream>>;

    /// Returns a future that completes when a session is served by another node than at the time of this call.
    fn wait_for_new_owner(&self, client_id: &str) -> impl Future<Output = ()>;
}

/// Placement of a broker without a cluster.
pub struct SingleNode;

impl Placement for SingleNode {
    type Stream = Empty;

    async fn claim(&self, _: &str) -> bool {
        true
    }

    async fn knows_stream(&self, _: StreamName) -> bool {
        false
    }

    async fn record_stream_name_in_metadata(&self, _: StreamName) {}

    async fn record_durable_filters(&self, _: &str, _: &[SubscriptionBuf]) -> bool {
        true
    }

    async fn withdraw_durable_filters(&self, _: &str, _: &[SubscriptionBuf]) -> bool {
        true
    }

    fn unclaim(&self, _: &str) {}

    async fn release(&self, _: &str) {}

    async fn wait_until_other_node_requests_session(&self, _: &str) -> MoveRequest {
        pending().await
    }

    fn postpone_move(&self, _: &str) {}

    async fn wait_until_session_moved_away(&self, _: &str) {}

    async fn is_permanent_session_owner(&self) -> bool {
        true
    }

    fn is_session_on_other_node(&self, _: &str) -> bool {
        false
    }

    async fn has_durable_routes_to_session(&self, _: &str, _: &[SubscriptionBuf]) -> bool {
        false
    }

    async fn connect(&self, _: &str) -> io::Result<Empty> {
        Err(io::ErrorKind::NotConnected.into())
    }

    async fn wait_for_new_owner(&self, _: &str) {
        pending().await
    }
}
