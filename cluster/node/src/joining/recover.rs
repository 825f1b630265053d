//! Recovery after the permanent loss of a majority of voters: a remaining node creates a new
//! cluster.
//!
//! The old metadata log is not needed, because each node knows its own addresses, subscriptions and
//! sessions. The new cluster has its own certificate authority and therefore rejects nodes of the
//! old one.

use std::io;
use std::path::Path;
use std::sync::Arc;

use dunlin_log::{Directory, Options};
use dunlin_meta::NodeInfo;
use dunlin_peer::{Identity, JoinToken};

use crate::joining::join::bootstrap;
use crate::joining::tokens::unix_time;
use crate::metadata::consensus::restore;

/// Returns the other members of the cluster that a stopped node belonged to.
///
/// # Errors
/// Returns an error if the directory belongs to no cluster or the node is running.
pub fn other_members(directory: &Path) -> io::Result<Vec<NodeInfo>> {
    let Some(identity) = Identity::load(directory)? else {
        let message = format!(
            "{}: this node does not belong to a cluster",
            directory.display()
        );
        return Err(io::Error::new(io::ErrorKind::NotFound, message));
    };
    let files = Directory::open(directory.join("log")).map_err(io::Error::other)?;
    let (_, restored) = restore(Arc::new(files), Options::default()).map_err(io::Error::other)?;
    let state = restored.into_committed_state().map_err(io::Error::other)?;
    let members = state.members().map(|member| member.node.clone());
    Ok(members.filter(|node| node.id != identity.node()).collect())
}

/// Renames the directory of a stopped node and creates a new cluster in its place. Returns a join
/// token that admits `nodes` other nodes.
///
/// # Errors
/// Returns an error if the directory cannot be written.
pub fn recover(directory: &Path, nodes: u16) -> io::Result<JoinToken> {
    let mut renamed = directory.as_os_str().to_owned();
    renamed.push(format!("-until-{}", unix_time().0));
    std::fs::rename(directory, renamed)?;
    bootstrap(directory, nodes)
}
