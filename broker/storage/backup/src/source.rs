//! Input of a merge.

use dunlin_log::Disk;

/// A store that is merged with others.
pub struct Source {
    /// ID of the store in its cluster, or 0 if it is unknown.
    pub store: u16,
    /// Name of the store's node, for errors.
    pub name: String,
    pub log: Box<dyn Disk>,
    /// The part of `log` that existed when the backup began. `None` if the store was not in use.
    pub log_at_begin: Option<Box<dyn Disk>>,
    /// Whether the store may have served clients after the end of `log`.
    pub is_outdated: bool,
}
