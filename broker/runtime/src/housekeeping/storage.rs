//! Watches the disk of the store.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use dunlin_data_dir::storage::Storage;
use dunlin_router::Router;

/// Tells the router when disk space runs out or is available again. Returns only if the store isn't on a disk.
pub async fn watch_disk_space(router: Arc<Router>, storage: Storage) {
    let Storage::Disk(disk) = &storage else {
        return;
    };
    poll_fn(|context| {
        disk.log().wake_at_space_change(context.waker());
        report_change(&router, storage.refusal_reason());
        router.ticks().note_activity();
        Poll::<()>::Pending
    })
    .await;
}

fn report_change(router: &Router, full: Option<String>) {
    if full.is_some() == router.is_storage_low() {
        return;
    }
    router.set_storage_low(full.is_some());
    match full {
        Some(reason) => tracing::error!(
            reason,
            "disk full, refusing QoS 1, QoS 2 and retained messages until there is space"
        ),
        None => tracing::info!("disk space is available again, accepting all messages"),
    }
}
