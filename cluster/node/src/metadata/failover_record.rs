//! Record that other nodes serve this node's session store, in memory and on disk.
//!
//! While the file exists, the node doesn't serve its outdated sessions, and receives the missing end of its log.

use std::io;
use std::path::Path;

use dunlin_log::ProtectedFile;
use dunlin_meta::wire::Reader;
use dunlin_meta::{ClusterState, Incarnation, NodeId, StoreId, wire_struct};

use crate::frames::encode;
use crate::metadata::error::REJOIN_ADVICE;

/// File in a node's directory that exists while another node serves its session store.
pub(crate) const FAILOVER_FILE: &str = "displaced";

/// Marker that another node has taken over this node's session store in a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailoverRecord {
    pub store: StoreId,
    /// Incarnation of the store when this node noticed that another node serves it. An incarnation
    /// is a period in which one owner continuously serves the store. If the store had already returned
    /// when this node noticed the failover, the incarnation is one of this node.
    pub since: Incarnation,
}

wire_struct! {
    FailoverRecord { store since }
}

impl FailoverRecord {
    /// Creates the record for a node whose session store is or was owned by another node.
    pub(crate) fn from_state(state: &ClusterState, node: NodeId) -> Option<Self> {
        let store = state.member(node).ok()?.store;
        let since = state.store(store)?.incarnation;
        Some(FailoverRecord { store, since })
    }

    /// Reads the failover record that an earlier process has left in the node's directory.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read.
    pub fn load(directory: &Path) -> io::Result<Option<Self>> {
        let path = directory.join(FAILOVER_FILE);
        let Some(bytes) = ProtectedFile::at(&path).read_bytes()? else {
            return Ok(None);
        };
        let damaged =
            |_| io::Error::other(format!("{} is damaged: {REJOIN_ADVICE}", path.display()));
        Reader(&bytes).read().map(Some).map_err(damaged)
    }

    /// Saves the failover record in the node's directory for later processes.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub fn save(&self, directory: &Path) -> io::Result<()> {
        ProtectedFile::at(directory.join(FAILOVER_FILE)).write_bytes(&encode(self))
    }

    /// Removes the failover record from the node's directory, once the node has its session store back.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be written. The call can be repeated.
    pub fn remove(directory: &Path) -> io::Result<()> {
        ProtectedFile::at(directory.join(FAILOVER_FILE)).remove()
    }
}
