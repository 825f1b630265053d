//! Directories of replicas and failover instances below a node's data directory.
//!
//! ```text
//!  copies/STORE ── gets an identity ──▶ stand-ins/NODE ── instance is removed ──▶ copies/STORE
//! ```

use std::fs::{self, File};
use std::io;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

use dunlin_log::{END_MARK, create_private_directory, is_segment, replace_file};
use dunlin_meta::{NodeId, StoreId};
use dunlin_peer::Identity;

const REPLICAS_DIRECTORY: &str = "copies";
const FAILOVER_INSTANCES_DIRECTORY: &str = "stand-ins";
/// File in the directory of a failover instance with the ID of its session store.
const STORE_FILE: &str = "store";

/// Returns the directory for the replica of a session store, below the data directory.
pub fn replica_directory(data: &Path, store: StoreId) -> PathBuf {
    data.join(REPLICAS_DIRECTORY).join(store.to_string())
}

/// Directories of replicas and failover instances. The field is the path of the node's data directory. All methods
/// return an error if the disk fails, and can then be repeated.
pub struct FailoverDirectories(pub PathBuf);

impl FailoverDirectories {
    /// Returns the session stores that have a replica here.
    pub fn replicas(&self) -> io::Result<Vec<StoreId>> {
        Ok(list_entry_names(&self.0.join(REPLICAS_DIRECTORY))?
            .iter()
            .filter_map(|name| parse_store(name))
            .collect())
    }

    /// Returns the data directory of a failover instance.
    pub fn instance(&self, instance: NodeId) -> PathBuf {
        self.0
            .join(FAILOVER_INSTANCES_DIRECTORY)
            .join(instance.to_string())
    }

    /// Returns the failover instances that have a directory. First completes any pending preparation of an instance: a
    /// replica directory that already contains a node certificate is moved to the directory for instances.
    pub fn instances(&self) -> io::Result<Vec<NodeId>> {
        for store in self.replicas()? {
            let replica = replica_directory(&self.0, store);
            if let Some(identity) = Identity::load(&replica.join("cluster"))? {
                replace_file(&replica.join(STORE_FILE), store.to_string().as_bytes())?;
                create_private_directory(&self.0.join(FAILOVER_INSTANCES_DIRECTORY))?;
                rename(&replica, &self.instance(identity.node()))?;
            }
        }
        let parse =
            |name: &String| NonZeroU64::new(u64::from_str_radix(name, 16).ok()?).map(NodeId);
        Ok(
            list_entry_names(&self.0.join(FAILOVER_INSTANCES_DIRECTORY))?
                .iter()
                .filter_map(parse)
                .collect(),
        )
    }

    /// Returns whether the directory of a failover instance has the log of this store.
    pub fn has_instance_of(&self, store: StoreId) -> io::Result<bool> {
        Ok(self.instance_of(store)?.is_some())
    }

    /// Returns the directory in which this node has the log of another node's store: the directory of the failover
    /// instance that serves the store, if there is one, and otherwise the store's replica directory.
    pub fn copy_of(&self, store: StoreId) -> io::Result<Option<PathBuf>> {
        let replica = replica_directory(&self.0, store);
        // A failover renames the replica's directory to that of the failover instance, and back when it ends. If
        // neither is found, the rename may have happened between the two checks, so look for the instance again.
        match self.instance_of(store)? {
            None if replica.try_exists()? => Ok(Some(replica)),
            None => self.instance_of(store),
            instance => Ok(instance),
        }
    }

    fn instance_of(&self, store: StoreId) -> io::Result<Option<PathBuf>> {
        let instances = self.0.join(FAILOVER_INSTANCES_DIRECTORY);
        let mut paths = list_entry_names(&instances)?
            .into_iter()
            .map(|name| instances.join(name));
        Ok(paths.find(|path| store_of(path) == Some(store)))
    }

    /// Turns the directory of a failover instance that has ended into a replica, or deletes it if its store is unknown.
    pub fn retire(&self, instance: NodeId) -> io::Result<()> {
        let directory = self.instance(instance);
        let replica = store_of(&directory).map(|store| replica_directory(&self.0, store));
        let Some(replica) = replica.filter(|replica| !replica.exists()) else {
            return fs::remove_dir_all(directory);
        };
        for name in list_entry_names(&directory)?
            .iter()
            .filter(|name| !is_segment(name) && ![STORE_FILE, END_MARK].contains(&name.as_str()))
        {
            let path = directory.join(name);
            if path.is_dir() {
                fs::remove_dir_all(path)?
            } else {
                fs::remove_file(path)?
            }
        }
        // The deletion of the instance's certificate must be on disk before the directory is moved back to the
        // replicas. After a crash, a replica directory with a certificate would be started as a failover instance
        // again.
        File::open(&directory)?.sync_all()?;
        rename(&directory, &replica)
    }
}

fn parse_store(text: &str) -> Option<StoreId> {
    StoreId::new(text.parse().ok()?)
}

fn store_of(instance: &Path) -> Option<StoreId> {
    parse_store(&fs::read_to_string(instance.join(STORE_FILE)).ok()?)
}

/// Moves a directory durably.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    let mut parents = [to, from].into_iter().filter_map(Path::parent);
    parents.try_for_each(|parent| File::open(parent)?.sync_all())
}

/// Returns the names in a directory, which may be missing.
fn list_entry_names(directory: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into()))
            .collect(),
    }
}
