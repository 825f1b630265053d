//! Interface to the cluster, which decides where the host of each feed runs.

use std::future::pending;
use std::io;

use dunlin_journal::StreamName;
use dunlin_topic::SubscriptionBuf;
use tokio::io::{AsyncRead, AsyncWrite, Empty};

/// Listener name of the streams between nodes that carry links.
pub const FEED_LISTENER: &str = "$feed";

/// Places the sessions of feeds on nodes, and connects to these nodes. Sessions are named by their client IDs.
pub trait Placement: 'static {
    type Stream: AsyncRead + AsyncWrite + Unpin + 'static;

    /// Raises the cluster version to one with feeds, if all nodes support it. A cluster of one node doesn't do that by itself.
    fn request_support(&self) -> impl Future<Output = ()>;

    /// Returns whether this node has the session or may create it. The session then stays until [`Placement::unclaim`].
    fn claim(&self, client_id: &str) -> impl Future<Output = bool>;

    /// Returns whether the cluster may have had a stream with this name.
    fn knows_stream(&self, name: StreamName) -> impl Future<Output = bool>;

    /// Makes the cluster remember the name of a stream. Waits until that is possible.
    fn remember_stream(&self, name: StreamName) -> impl Future<Output = ()>;

    /// Allows a claimed session to move to another node.
    fn unclaim(&self, client_id: &str);

    /// Lets any node claim a session again, after it has ended here.
    fn release(&self, client_id: &str) -> impl Future<Output = ()>;

    /// Waits until another node asks for a claimed session, because this node was removed.
    fn wait_until_wanted(&self, client_id: &str) -> impl Future<Output = ()>;

    /// Waits until a session that another node has asked for has moved there, or it is clear that it won't move soon.
    fn wait_until_moved(&self, client_id: &str) -> impl Future<Output = ()>;

    /// Returns whether the configuration of this process applies to its sessions. It doesn't while the process stands in for
    /// a failed node.
    fn is_permanent(&self) -> impl Future<Output = bool>;

    /// Returns whether another node has the session, even if that node is down.
    fn is_elsewhere(&self, client_id: &str) -> bool;

    /// Returns whether messages with these topics are kept for the node with the session, even if that node is down.
    fn is_routed(&self, client_id: &str, topics: &[SubscriptionBuf]) -> impl Future<Output = bool>;

    /// Opens a stream to the node with a session. That node must pass its end to [`Feeds::serve`](crate::Feeds::serve).
    fn connect(&self, client_id: &str) -> impl Future<Output = io::Result<Self::Stream>>;
}

/// Placement of a broker without a cluster.
pub struct SingleNode;

impl Placement for SingleNode {
    type Stream = Empty;

    async fn request_support(&self) {}

    async fn claim(&self, _: &str) -> bool {
        true
    }

    async fn knows_stream(&self, _: StreamName) -> bool {
        false
    }

    async fn remember_stream(&self, _: StreamName) {}

    fn unclaim(&self, _: &str) {}

    async fn release(&self, _: &str) {}

    async fn wait_until_wanted(&self, _: &str) {
        pending().await
    }

    async fn wait_until_moved(&self, _: &str) {}

    async fn is_permanent(&self) -> bool {
        true
    }

    fn is_elsewhere(&self, _: &str) -> bool {
        false
    }

    async fn is_routed(&self, _: &str, _: &[SubscriptionBuf]) -> bool {
        false
    }

    async fn connect(&self, _: &str) -> io::Result<Empty> {
        Err(io::ErrorKind::NotConnected.into())
    }
}
