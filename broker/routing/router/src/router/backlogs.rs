//! Backlogs, from which the store moves messages into queues.

use std::io;
use std::sync::Arc;

use dunlin_session::{Message, Provenance};

use super::Router;
use crate::sessions::session::Session;

impl Router {
    /// Asks the store for the next messages of a session's backlog, if the session needs them soon.
    pub fn read_ahead(&self, session: &Arc<Session>) {
        if self
            .queues
            .capacity
            .backlogs
            .request_load_or_trim(session, false)
        {
            self.store.wake_pager_to_load_backlog();
        }
    }

    /// Returns when the oldest message in a session's queue was accepted, in milliseconds since 1970. Returns `None` if the
    /// queue is empty, or the message has no time.
    pub fn queued_since(&self, session: &Session) -> Option<u64> {
        self.any_queued_since([session])
    }

    /// Returns the earliest [`Router::queued_since`] of these sessions. Asks the store once for all of them, because each
    /// request may have to wait for the store's lock.
    pub fn any_queued_since<'s>(
        &self,
        sessions: impl IntoIterator<Item = &'s Session>,
    ) -> Option<u64> {
        let mut in_memory = Vec::new();
        let mut with_backlog = Vec::new();
        for session in sessions {
            let oldest = session.oldest_message();
            in_memory.extend(oldest.and_then(|message| self.accepted_ms(&message)));
            if session.deferred().messages > 0 {
                with_backlog.push(session.id);
            }
        }
        let on_disk = self.store.oldest_backlog_message_time_ms(&with_backlog);
        in_memory.into_iter().chain(on_disk).min()
    }

    /// Returns when a message was accepted, in milliseconds since 1970, or `None` if it has no time.
    pub fn accepted_ms(&self, message: &Message) -> Option<u64> {
        if let Some(provenance) = Provenance::decode(message.provenance()) {
            return Some(provenance.accepted_ms);
        }
        // The messages of a burst have no provenance. Threads without connections record an arrival time of 0.
        let arrival = message.arrival().filter(|arrival| arrival.at_us > 0)?;
        let (_, now_us) = self.clock.now_and_uptime_us();
        let age_ms = now_us.saturating_sub(arrival.at_us) / 1000;
        Some(self.system_ms().saturating_sub(age_ms))
    }

    /// Calls a function that blocks on the disk, on another thread.
    ///
    /// # Errors
    /// The function has failed or panicked.
    pub async fn read_files<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if self.settings().reads_inline {
            read()
        } else {
            tokio::task::spawn_blocking(read).await?
        }
    }

    /// Returns the bytes that the queue of a connected client may currently have in memory before it starts a backlog.
    pub fn queue_memory_bytes(&self) -> usize {
        self.queues.capacity.backlogs.memory().connected_bytes
    }

    /// Returns the bytes by which backlogs can grow before the disk budget is used up.
    pub fn remaining_backlog_budget_bytes(&self) -> u64 {
        self.store.remaining_backlog_budget_bytes()
    }

    /// Returns whether the backlog of a session that has ended or is leaving this node may still have messages for other
    /// members of shared subscriptions.
    pub fn has_orphaned_backlogs(&self) -> bool {
        !self.orphaned_backlogs.is_empty()
    }
}
