//! The router's access to the store's log of changes.

use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::Duration;

use dunlin_journal::{AgeLimit, Change, Progress};

use super::Router;
use crate::ports::{Commit, Durability, Urgency};
use crate::sessions::session::Session;

impl Router {
    /// Returns whether persistent sessions survive a restart of the process.
    pub fn is_durable(&self) -> bool {
        self.store.is_durable()
    }

    /// Sets whether the disk is low on space. While it is, clients' messages above QoS 0 and retained messages are
    /// refused.
    pub fn set_storage_low(&self, is_low: bool) {
        self.queues
            .capacity
            .is_storage_low
            .store(is_low, Ordering::Relaxed);
    }

    /// Returns whether the disk is low on space.
    pub fn is_storage_low(&self) -> bool {
        self.queues.capacity.is_storage_low.load(Ordering::Relaxed)
    }

    /// Appends changes of sessions and messages to the store's log; see [`Store::record`](crate::ports::Store::record).
    pub fn record(&self, changes: &[Change<'_>], urgency: Urgency) -> Commit {
        self.store.record(changes, urgency)
    }

    /// Returns the stored read state of a session: the range of message offsets if it holds a stream, the read position
    /// of each of its subscriptions to streams, and the number of failed deliveries of each queued message.
    pub fn stored_read_state(&self, session: &Session) -> Progress {
        self.store.progress(session.id)
    }

    /// Returns an [`AgeLimit`], which tests whether a message of a declared queue or stream is older than `max_age`. It
    /// is only valid for messages that were recorded before this call, so fetch the messages to test first.
    pub fn age_limit(&self, session: &Session, max_age: Option<Duration>) -> AgeLimit {
        if let Some(max_age) = max_age
            && let Some(arrivals) = self.store.message_arrival_times(session.id)
        {
            arrivals.into_age_limit(max_age, self.read_clock())
        } else {
            AgeLimit::default()
        }
    }

    /// Returns whether the store was opened as an outdated copy; see
    /// [`Store::has_reset_ids`](crate::ports::Store::has_reset_ids).
    pub fn has_store_reset_ids(&self) -> bool {
        self.store.has_reset_ids()
    }

    /// Returns whether the store can keep declared queues and streams. It needs a disk.
    pub fn supports_feeds(&self) -> bool {
        self.store.has_backlogs()
    }

    /// Returns the position of the newest change in the store's log.
    pub fn last_recorded_log_position(&self) -> Commit {
        self.store.last_recorded_log_position()
    }

    /// Returns the position in the store's log up to which all changes are committed with full durability.
    pub fn last_committed(&self) -> Commit {
        self.store.last_committed(Durability::Full)
    }

    /// Returns whether the store has a large backlog of uncommitted changes, so that callers should wait before they
    /// add more; see [`Store::is_busy`](crate::ports::Store::is_busy).
    pub fn is_store_busy(&self) -> bool {
        self.store.is_busy()
    }

    /// Returns the first position in the store's log that isn't committed yet. Wait for this position only while the
    /// store has uncommitted changes, as when [`Router::is_store_busy`]. Otherwise, the wait lasts until something else
    /// is recorded.
    pub fn next_commit(&self) -> Commit {
        self.store.next_commit()
    }

    /// Waits until the store's log is committed up to position `commit`, with full durability.
    pub async fn wait_for_commit(&self, commit: Commit) {
        self.store.wait_for_commit(commit).await;
    }

    /// Starts to commit the changes up to position `commit`. Callers that poll [`Router::is_committed`] need this,
    /// because the store defers syncs for which no task waits.
    pub fn expedite(&self, commit: Commit) {
        self.store.expedite(commit);
    }

    /// Starts to commit the store's log up to position `commit`, and waits for the commit. Unlike
    /// [`Router::wait_for_commit`], this skips the delay of changes with [`Urgency::Later`].
    pub async fn commit_now(&self, commit: Commit) {
        if !self.is_committed(commit, Durability::Full) {
            self.store.expedite(commit);
            self.store.wait_for_commit(commit).await;
        }
    }

    /// Wakes `waker` once the store's log is committed up to position `commit`, with full durability. Returns `false`,
    /// and doesn't wake it, if the log already is.
    pub fn wake_on_commit(&self, commit: Commit, waker: &Waker) -> bool {
        self.wake_on_durable(commit, Durability::Full, waker)
    }

    /// Wakes `waker` once all changes up to log position `commit` have reached `durability`. Returns `false`, and
    /// doesn't wake it, if they already have.
    pub fn wake_on_durable(&self, commit: Commit, durability: Durability, waker: &Waker) -> bool {
        self.store.wake_on_commit(commit, durability, waker)
    }

    /// Returns whether all changes up to log position `commit` have reached `durability`.
    pub fn is_committed(&self, commit: Commit, durability: Durability) -> bool {
        commit <= self.store.last_committed(durability)
    }
}
