//! Client IDs of persistent sessions whose clients have disconnected, until this node gives them up.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dunlin_meta::Generation;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Maximum memory for the waiting IDs. An ID that doesn't fit stays with this node, which only costs memory.
const MAX_BYTES: usize = 8 << 20;
/// Estimated memory for one ID besides its text.
const ENTRY_BYTES: usize = 48;

/// Client IDs that this node owns although their clients are offline.
#[derive(Default)]
pub(crate) struct OfflineIds {
    waiting: Mutex<Waiting>,
    first_added: Notify,
    /// Index of the last entry of the metadata log that all nodes that are up have applied.
    applied_by_all: AtomicU64,
}

#[derive(Default)]
struct Waiting {
    ids: Vec<Arc<str>>,
    bytes: usize,
    /// Number of IDs that did not fit into [`MAX_BYTES`].
    skipped: u64,
}

impl OfflineIds {
    /// Adds a client ID, unless the list is full.
    pub fn add(&self, client_id: &Arc<str>) {
        let bytes = ENTRY_BYTES + client_id.len();
        let mut waiting = self.waiting.lock();
        if waiting.bytes + bytes > MAX_BYTES {
            waiting.skipped += 1;
            return;
        }
        if waiting.ids.is_empty() {
            self.first_added.notify_one();
        }
        waiting.ids.push(client_id.clone());
        waiting.bytes += bytes;
    }

    /// Waits until there is a client ID, then removes and returns all. Only one task may wait.
    pub async fn take(&self) -> Vec<Arc<str>> {
        loop {
            let waiting = std::mem::take(&mut *self.waiting.lock());
            if waiting.skipped > 0 {
                tracing::info!(
                    clients = waiting.skipped,
                    "cannot release the IDs of all clients that have disconnected, because there are too many; the \
                     remaining IDs take memory until their clients disconnect again"
                );
            }
            if !waiting.ids.is_empty() {
                return waiting.ids;
            }
            self.first_added.notified().await;
        }
    }

    /// Sets the index of the last entry of the metadata log that all nodes that are up have applied.
    pub fn set_applied_by_all(&self, index: u64) {
        self.applied_by_all.store(index, Ordering::Release);
    }

    /// Returns whether all nodes that are up know the persistent session with this generation.
    pub fn is_known_to_all_nodes(&self, generation: Generation) -> bool {
        generation.0 <= self.applied_by_all.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_id_is_taken_once() {
        let ids = OfflineIds::default();
        let limit = Duration::from_secs(1);
        let client_id = Arc::<str>::from("a");
        let add = async { ids.add(&client_id) };
        let (taken, ()) = tokio::join!(timeout(limit, ids.take()), add);
        assert_eq!(taken.expect("an ID"), [client_id]);
        assert!(timeout(limit, ids.take()).await.is_err());
    }

    #[tokio::test]
    async fn the_memory_is_bounded() {
        let ids = OfflineIds::default();
        let client_id = Arc::<str>::from("a".repeat(60_000));
        let capacity = MAX_BYTES / (ENTRY_BYTES + client_id.len());
        for _ in 0..=capacity {
            ids.add(&client_id);
        }
        assert_eq!(ids.take().await.len(), capacity);
        ids.add(&client_id);
        assert_eq!(ids.take().await.len(), 1);
    }

    #[test]
    fn a_session_is_known_once_its_log_entry_is_applied() {
        let ids = OfflineIds::default();
        ids.set_applied_by_all(6);
        assert!(!ids.is_known_to_all_nodes(Generation(7)));
        ids.set_applied_by_all(7);
        assert!(ids.is_known_to_all_nodes(Generation(7)));
    }
}
