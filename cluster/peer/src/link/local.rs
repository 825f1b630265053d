//! State of the local node, shared by the tasks that maintain the links to other nodes.

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use dunlin_meta::NodeId;
use parking_lot::Mutex;

use crate::endpoints::Endpoints;
use crate::endpoints::members::Members;
use crate::link::hello::{Hello, MESSAGE_PATHS_FEATURE_BIT, SUPPORTED_VERSIONS};
use crate::link::link_connection::unix_time_ms;
use crate::link::peer::Peer;
use crate::transport::{LinkHandler, MessagePath, PathHandler, PathHandlers};

pub(crate) struct LocalNode {
    pub members: Arc<Members>,
    pub endpoints: Endpoints,
    pub handler: Arc<dyn LinkHandler>,
    /// Handlers for MQTT messages that arrive on the separate connections of workers and of large messages. `None` if
    /// this node doesn't use such connections (message paths).
    path_handlers: Option<PathHandlers>,
    /// Software version of this node, which other nodes display.
    software: String,
    /// Random number that identifies this process. Other nodes detect a restart by it.
    process: u64,
    /// The nodes to which this node keeps links. Every sent frame reads the map, so reading doesn't lock. Only
    /// [`LocalNode::change_peers`] modifies the map.
    peers: ArcSwap<HashMap<NodeId, Arc<Peer>>>,
    change_lock: Mutex<()>,
    node: NodeId,
}

impl LocalNode {
    pub fn new(
        members: Arc<Members>,
        endpoints: Endpoints,
        handler: Arc<dyn LinkHandler>,
        path_handlers: Option<PathHandlers>,
        software: String,
    ) -> Self {
        Self {
            node: members.identity().node(),
            members,
            endpoints,
            handler,
            path_handlers,
            software,
            process: random_u64(),
            peers: ArcSwap::default(),
            change_lock: Mutex::new(()),
        }
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the handler of the thread that runs a message path.
    pub fn path_handler(&self, path: MessagePath) -> Option<Arc<dyn PathHandler>> {
        let handlers = self.path_handlers.as_ref()?;
        match path {
            MessagePath::Worker(number) => handlers.workers.get(usize::from(number)).cloned(),
            MessagePath::Large => Some(handlers.large.clone()),
        }
    }

    /// Creates the hello, which is the first message that this node sends on a connection of a link.
    pub fn hello(&self, link: u64, connection: u8) -> Hello {
        Hello {
            versions: SUPPORTED_VERSIONS,
            connection,
            features: if self.endpoints.worker_count() > 0 {
                MESSAGE_PATHS_FEATURE_BIT
            } else {
                0
            },
            process: self.process,
            link,
            clock_ms: unix_time_ms(),
            software: self.software.clone(),
        }
    }

    pub fn peer(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.peers.load().get(&node).cloned()
    }

    pub fn peers(&self) -> Vec<Arc<Peer>> {
        self.peers.load().values().cloned().collect()
    }

    /// Calls `with` with the peer that has this ID, if there is one. Doesn't clone the peer's `Arc`, whose reference
    /// count would be contended.
    pub fn with_peer<T>(&self, node: NodeId, with: impl FnOnce(&Peer) -> T) -> Option<T> {
        self.peers.load().get(&node).map(|peer| with(peer))
    }

    pub fn change_peers<T>(&self, change: impl FnOnce(&mut HashMap<NodeId, Arc<Peer>>) -> T) -> T {
        let _one_at_a_time = self.change_lock.lock();
        let mut peers = HashMap::clone(&self.peers.load());
        let result = change(&mut peers);
        self.peers.store(Arc::new(peers));
        result
    }
}

pub(crate) fn random_u64() -> u64 {
    getrandom::u64().expect("the system has randomness: TLS needs it as well")
}
