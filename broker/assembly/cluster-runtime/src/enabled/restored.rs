//! First start of a node with data from a backup or from its time as a single broker.
//!
//! A client that connects before the node with its session has joined gets a new session, which then replaces the old one.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use dunlin_backup::{BackupPart, PART_FILE};
use dunlin_catalog::files::Selection;
use dunlin_config::Config;
use dunlin_managed::catalog::file;
use dunlin_node::{DataBeforeJoining, MemberStatus, Node};
use dunlin_router::Router;
use tokio::time::sleep;

use crate::view::StartupWaitReason;

/// Interval at which a node that has restored one part of a split backup checks whether the nodes that have restored
/// the other parts are ready.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Returns which data this node brings into the cluster that it joins or creates.
pub fn initial_data(config: &Config, router: &Router) -> DataBeforeJoining {
    let is_empty = router.total_sessions() == 0
        && router.retained_count_and_bytes().0 == 0
        && !file::exists(&config.data_dir);
    match read_restored_part(&config.data_dir) {
        Some(part) if !part.is_first() => DataBeforeJoining::Supplement,
        None if is_empty => DataBeforeJoining::Empty,
        _ => DataBeforeJoining::Main,
    }
}

/// Returns whether the data directory has managed users, rules or settings. A damaged file may have had them.
pub fn has_access_document(data: &Path) -> bool {
    let catalog = file::read(data, Selection::WithoutUsers);
    !catalog.is_ok_and(|catalog| catalog.version == 0)
}

/// If this node has one of several parts of a backup, waits until as many nodes are ready as there are parts.
///
/// # Errors
/// The data directory cannot be written.
pub async fn wait_for_nodes_with_rest_of_backup(
    node: &Node,
    data: &Path,
    report: impl Fn(StartupWaitReason),
) -> io::Result<()> {
    let (file, mut reported) = (data.join(PART_FILE), None);
    while let (Some(part), Some(view)) = (read_restored_part(data), node.view().await) {
        let stores = view.state.stores();
        let owners = stores.filter_map(|(_, store)| view.state.member(store.owner).ok());
        let ready = owners.filter(|it| it.status == MemberStatus::Ready).count();
        if ready >= usize::from(part.count()) {
            return fs::remove_file(file);
        }
        if reported.replace(ready) != Some(ready) {
            let text = format!(
                "waiting for the nodes with the other parts of a backup, {ready} of {} are ready; start them, or \
                 delete {} to accept clients without their sessions",
                part.count(),
                file.display()
            );
            tracing::info!("{text}");
            let has_leader = true;
            report(StartupWaitReason {
                text,
                has_leader,
                awaits_copy: false,
            });
        }
        sleep(CHECK_INTERVAL).await;
    }
    Ok(())
}

fn read_restored_part(data: &Path) -> Option<BackupPart> {
    fs::read_to_string(data.join(PART_FILE)).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_or_damaged_file_counts_as_an_access_document() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join("access.json");
        assert!(!has_access_document(data.path()));

        fs::write(&path, "{").unwrap();
        assert!(has_access_document(data.path()));

        let catalog = dunlin_catalog::Catalog::default().next();
        file::files(data.path()).unwrap().save(catalog).unwrap();
        assert!(has_access_document(data.path()));
    }
}
