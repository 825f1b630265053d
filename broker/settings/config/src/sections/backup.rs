//! Settings for scheduled backups.

use std::path::PathBuf;
use std::time::Duration;

use crate::schema::declare::section;

section! {
    /// Settings for scheduled backups. In a cluster, one node makes each backup of all nodes.
    pub struct BackupConfig {
        /// Time between two backups, such as `"1d"`. The first one is made at once. With `"0s"`,
        /// only `dunlin backup` makes one.
        pub interval: Duration = Duration::ZERO; 0..=31_536_000_000,
        /// Number of backups that a node keeps. It deletes the oldest one when a new one is
        /// complete, so the disk needs room for one more.
        pub keep: u32 = 7; 1..=10_000,
        /// Directory for the backups, preferably on another disk. It is created if missing,
        /// unless it has had this node's backups: then its disk may not be mounted, which raises
        /// an alarm. Defaults to `backups` in `data_dir`.
        pub directory: Option<PathBuf> = None,
        /// Name of the node that makes the backups while it is able to. By default, the running
        /// node with the first name in alphabetical order makes them.
        pub node: Option<String> = None,
    }
}
