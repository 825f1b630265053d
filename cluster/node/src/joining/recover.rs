//! Handling of a metadata log that a node cannot continue to use, either because a majority of the voters is
//! permanently lost, or because the cluster has continued from an older state.
//!
//! A session store doesn't depend on the metadata log, because a node registers its sessions whenever it comes up.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use dunlin_log::{Directory, Options};
use dunlin_meta::{ClusterState, Incarnation, NodeId, NodeInfo};
use dunlin_peer::Identity;

use crate::joining::join::save_members;
use crate::metadata::consensus::{create_empty, restore};
use crate::metadata::failover_record::FailoverRecord;

/// Subdirectory of a node's directory with the last metadata log that the node has given up.
const DIVERGED_LOG: &str = "log-diverged";

/// Returns the ID of a stopped node, and the state of its cluster as far as the node knows it.
///
/// # Errors
/// Returns an error if the directory belongs to no cluster or the node is running.
pub fn saved_state(directory: &Path) -> io::Result<(NodeId, ClusterState)> {
    let Some(identity) = Identity::load(directory)? else {
        let message = format!(
            "{}: this node does not belong to a cluster",
            directory.display()
        );
        return Err(io::Error::new(ErrorKind::NotFound, message));
    };
    let files = Directory::open(directory.join("log")).map_err(io::Error::other)?;
    let (_, restored) = restore(Arc::new(files), Options::default()).map_err(io::Error::other)?;
    let state = restored.into_committed_state().map_err(io::Error::other)?;
    Ok((identity.node(), state))
}

/// Replaces a metadata log that contradicts the leader of this term with an empty one. The next process then gets the
/// cluster's log from the `others`, like a node that has just joined.
pub(crate) fn discard_log(directory: &Path, term: u64, others: &Vec<NodeInfo>) -> io::Result<()> {
    // Save the other members before the log is removed, so that the next process joins them. Without a log and a list
    // of members, it would create a new cluster.
    save_members(directory, others)?;
    // The failover record's incarnation is reset, because it is an index of the old log, which the new log may never
    // reach.
    if let Some(record) = FailoverRecord::load(directory)? {
        let since = Incarnation::default();
        FailoverRecord { since, ..record }.save(directory)?;
    }
    if directory.join(DIVERGED_LOG).exists() {
        fs::remove_dir_all(directory.join(DIVERGED_LOG))?;
    }
    fs::rename(directory.join("log"), directory.join(DIVERGED_LOG))?;
    let files = Directory::open(directory.join("log")).map_err(io::Error::other)?;
    // The higher term causes an election, after which no leader counts on entries that this node has confirmed before.
    create_empty(Arc::new(files), term + 1)
}
