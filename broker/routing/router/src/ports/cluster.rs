//! Interface to the cluster: announcements of subscriptions and sessions.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Waker;

use dunlin_codec::Qos;
use dunlin_session::{SessionId, Will};
use dunlin_topic::SubscriptionBuf;

use super::acks::PendingAcks;
use super::forwarder::Forwarder;
use super::remote_plan::{MemberCounts, OfflineDestination};

/// Future that runs a worker's connections to other nodes, and completes when this node has closed its links.
pub type WorkerLinks = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Future that [`Cluster::flush`] returns.
pub type Flush<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// Interface to the other nodes of a cluster.
pub trait Cluster: Send + Sync + 'static {
    /// Creates the [`Forwarder`] with which one thread sends messages to the other nodes. `worker` is the thread's
    /// number if it is a worker.
    fn forwarder(&self, worker: Option<u16>) -> Box<dyn Forwarder>;

    /// Makes the current thread, which is the worker with this number, run its own connections to the other nodes.
    ///
    /// # Errors
    /// The sockets for the connections cannot be created.
    fn attach_worker(&self, worker: u16) -> io::Result<WorkerLinks>;

    /// Announces a local subscription to the other nodes. The client may get SUBACK once all nodes have applied the
    /// announcements up to the returned barrier: from then on they forward matching messages to this node.
    /// `client_id` is empty for an observer.
    fn subscribed(
        &self,
        client_id: &str,
        subscription: &SubscriptionBuf,
        interest: LocalSubscriptionAnnouncement,
    ) -> Barrier;

    /// Registers a subscription of a stored session that is [loaded late](crate::Router::postpone_sessions).
    fn subscription_loaded(&self, subscription: &SubscriptionBuf, qos: Qos);

    /// Withdraws a subscription that was announced with [`Cluster::subscribed`], or loaded from the store.
    fn unsubscribed(&self, client_id: &str, subscription: &SubscriptionBuf, is_persistent: bool);

    /// Tells the cluster to call [`OnDemand::take_orders`](crate::OnDemand::take_orders).
    fn retained_fetch_ordered(&self);

    /// Tells the other nodes whether this node has the session of a partition.
    fn announce_partition(&self, client_id: &str, is_here: bool);

    /// Returns the client IDs of the partitions on other nodes that begin with `prefix`.
    fn remote_partitions(&self, prefix: &str) -> Vec<Arc<str>>;

    /// Returns whether any node has a persistent session with this client ID, even if that node is down.
    fn has_session(&self, client_id: &str) -> bool;

    /// Reports that the connection of a stored session has ended, so that this node may no longer need the client ID.
    fn client_went_offline(&self, client_id: &Arc<str>);

    /// Announces that a client's session has ended. `is_persistent` is set if the session would have survived a
    /// restart. The client has no other session on this node, except that a persistent session may have been replaced
    /// by one that isn't.
    fn session_ended(&self, client_id: &Arc<str>, is_persistent: bool);

    /// Reports that the session `publisher` has ended and will publish no more messages. Unlike
    /// [`Cluster::session_ended`], this is called even if the client already has a new session on this node.
    fn publisher_ended(&self, client_id: &Arc<str>, publisher: SessionId, is_persistent: bool);

    /// Reports that a message was added to this node's queue for another node's session store.
    fn message_queued(&self, destination: OfflineDestination, publisher: SessionId);

    /// Announces a connected client, and its will if the session isn't stored. If this node fails, another node
    /// publishes the will, provided that the access rules still allow it for the encoded `identity`. Returns the
    /// confirmations that CONNACK must wait for.
    fn client_connected(
        &self,
        client_id: &Arc<str>,
        will: Option<Will>,
        identity: Option<Arc<str>>,
    ) -> Option<Arc<PendingAcks>>;

    /// Publishes the will of a session that isn't stored, once it is certain that no other node does.
    /// `earlier_messages` is complete when all other nodes have the messages that the session has published.
    fn publish_will(
        &self,
        client_id: &Arc<str>,
        publisher: SessionId,
        will: &Will,
        earlier_messages: Option<Arc<PendingAcks>>,
    );

    /// Withdraws a will that was announced with [`Cluster::client_connected`].
    fn discard_will(&self, client_id: &Arc<str>);

    /// Saves the encoded record of a connection on another node, which reports the disconnect if this node fails. The
    /// returned confirmations are complete once that node has the record and earlier disconnects of the client are
    /// published. A further call for the connection replaces the record.
    fn save_presence(&self, client_id: &Arc<str>, record: &[u8]) -> Option<Arc<PendingAcks>>;

    /// Withdraws the backup of a connection's presence record that [`Cluster::save_presence`] has saved on another
    /// node.
    fn discard_presence_record(&self, client_id: &Arc<str>);

    /// Publishes a client's disconnect event once it is certain that no other node does, as [`Cluster::publish_will`]
    /// does for wills.
    fn publish_disconnect(
        &self,
        client_id: &Arc<str>,
        publisher: SessionId,
        record: &[u8],
        earlier_messages: Option<Arc<PendingAcks>>,
    );

    /// Returns whether this node is about to publish a disconnect event for the client.
    fn is_about_to_publish_disconnect_event(&self, client_id: &str) -> bool;

    /// Returns whether this node accepts clients, and so has the retained messages of the cluster.
    fn is_ready(&self) -> bool;

    /// Returns confirmations that are complete once the wills of a client's earlier connections are published, and
    /// other nodes have the messages of these connections. `None` if nothing is waiting.
    fn pending_acks_of_earlier_connections(&self, client_id: &str) -> Option<Arc<PendingAcks>>;

    /// Returns whether a node that has just failed or stopped may still have queued messages of a client that connects now.
    fn awaits_earlier_queues(&self) -> bool;

    /// Returns confirmations that are complete once [those messages](Cluster::awaits_earlier_queues) are delivered, or
    /// after a few seconds. `None` if nothing is waiting.
    fn wait_for_earlier_queues(&self) -> Option<Arc<PendingAcks>>;

    /// Waits until the other nodes have all messages that were published on this node so far, including those in its
    /// queues for them. The caller must set a timeout, because another node may be down.
    fn flush(&self) -> Flush<'_>;

    /// Returns the number of nodes in the cluster and how many of them are up, including this one.
    fn total_and_live_node_counts(&self) -> (u64, u64);

    /// Returns whether other nodes have members of the shared subscription `$share/name/filter`.
    fn remote_members(&self, subscription: &str) -> RemoteMembers;

    /// Returns the member counts of `$share/name/filter` that responsive other nodes have announced.
    fn remote_counts(&self, subscription: &str) -> MemberCounts;

    /// Tells the other nodes how many members some shared subscriptions have on this node. The announcement may be
    /// lost.
    fn announce_members(&self, groups: &[(&str, MemberCounts)]);

    /// Wakes `waker` once all other nodes have applied this node's announcements up to `barrier`. Returns `false`, and
    /// doesn't wake it, if they already have.
    fn wake_on_barrier(&self, barrier: Barrier, waker: &Waker) -> bool;

    /// Returns the name of the node that the session store `store_id` belongs to, for display.
    fn node_name(&self, store_id: u16) -> Option<String>;
}

/// Availability of a shared subscription's members on other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteMembers {
    None,
    /// Other nodes have members, but none is available now: all were offline or had full queues when last checked, or
    /// their nodes don't respond.
    Busy,
    Available,
}

/// Properties of a local subscription that are announced to other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalSubscriptionAnnouncement {
    pub qos: Qos,
    /// Whether the subscriber's session survives a restart of the process.
    pub is_persistent: bool,
    /// Whether the subscription replaces an earlier one of the same session.
    pub replaces: bool,
}

/// Position in the sequence of this node's announcements of subscriptions and sessions to other nodes. The default is
/// before the first announcement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Barrier(pub u64);
