//! Services that backups and scrubs need from the cluster. `dunlin-cluster-runtime` implements them, also for a broker that
//! belongs to no cluster.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};

use dunlin_api::scrub::ScrubPass;
use dunlin_os::blocking::LocalFuture;
use dunlin_service::Call;

/// Files that a node keeps for its cluster, and that a scrub checks: replicas and metadata.
pub trait ClusterFiles: Send {
    /// Returns the replicas that this node keeps for others.
    fn local_replicas(&self, data_dir: &Path) -> io::Result<Vec<LocalReplica>>;

    /// Repairs the `damaged` files of a replica, and fetches missing ones. Blocks on the disk.
    fn repair_replica<'a>(
        &'a self,
        replica: &'a LocalReplica,
        damaged: &'a [u64],
    ) -> LocalFuture<'a, io::Result<RepairedAndRemaining>>;

    /// Checks and repairs the metadata log, the certificates and the list of members.
    fn scrub_metadata(&self) -> io::Result<ScrubPass>;
}

/// Numbers of the files that a repair has restored, and of the files that are still damaged.
pub type RepairedAndRemaining = (Vec<u64>, Vec<u64>);

/// Replica that this node keeps for another one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LocalReplica {
    /// ID of the session store.
    pub store: u16,
    /// Path of the directory relative to `data_dir`.
    pub name: String,
    pub path: PathBuf,
}

/// Session stores of a cluster, from which a backup is collected.
pub trait ClusterStores {
    /// Reason why the stores or the locations of sessions are unknown.
    type Error: Error + Send + Sync + 'static;
    /// Another node of the cluster.
    type Member;

    /// Returns all session stores of the cluster, or `None` if the broker belongs to no cluster.
    ///
    /// # Errors
    /// A store is not being served, this node may not know all stores, or some nodes are too old to send theirs.
    fn served_stores(&self) -> impl Future<Output = Result<Option<Vec<ServedStore>>, Self::Error>>;

    /// Returns the encoded [`Locations`](dunlin_backup::Locations) of all sessions, or `None` if the broker belongs to no
    /// cluster.
    ///
    /// # Errors
    /// The broker is stopping.
    fn session_locations(&self) -> impl Future<Output = Result<Option<Vec<u8>>, Self::Error>>;

    /// Looks up a cluster member by its node ID, such as the one in [`ServedStore::other_node`]. Returns `None` if the
    /// node has left the cluster.
    fn find_member(&self, id: &str) -> impl Future<Output = Option<Self::Member>>;

    /// Asks another node for its store.
    ///
    /// # Errors
    /// There is no link to the node.
    fn request_backup(&self, member: &Self::Member) -> impl Future<Output = io::Result<Call>>;
}

/// A session store, and the process that serves it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServedStore {
    pub id: u16,
    /// Name of the node or failover instance.
    pub node: String,
    /// ID of the node or failover instance, or `None` for this process.
    pub other_node: Option<String>,
    /// Number that changes when another process serves the store.
    pub incarnation: u64,
}
