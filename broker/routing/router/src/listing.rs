//! Counts and sorted pages of sessions and subscriptions, for operators.

use std::sync::Arc;

use dunlin_topic::SubscriptionBuf;

use crate::memory::MemoryPressure;
use crate::router::Router;
use crate::sessions::directory::{Directory, ScannedSession};
use crate::sessions::session::Session;

/// Number of sessions that a scan loads into the processor's cache together.
const SESSIONS_PER_PREFETCH: usize = 32;
/// Work after which a scan yields to other tasks. A session counts as [`WORK_PER_SESSION`] plus the length of its client ID.
const WORK_PER_STEP: usize = 2048 * WORK_PER_SESSION;
const WORK_PER_SESSION: usize = 64;

/// View of the sessions of clients, and of the subscriptions of clients and bridges.
/// Counts and pages cost about the same for any number of sessions.
///
/// Pages are read from indexes that are built at their first use, so that lists that no operator reads cost no memory
/// or time.
#[derive(Clone, Copy)]
pub struct Listing<'r>(&'r Router);

impl<'r> Listing<'r> {
    /// Number of shards for [`Router::sessions_in_shard`].
    pub const SHARD_COUNT: usize = Directory::SHARD_COUNT;

    /// Returns the listing of a router's sessions and subscriptions.
    pub fn of(router: &'r Router) -> Self {
        Listing(router)
    }

    /// Returns the number of sessions, connected or offline.
    pub fn sessions(self) -> usize {
        self.0.sessions.directory.clients()
    }

    /// Returns the number of sessions with a connected client.
    pub fn connected(self) -> usize {
        self.0.sessions.directory.connected_clients()
    }

    /// Calls `visit` for each [loaded](Router::list_sessions) session, in arbitrary order, without allocating for any.
    /// Yields to other tasks in between. Unless `needs_queue` is set, [`ScannedSession::pending_messages`] lacks the
    /// unacknowledged messages of offline clients.
    pub async fn for_each_loaded(self, needs_queue: bool, mut visit: impl FnMut(&ScannedSession)) {
        let directory = &self.0.sessions.directory;
        let mut sessions = Vec::new();
        let mut work = 0;
        for shard in 0..Self::SHARD_COUNT {
            sessions.clear();
            directory.copy_clients(shard, needs_queue, &mut sessions);
            for batch in sessions.chunks(SESSIONS_PER_PREFETCH) {
                for scanned in batch {
                    scanned.session.prefetch();
                }
                for scanned in batch {
                    visit(scanned);
                    work += WORK_PER_SESSION + scanned.session.client_id.len();
                }
                if work >= WORK_PER_STEP {
                    work = 0;
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    /// Does one step of building the index of client IDs. Returns whether another step is needed: the caller should
    /// then let other tasks run and call again.
    pub fn index_clients(self) -> bool {
        if self.0.load_some_sessions() {
            return true;
        }
        self.0.sessions.directory.index_client_ids_of_next_shard()
    }

    /// Returns the first `count` client IDs that are greater than `after`, in ascending order. Call
    /// [`Listing::index_clients`] first, or this call builds the whole index at once, and lacks the sessions that
    /// aren't loaded yet.
    pub fn client_ids(self, after: &str, count: usize) -> Vec<Arc<str>> {
        self.0.sessions.directory.client_ids(after, count)
    }

    /// Does one step of building the index of subscriptions, unless memory is short. Returns whether another step is
    /// needed: the caller should then let other tasks run and call again.
    pub fn continue_building_subscription_index(self) -> bool {
        let Listing(router) = self;
        let sorted = &router.subscriptions.sorted;
        let directory = &router.sessions.directory;
        if router.memory_pressure() != MemoryPressure::Normal {
            return false;
        }
        if router.load_some_sessions() {
            return true;
        }
        sorted.continue_building_sorted_list(directory, router.now().monotonic)
    }

    /// Returns the first `count` subscriptions whose key is greater than `after`, in ascending order. The key is the
    /// topic filter, a space and the client ID. `filter` selects the subscriptions with exactly this topic filter.
    ///
    /// Returns `None` if [`Listing::continue_building_subscription_index`] hasn't completed the index.
    pub fn subscriptions(
        self,
        after: &str,
        filter: Option<&str>,
        count: usize,
    ) -> Option<Vec<(Arc<Session>, SubscriptionBuf)>> {
        self.0.subscriptions.sorted.page(after, filter, count)
    }
}
