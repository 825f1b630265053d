//! Client IDs whose presence state this node must check, because it may own them without a connection.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Maximum memory for the marked IDs. The client of an ID that doesn't fit is not checked.
const MAX_BYTES: usize = 16 << 20;
/// Estimated memory for one ID besides its text.
const ENTRY_BYTES: usize = 64;

/// Client IDs that their coordinators may list as owned by this node although no connection uses them: their claims
/// were granted or abandoned, or their releases could not be sent.
pub(crate) struct PossiblyUnusedIds {
    is_presence_enabled: Arc<AtomicBool>,
    marked: Mutex<Marked>,
    first_marked: Notify,
}

#[derive(Default)]
struct Marked {
    ids: BTreeSet<Arc<str>>,
    bytes: usize,
    /// Number of IDs that did not fit into [`MAX_BYTES`].
    skipped: u64,
}

impl PossiblyUnusedIds {
    pub fn new(is_presence_enabled: Arc<AtomicBool>) -> Self {
        PossiblyUnusedIds {
            is_presence_enabled,
            marked: Mutex::default(),
            first_marked: Notify::new(),
        }
    }

    /// Adds a client ID, unless presence is disabled or the set is full.
    pub fn mark(&self, client_id: &str) {
        if !self.is_presence_enabled.load(Ordering::Relaxed) {
            return;
        }
        let bytes = ENTRY_BYTES + client_id.len();
        let client_id = Arc::<str>::from(client_id);
        let mut marked = self.marked.lock();
        if marked.bytes + bytes > MAX_BYTES {
            marked.skipped += 1;
            return;
        }
        if marked.ids.is_empty() {
            self.first_marked.notify_one();
        }
        if marked.ids.insert(client_id) {
            marked.bytes += bytes;
        }
    }

    /// Waits until the set has a client ID. Only one task may wait.
    pub async fn wait_until_marked(&self) {
        while self.is_empty() {
            self.first_marked.notified().await;
        }
    }

    /// Removes and returns all client IDs.
    pub fn take(&self) -> BTreeSet<Arc<str>> {
        let marked = std::mem::take(&mut *self.marked.lock());
        if marked.skipped > 0 {
            tracing::info!(
                clients = marked.skipped,
                "cannot check the presence states of all connecting clients, because there are too many; a client \
                 whose connect has failed may stay reported as online until it connects again"
            );
        }
        marked.ids
    }

    fn is_empty(&self) -> bool {
        self.marked.lock().ids.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ids_are_only_marked_while_presence_is_enabled() {
        let is_enabled = Arc::new(AtomicBool::new(false));
        let ids = PossiblyUnusedIds::new(is_enabled.clone());
        let limit = Duration::from_secs(1);
        ids.mark("a");
        assert!(timeout(limit, ids.wait_until_marked()).await.is_err());

        is_enabled.store(true, Ordering::Relaxed);
        let mark = async { ids.mark("b") };
        let (waited, ()) = tokio::join!(timeout(limit, ids.wait_until_marked()), mark);
        assert!(waited.is_ok());
        assert_eq!(ids.take(), BTreeSet::from([Arc::<str>::from("b")]));
        assert!(timeout(limit, ids.wait_until_marked()).await.is_err());
    }

    #[test]
    fn the_memory_is_bounded() {
        let ids = PossiblyUnusedIds::new(Arc::new(AtomicBool::new(true)));
        let width = 60_000;
        let capacity = MAX_BYTES / (ENTRY_BYTES + width);
        for number in 0..=capacity {
            ids.mark(&format!("{number:<width$}"));
        }
        assert_eq!(ids.take().len(), capacity);
        ids.mark(&"a".repeat(width));
        assert_eq!(ids.take().len(), 1);
    }
}
