//! Decides whether a session fits into a move, and how its backlog is transferred.
//!
//! A backlog moves by pages, unless it fits into a quarter of `limits.memory` and there is a reason to load it with the
//! queue: it is no longer than a queue in memory, so a file and a commit would take longer; its session has shared
//! subscriptions, whose messages can only be sorted in memory; or the target has no room in `limits.disk`.

use dunlin_router::{BacklogTransfer, Router, Session, is_feed_client_id};

/// Maximum size of all queues in a move of several sessions. A larger session moves alone, so that no other client
/// waits for its transfer.
const MAX_BATCH_BYTES: u64 = 8 << 20;

/// Sizes of the sessions in one move, and the space that the target has left for their backlogs.
#[derive(Clone, Copy)]
pub(super) struct BatchSize {
    is_empty: bool,
    queued_bytes: u64,
    target_free_bytes: u64,
}

/// Sizes that decide how the backlog of one session is transferred, in bytes.
struct BacklogLimits {
    /// Size up to which a backlog is loaded, because a file and a commit of its own would take longer.
    short: u64,
    /// Size up to which a backlog can be loaded.
    memory: u64,
    /// Size up to which the target accepts a backlog by pages.
    target_disk: u64,
}

impl BatchSize {
    pub fn new(target_free_bytes: u64) -> Self {
        BatchSize {
            is_empty: true,
            queued_bytes: 0,
            target_free_bytes,
        }
    }

    /// Returns how the backlog of a session is transferred, or `None` if the session doesn't fit into this move.
    pub fn admit(&self, router: &Router, session: &Session) -> Option<BacklogTransfer> {
        if !self.is_empty && self.queued_bytes + queued_bytes(session) > MAX_BATCH_BYTES {
            return None;
        }
        if is_feed_client_id(&session.client_id) {
            return Some(BacklogTransfer::ByPages);
        }
        let limits = BacklogLimits {
            short: router.queue_memory_bytes() as u64,
            memory: router.settings().node_queue_bytes as u64,
            target_disk: self.target_free_bytes,
        };
        let bytes = session.backlog_bytes();
        limits.choose(bytes, || session.has_shared_subscriptions())
    }

    /// Returns the bytes of backlogs that the target still accepts by pages.
    pub fn target_free_bytes(&self) -> u64 {
        self.target_free_bytes
    }

    /// Counts a session that [`BatchSize::admit`] has accepted.
    pub fn add(&mut self, session: &Session, transfer: BacklogTransfer) {
        self.is_empty = false;
        self.queued_bytes += queued_bytes(session);
        if transfer == BacklogTransfer::ByPages {
            let backlog_bytes = session.backlog_bytes();
            self.target_free_bytes = self.target_free_bytes.saturating_sub(backlog_bytes);
        }
    }
}

impl BacklogLimits {
    fn choose(&self, bytes: u64, is_shared: impl Fn() -> bool) -> Option<BacklogTransfer> {
        let fits_memory = bytes <= self.memory;
        // The messages of a shared subscription only keep their order if the target can sort them in memory.
        if fits_memory && (bytes <= self.short || is_shared()) {
            Some(BacklogTransfer::InMemory)
        } else if bytes <= self.target_disk {
            Some(BacklogTransfer::ByPages)
        } else if fits_memory {
            Some(BacklogTransfer::InMemory)
        } else {
            None
        }
    }
}

pub(super) fn queued_bytes(session: &Session) -> u64 {
    session.bytes_in_memory() as u64 + session.backlog_bytes()
}

#[cfg(test)]
mod tests {
    use super::BacklogTransfer::{ByPages, InMemory};
    use super::*;

    fn choices(target_disk: u64, is_shared: bool) -> [Option<BacklogTransfer>; 4] {
        let limits = BacklogLimits {
            short: 10,
            memory: 100,
            target_disk,
        };
        [0, 10, 100, 1000].map(|bytes| limits.choose(bytes, || is_shared))
    }

    #[test]
    fn only_short_backlogs_are_loaded() {
        let expected = [InMemory, InMemory, ByPages, ByPages];
        assert_eq!(choices(1000, false), expected.map(Some));
    }

    #[test]
    fn the_backlog_of_a_member_is_loaded_if_it_fits() {
        let expected = [InMemory, InMemory, InMemory, ByPages];
        assert_eq!(choices(1000, true), expected.map(Some));
    }

    #[test]
    fn a_target_without_disk_space_only_gets_what_fits_into_memory() {
        let loaded = Some(InMemory);
        assert_eq!(choices(0, false), [loaded, loaded, loaded, None]);
    }
}
