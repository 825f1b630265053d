//! Errors of a node's start and of operators' commands.

use std::io;
use std::path::PathBuf;

use dunlin_config::schema::text_file::SecretError;

/// Message for a node that was removed from its cluster.
pub const NODE_REMOVED: &str =
    "this node was removed from its cluster; with an empty data_dir it can join again";

/// Message of a build without the feature `cluster`.
pub const NOT_BUILT: &str = if cfg!(target_os = "linux") {
    "this dunlin was built without clusters; use one built with the default features"
} else {
    "clusters need Linux; on this system, Dunlin runs as a single broker"
};

/// Reason why this broker cannot start as a node of its cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error("cluster.join: {NOT_BUILT}")]
    NotBuilt,
    #[error(transparent)]
    Membership(io::Error),
    #[error(
        "cluster.token or cluster.token_file is required; create a token with `dunlin cluster init` or `dunlin cluster token`"
    )]
    NoToken,
    #[error("cluster.token_file: {0}")]
    TokenFile(SecretError),
    #[cfg(all(feature = "cluster", target_os = "linux"))]
    #[error("{0}: {1}")]
    Token(&'static str, dunlin_node::TokenError),
    #[error("cluster.secret: {0}")]
    JoinWithSecret(io::Error),
    #[error("cannot listen on any of the UDP ports {first} to {last}; free one of them")]
    FailoverPorts { first: u16, last: u16 },
    #[error("data_dir: {0}")]
    DataDir(io::Error),
    #[error(
        "cluster: {0}; check that cluster.address is a free UDP address of this machine, and that the files in \
         data_dir can be read and written"
    )]
    Start(io::Error),
    #[error("cannot start replication: {0}")]
    Replication(io::Error),
    #[cfg(all(feature = "cluster", target_os = "linux"))]
    #[error("cluster: {0}")]
    NotReady(dunlin_node::ReadyError),
    #[error("{NODE_REMOVED}")]
    Removed,
    /// The files of an earlier failover or removal cannot be read or moved.
    #[error("data_dir {0}: {1}")]
    Failback(PathBuf, io::Error),
    #[error(
        "data_dir {0} belongs to a member of a cluster, but its *.log files are missing, and no other node has \
         a copy of its sessions: put the files back, or empty the directory and join again with the same name"
    )]
    LogDeleted(PathBuf),
    #[error(
        "cannot check data_dir against the copies on other nodes: {0}: check the disk, then start again"
    )]
    Repair(io::Error),
    #[error(transparent)]
    Lock(#[from] dunlin_log::DirectoryError),
    #[error("cannot copy sessions back from the node that took them over: {0}")]
    CopyBack(io::Error),
    #[error(transparent)]
    Listener(#[from] dunlin_listeners::ListenerError),
    /// Message of the child process that copies the sessions back.
    #[error("{0}")]
    Copier(String),
}

/// Reason why an operator's command for the cluster has failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("{NOT_BUILT}")]
    NotBuilt,
    #[error("this broker belongs to no cluster; create one with `dunlin cluster init`")]
    NoCluster,
    #[error("the broker is stopping")]
    Stopping,
    #[error(
        "--overlap, the time for which both the old and the new certificate authority are trusted, must be a duration \
         of at least 30s, such as 7d"
    )]
    Overlap,
    #[error("cannot remove {0}, because it is the only voter")]
    OnlyVoter(String),
    #[error(
        "{0} is not removed yet, keep it running: {1}. The removal continues, see `dunlin cluster status`"
    )]
    RemovalPending(String, String),
    #[error("the removal of {0} was cancelled")]
    RemovalCancelled(String),
    #[error("{0} is not being removed; see `dunlin cluster status`")]
    NotLeaving(String),
    #[error(
        "cannot promote a replica: no reachable node has an outdated replica of the sessions of {0} from which they \
         could be served; see `dunlin cluster status`"
    )]
    NoOutdatedReplica(String),
    #[error("no node is named {0}; see `dunlin cluster status`")]
    UnknownNode(String),
    #[error("several nodes are named {0}; use an ID from `dunlin cluster status --json`")]
    AmbiguousNode(String),
    #[error("this node is not ready ({0}); ask another node with --admin")]
    NotReady(&'static str),
    #[error(
        "no node serves the sessions of {0}; try again when that node is ready or has failed over, see `dunlin cluster \
         status`"
    )]
    StoreUnavailable(String),
    #[error(
        "--without: found no replica of another node named {0} that could be left out; run the command without \
         --without and --yes to list the replicas"
    )]
    NoCopy(String),
    #[error(
        "--from {}: this data directory belongs to a different cluster, or to a node that is already included; name \
         only other nodes of this cluster, and each node only once",
        .0.display()
    )]
    NoOtherMember(std::path::PathBuf),
    #[error(
        "{0}. Nothing was changed. If the replica of another node's sessions is damaged, add --without NODE to \
         recover without these sessions"
    )]
    Merge(#[from] dunlin_backup::MergeError),
    #[error(transparent)]
    Staging(#[from] dunlin_backup::StagingError),
    #[error(transparent)]
    Lock(#[from] dunlin_log::DirectoryError),
    #[error(transparent)]
    DataDir(#[from] io::Error),
    #[cfg(all(feature = "cluster", target_os = "linux"))]
    #[error(transparent)]
    Authority(#[from] dunlin_node::AuthorityError),
    #[cfg(all(feature = "cluster", target_os = "linux"))]
    #[error(transparent)]
    Propose(#[from] dunlin_node::ProposeError),
}
