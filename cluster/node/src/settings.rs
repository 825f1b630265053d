//! Configuration of a node.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use dunlin_meta::{NodeId, NodeInfo, Versions};

/// Configuration of a node.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Directory for the node's identity and metadata log, below the broker's data directory.
    pub directory: PathBuf,
    /// UDP address on which the node listens for other nodes.
    pub listen: SocketAddr,
    /// Name of the node for display.
    pub name: String,
    /// Availability zone, or empty. Replicas are preferably kept in another zone.
    pub zone: String,
    /// Addresses at which other nodes reach this one, as `host:port`.
    pub addresses: Vec<String>,
    /// Number of the broker's worker threads.
    pub threads: u16,
    /// Time for which the node serves clients without contact to a majority.
    pub lease: Duration,
    /// Value of `cluster.secret`, if configured. Nodes with the same secret can join without
    /// another join token, see [`join_or_bootstrap`](crate::join_or_bootstrap).
    pub secret: Option<Vec<u8>>,
    /// Version of the software, shown by other nodes.
    pub software: String,
    /// Whether the node stays down until [`Node::announce_node_as_up`](crate::Node::announce_node_as_up), so that it
    /// can check its session store first.
    pub checks_store: bool,
    /// Whether this node has managed users or rules of its own. If the metadata log has none, the node then admits no
    /// other nodes until it has imported them, because those would serve clients without them.
    pub has_access_document: bool,
    /// Ends this process so that it starts again. Called after the node has discarded its metadata log.
    pub restart: fn(),
}

impl Settings {
    /// Returns what other nodes know about the node with this ID.
    pub(crate) fn node_info(&self, id: NodeId) -> NodeInfo {
        NodeInfo {
            id,
            name: self.name.clone(),
            addresses: self.addresses.clone(),
            zone: self.zone.clone(),
            versions: Versions::SUPPORTED,
        }
    }
}
