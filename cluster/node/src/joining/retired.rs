//! Reuse of the data directory of a removed node by a new node.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use dunlin_log::ProtectedFile;

/// Subdirectory of the data directory for the data of a node that was removed from the cluster.
const REMOVED_DIRECTORY: &str = "removed";
/// File in the node's directory that marks the node as removed from the cluster. Exists until all
/// data of the node is moved to the subdirectory for removed nodes.
const REMOVED_FILE: &str = "removed";
/// Entries of the data directory that are skipped when the data of a removed node is moved away. All of them stay in
/// place, except `cluster`, which is moved in a separate last step.
const KEPT_ENTRIES: [&str; 6] = [
    REMOVED_DIRECTORY,
    "cluster",
    "stand-ins",
    "admin-token",
    "layout",
    "lost+found",
];
/// File in the node's directory with the value that `cluster.instance` had when the node was last a
/// member of the cluster.
pub(crate) const INSTANCE_FILE: &str = "instance";

/// Records the value of `cluster.instance` for a node that is a member of the cluster.
///
/// # Errors
/// Returns an error if the directory cannot be written.
pub fn record_instance(data: &Path, instance: &str) -> io::Result<()> {
    ProtectedFile::at(data.join("cluster").join(INSTANCE_FILE)).write_bytes(instance.as_bytes())
}

/// Returns whether `cluster.instance` has changed since the node was last a member of the cluster.
#[must_use]
pub fn has_instance_setting_changed(data: &Path, instance: &str) -> bool {
    let recorded = ProtectedFile::at(data.join("cluster").join(INSTANCE_FILE)).read_bytes();
    matches!(recorded, Ok(Some(recorded)) if recorded != instance.as_bytes())
}

/// Marks the node as removed from the cluster, so that the next process in this data directory
/// starts as a new node. Deletes the data of nodes that were removed earlier.
///
/// # Errors
/// Returns an error if the directory cannot be written.
pub fn retire(data: &Path) -> io::Result<()> {
    let removed = data.join(REMOVED_DIRECTORY);
    if removed.exists() {
        fs::remove_dir_all(&removed)?;
    }
    fs::create_dir(removed)?;
    let directory = data.join("cluster");
    File::create(directory.join(REMOVED_FILE))?.sync_all()?;
    File::open(directory)?.sync_all()
}

/// Moves the data of a node that [`retire`] marked as removed into a subdirectory. Does nothing for
/// other nodes. The data directory must not be in use.
///
/// # Errors
/// Returns an error if the disk fails. The call can be repeated.
pub fn archive_removed_node_data(data: &Path) -> io::Result<()> {
    let (directory, removed) = (data.join("cluster"), data.join(REMOVED_DIRECTORY));
    if !directory.join(REMOVED_FILE).exists() {
        return Ok(());
    }
    for entry in fs::read_dir(data)? {
        let name = entry?.file_name();
        let is_reserve = name.to_str().is_some_and(dunlin_log::is_reserve);
        if !is_reserve && !KEPT_ENTRIES.iter().any(|kept| name == *kept) {
            fs::rename(data.join(&name), removed.join(&name))?;
        }
    }
    fs::rename(directory, removed.join("cluster"))?;
    File::open(data)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_data_of_a_removed_node_is_moved() {
        let data = tempfile::tempdir().expect("a directory");
        let data = data.path();
        for time in ["first", "second"] {
            fs::create_dir(data.join("cluster")).expect("a directory");
            fs::write(data.join("1.log"), time).expect("a file");
            assert!(!has_instance_setting_changed(data, "a"));
            record_instance(data, "a").expect("it is written");
            assert!(
                !has_instance_setting_changed(data, "a") && has_instance_setting_changed(data, "b")
            );
            archive_removed_node_data(data).expect("it is a member");
            assert!(data.join("1.log").exists());
            retire(data).expect("it is written");
            archive_removed_node_data(data).expect("it is moved");
            assert!(!data.join("1.log").exists() && !data.join("cluster").exists());
            let left = fs::read(data.join("removed/1.log")).expect("a file");
            assert_eq!(left, time.as_bytes());
        }
    }
}
