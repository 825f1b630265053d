//! The value of `limits.disk`.

use std::path::{Path, PathBuf};

use dunlin_config::LoadedConfig;
use dunlin_store::DiskStore;

/// Smallest automatic budget, which is also the smallest configured one.
const MIN_BYTES: u64 = 8 << 20;

/// Source of the disk budget of a process.
pub enum DiskBudget {
    Fixed(u64),
    Auto(AvailableSpace),
}

/// Disk space that the files of a node can use, from which an automatic `limits.disk` is derived. The value never
/// decreases while the process runs, because queues would drop stored messages to fit a smaller budget. If another
/// program fills the disk, the check for a full disk refuses new messages instead.
pub struct AvailableSpace {
    /// Data directory of the node, which contains its replicas and failover instances.
    directory: PathBuf,
    /// Bytes in `directory` besides this process's store, at the first measurement.
    others: Option<u64>,
    reserve: u64,
    /// Number of stores that share the space: 1 on a single broker, and `cluster.copies` in a cluster, where a node
    /// keeps replicas besides its own store.
    stores: u64,
    bytes: u64,
}

impl DiskBudget {
    pub fn new(loaded: &LoadedConfig, is_in_cluster: bool) -> Self {
        let config = &loaded.config;
        if let Some(size) = config.limits.disk.0 {
            return DiskBudget::Fixed(size.0);
        }
        // The directory of a failover instance is two levels below that of its node.
        let mut directories = config.data_dir.ancestors();
        let directory = directories.nth(if loaded.is_failover { 2 } else { 0 });
        DiskBudget::Auto(AvailableSpace {
            directory: directory.unwrap_or(&config.data_dir).into(),
            others: None,
            reserve: config.limits.disk_reserve.0,
            stores: if is_in_cluster {
                config.cluster.copies.into()
            } else {
                1
            },
            bytes: 0,
        })
    }

    /// Returns the disk budget in bytes. For an automatic budget, first measures the free disk space, and raises the
    /// budget if the space has grown.
    pub fn measure(&mut self, store: &DiskStore) -> u64 {
        let space = match self {
            DiskBudget::Fixed(bytes) => return *bytes,
            DiskBudget::Auto(space) => space,
        };
        let own = store.log().bytes();
        let others =
            *(space.others).get_or_insert_with(|| bytes_in(&space.directory).saturating_sub(own));
        let total = store
            .log()
            .free_bytes()
            .unwrap_or(u64::MAX)
            .saturating_add(own + others);
        // Ignore small increases, which may be measuring errors: while files are written or removed, some space is
        // counted twice. Such an error would be permanent, because `space.bytes` is never lowered.
        if total > space.bytes.saturating_add(space.bytes / 16) {
            space.bytes = total;
        }
        // The budget is based on half of the space. The other half is for partly used files, for the log, and for the
        // additional replica that this node may get after another node has failed.
        let bytes = space.bytes.saturating_sub(space.reserve) / 2 / space.stores;
        (bytes >> 20 << 20).max(MIN_BYTES)
    }
}

/// Returns the size of all files in a directory and below it. Files that can't be read count as empty.
fn bytes_in(directory: &Path) -> u64 {
    let entries = directory.read_dir().into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_in(&entry.path()),
        found => found.map_or(0, |it| it.len()),
    });
    sizes.sum()
}
