//! Restores the space that the data directory holds back for a full disk.

use std::path::PathBuf;

use dunlin_config::LoadedConfig;

/// Disk space that is set aside in a node's data directory, so that stored messages can still be delivered when the
/// disk is full.
pub struct Reserve {
    /// `None` in a failover instance, which uses the reserve of its node.
    data_dir: Option<PathBuf>,
    min_free_bytes: u64,
    has_warned: bool,
}

impl Reserve {
    pub fn new(loaded: &LoadedConfig) -> Self {
        Reserve {
            data_dir: (!loaded.is_failover).then(|| loaded.config.data_dir.clone()),
            min_free_bytes: loaded.config.limits.disk_reserve.0,
            has_warned: false,
        }
    }

    /// Allocates the missing part of the reserved disk space, if the disk has room for it.
    pub fn allocate_reserved_space(&mut self) {
        if let Some(data_dir) = &self.data_dir
            && let Err(error) = dunlin_log::fill_reserve(data_dir, self.min_free_bytes)
            && !self.has_warned
        {
            self.has_warned = true;
            tracing::warn!(
                %error,
                "cannot set aside spare space in data_dir, retrying; the broker needs it to record deliveries, so if \
                 the disk ever becomes completely full, stored messages are delayed until there is space again"
            );
        }
    }
}
