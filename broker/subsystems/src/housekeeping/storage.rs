//! Watches the disk of the store, and saves the clock to it.

use std::sync::Arc;
use std::time::Duration;

use dunlin_router::Router;
use dunlin_time::Clock;

use super::sessions::every;
use crate::storage::Storage;

/// Interval at which free disk space is checked.
const STORAGE_INTERVAL: Duration = Duration::from_millis(50);
/// Interval at which the broker's clock is saved to disk. After a crash, time continues from the last saved reading.
const CLOCK_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum change of the system clock that is logged.
const MIN_LOGGED_CLOCK_CHANGE: Duration = Duration::from_secs(60);

/// Checks the free disk space, and tells the router when space runs out or is available again. Never returns.
pub async fn watch_disk_space(router: Arc<Router>, storage: Storage) {
    let mut tick = every(STORAGE_INTERVAL);
    loop {
        tick.tick().await;
        let full = storage.full_reason();
        if full.is_some() == router.is_storage_low() {
            continue;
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
}

/// Periodically saves the clock readings, so that the next process continues from them. Never returns.
pub async fn save_clock(clock: Clock, storage: Storage) {
    let mut tick = every(CLOCK_INTERVAL);
    let mut last = clock.read();
    loop {
        tick.tick().await;
        let reading = clock.read();
        let seconds = reading.clock_change_since(last) / 1000;
        if seconds.unsigned_abs() >= MIN_LOGGED_CLOCK_CHANGE.as_secs() {
            tracing::info!(
                seconds,
                "the system clock was changed; sessions and messages still expire by elapsed time"
            );
        }
        last = reading;
        storage.save_clock(reading);
    }
}
