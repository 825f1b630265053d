//! Watches the disk of the store.

use std::sync::Arc;
use std::time::Duration;

use dunlin_router::Router;

use crate::storage::Storage;

/// Interval at which free disk space is checked.
const STORAGE_INTERVAL: Duration = Duration::from_millis(50);

/// Checks the free disk space, and tells the router when space runs out or is available again. Never returns.
pub async fn watch_disk_space(router: Arc<Router>, storage: Storage) {
    loop {
        let full = storage.refusal_reason();
        if full.is_some() != router.is_storage_low() {
            router.set_storage_low(full.is_some());
            match full {
                Some(reason) => tracing::error!(
                    reason,
                    "disk full, refusing QoS 1, QoS 2 and retained messages until there is space"
                ),
                None => tracing::info!("disk space is available again, accepting all messages"),
            }
        }
        router.ticks().next(STORAGE_INTERVAL).await;
    }
}
