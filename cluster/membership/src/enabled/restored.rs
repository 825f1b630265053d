//! First start of a node with data from a backup or from its time as a single broker.
//!
//! A client that connects before the node with its session has joined gets a new session, which then replaces the old one.

use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use dunlin_backup::{PART_FILE, Part};
use dunlin_config::Config;
use dunlin_node::{InitialData, MemberStatus, Node};
use dunlin_router::Router;
use dunlin_subsystems::managed_access::file;
use tokio::time::sleep;

use crate::view::ClusterWait;

/// Interval at which a node that has restored one part of a split backup checks whether the nodes that have restored
/// the other parts are ready.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Returns which data this node brings into the cluster that it joins or creates.
pub fn initial_data(config: &Config, router: &Router) -> InitialData {
    let is_empty = router.list_sessions(1).is_empty()
        && router.total_retained().0 == 0
        && !file::protected(&file::path(&config.data_dir)).exists();
    match read_restored_part(&config.data_dir) {
        Some(part) if !part.is_first() => InitialData::Supplement,
        None if is_empty => InitialData::Empty,
        _ => InitialData::Main,
    }
}

/// If this node has one of several parts of a backup, waits until as many nodes are ready as there are parts.
///
/// # Errors
/// The data directory cannot be written.
pub async fn wait_for_nodes_with_rest_of_backup(
    node: &Node,
    data: &Path,
    report: impl Fn(ClusterWait),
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
            report(ClusterWait {
                text,
                has_leader,
                awaits_copy: false,
            });
        }
        sleep(CHECK_INTERVAL).await;
    }
    Ok(())
}

fn read_restored_part(data: &Path) -> Option<Part> {
    fs::read_to_string(data.join(PART_FILE)).ok()?.parse().ok()
}
