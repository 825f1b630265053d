//! Interface to durable storage.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::num::NonZeroU64;
use std::task::Waker;

use dunlin_journal::{
    Amount, Arrivals, Change, EncodedDeliveries, Excerpt, FilePin, Page, Progress, QueueEntry,
    QueueSnapshot, QueuedDelivery, ReceivedRange, SessionRecord, StreamName,
};
use dunlin_session::{Delivery, SessionId};
use dunlin_time::ClockReading;

use crate::downtime::EarlierMessages;

/// Durable storage of sessions and messages, on disk or replicated to another node.
///
/// The store is a log of [`Change`]s. Before the broker acknowledges a packet to a client, the caller waits until the
/// changes that the packet caused are committed. No method blocks on disk I/O.
pub trait Store: Send + Sync + 'static {
    /// Returns whether changes survive the end of the process. If not, callers needn't record changes.
    fn is_durable(&self) -> bool;

    /// Returns the reason if the store can't commit changes at the moment, otherwise `None`. Clients that request or
    /// have a persistent session are then refused at once, instead of waiting for the store.
    fn unavailable_reason(&self) -> Option<StoreError> {
        None
    }

    /// Returns whether the backlog of uncommitted changes is so large that callers should wait before they add more.
    /// The store accepts changes anyway, so that operations in progress can finish.
    fn is_busy(&self) -> bool {
        false
    }

    /// Returns whether the backlog of uncommitted changes is at least twice as large as for [`Store::is_busy`]. This
    /// can happen because some changes, such as wills, are recorded even while the store is busy. New clients with a
    /// will must then wait, and messages with QoS 0 aren't stored.
    fn is_overloaded(&self) -> bool {
        false
    }

    /// Appends changes to the log. After a crash, either all or none of them exist. Assigns an ID to each new message.
    fn record(&self, changes: &[Change<'_>], urgency: Urgency) -> Commit;

    /// Like [`Store::record`], if `changes[0]` queues a message for very many sessions. The queue entries for these
    /// sessions are passed in `queued` instead of inside that change.
    ///
    /// The caller must then pass the same entries to [`Store::apply_queued`], before it records other changes to these
    /// entries or calls this method again. The default implementation ignores `queued`, which suits stores that don't
    /// keep queues.
    fn record_large(
        &self,
        changes: &[Change<'_>],
        _queued: &EncodedDeliveries,
        urgency: Urgency,
    ) -> Commit {
        self.record(changes, urgency)
    }

    /// Updates the store's in-memory index of the sessions' queues with the next batch of the entries from the last
    /// call of [`Store::record_large`]. `is_last` is set for the final batch.
    fn apply_queued(&self, _queued: &[QueuedDelivery], _is_last: bool) {}

    /// Returns the stored state of a session, without its queue. The default is for stores that don't keep sessions.
    fn session(&self, _session: SessionId) -> Option<SessionRecord> {
        None
    }

    /// Calls `visit` with the record of each of these sessions that exists, without copying it. `visit` runs while the
    /// store is locked, so it must be quick, and must use neither the store nor the router.
    fn visit_sessions(
        &self,
        _sessions: &[SessionId],
        _visit: &mut dyn FnMut(SessionId, &SessionRecord),
    ) {
    }

    /// Returns the stored read state of a session: the range of message offsets if it holds a stream, the read position
    /// of each of its subscriptions to streams, and the number of failed deliveries of each queued message.
    fn progress(&self, _session: SessionId) -> Progress {
        Progress::default()
    }

    /// Returns whether this store has recorded a stream with this name, even one that is now deleted. Consumers may
    /// remember offsets of that stream, so a new stream with the name must not reuse them.
    fn knows_stream(&self, _name: StreamName) -> bool {
        false
    }

    /// Returns the messages of another node's sequence that are recorded in this store.
    fn received_range(&self, _sequence: NonZeroU64) -> ReceivedRange {
        ReceivedRange::default()
    }

    /// Returns the messages from before a long downtime, if one has preceded this process.
    fn earlier_messages(&self) -> Option<&EarlierMessages> {
        None
    }

    /// Returns the arrival times of the messages in a declared queue or stream.
    fn message_arrival_times(&self, _session: SessionId) -> Option<Arrivals> {
        None
    }

    /// [Merges](Arrivals::merge) arrival times from another store into those of a declared queue or stream.
    fn merge_arrival_times(&self, _session: SessionId, _other: Arrivals, _now: ClockReading) {}

    /// Returns an offset in a session's history such that all messages before the offset are older than the given time.
    fn stream_offset_before_time(&self, _session: SessionId, _time_ms: u64) -> u64 {
        0
    }

    /// Returns some messages of a session's history around an offset, or `None` if they must be read from the disk.
    /// Messages that aren't in a page are collected until they reach `max_bytes`.
    fn history_in_memory(
        &self,
        _session: SessionId,
        _offset: u64,
        _max_bytes: usize,
    ) -> Option<Excerpt> {
        Some(Excerpt::default())
    }

    /// Returns some messages of a session's history around an offset, or `None` if they aren't available yet. Damaged
    /// messages count as not yet available if a replica may have them. Unlike most methods, this blocks on the disk.
    ///
    /// # Errors
    /// The disk has failed.
    fn read_history(&self, _session: SessionId, _offset: u64) -> io::Result<Option<Excerpt>> {
        Ok(Some(Excerpt::default()))
    }

    /// Returns a snapshot of a session's stored queue, with the location of its messages. Returns `None` while a [large
    /// record](Store::record_large) is incomplete.
    fn snapshot_queue(&self, _session: SessionId) -> Option<QueueSnapshot> {
        Some(QueueSnapshot::default())
    }

    /// Returns the messages in a page of a [`QueueSnapshot`], with `None` for each damaged one. Returns `None` if the
    /// page is being written or repaired. Unlike most methods, this blocks on the disk.
    ///
    /// # Errors
    /// The disk has failed.
    fn read_page(&self, _page: &Page) -> io::Result<Option<Vec<Option<Delivery>>>> {
        Ok(None)
    }

    /// Writes one or more messages in front of a session's backlog, and returns their size. No message may have been
    /// loaded from the backlog, and the session must have no reader.
    fn prepend(&self, _session: SessionId, _deliveries: Vec<Delivery>) -> Amount {
        Amount::default()
    }

    /// Writes a file with one page for each list of messages, none of which may be empty. The file belongs to no backlog, and
    /// stays until [`Store::adopt_files`] or a restart.
    fn write_loose_pages(&self, _pages: Vec<Vec<Delivery>>) -> Vec<Page> {
        Vec::new()
    }

    /// Lets the store delete files from [`Store::write_loose_pages`] once the guard is dropped and no backlog uses them.
    fn adopt_files(&self, _files: BTreeSet<u64>) -> FilePin {
        FilePin::default()
    }

    /// Puts pages of [adopted files](Store::adopt_files) in front of a backlog, like [`Store::prepend`].
    fn prepend_pages(&self, _session: SessionId, _pages: &[Page]) {}

    /// Returns the bytes by which backlogs can grow before the disk budget is used up.
    fn remaining_backlog_budget_bytes(&self) -> u64 {
        0
    }

    /// Changes the stored queue of a session and records the result. No other change comes in between. Returns `false`,
    /// and doesn't call `change`, while a [large record](Store::record_large) is incomplete.
    fn rewrite_queue(
        &self,
        _session: SessionId,
        _change: &mut dyn FnMut(&mut VecDeque<QueueEntry>),
    ) -> bool {
        true
    }

    /// Returns whether queues can have backlogs. A backlog is the part of a queue that is only on disk.
    fn has_backlogs(&self) -> bool {
        false
    }

    /// Returns when the oldest of the first messages in the backlogs of these sessions was accepted, in milliseconds since
    /// 1970.
    fn oldest_backlog_message_time_ms(&self, _sessions: &[SessionId]) -> Option<u64> {
        None
    }

    /// Notifies the store that a session needs work on its backlog.
    /// [`Paging::next_request`](crate::Paging::next_request) returns the session.
    fn wake_pager_to_load_backlog(&self) {}

    /// Commits the changes up to a position as soon as possible, as if they had [`Urgency::Now`].
    fn expedite(&self, _commit: Commit) {}

    /// Returns whether the store was opened as an outdated copy, and so has given up the stream offsets and packet IDs
    /// that lost changes may have used. The default is for stores that start empty.
    fn has_reset_ids(&self) -> bool {
        true
    }

    /// Returns the position of the newest change in the log.
    fn last_recorded_log_position(&self) -> Commit;

    /// Returns the position in the log up to which all changes have reached `durability`.
    fn last_committed(&self, durability: Durability) -> Commit;

    /// Wakes `waker` once all changes up to log position `commit` have reached `durability`. Returns `false`, and
    /// doesn't wake it, if they already have.
    fn wake_on_commit(&self, commit: Commit, durability: Durability, waker: &Waker) -> bool;
}

/// Store that keeps nothing, for brokers without persistence.
pub struct NoStore;

impl Store for NoStore {
    fn is_durable(&self) -> bool {
        false
    }

    fn record(&self, _: &[Change<'_>], _: Urgency) -> Commit {
        Commit::default()
    }

    fn last_recorded_log_position(&self) -> Commit {
        Commit::default()
    }

    fn last_committed(&self, _: Durability) -> Commit {
        Commit::default()
    }

    fn wake_on_commit(&self, _: Commit, _: Durability, _: &Waker) -> bool {
        false
    }
}

/// Position in the store's log of changes. Changes that are written together share a position. The default is before
/// the first change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Commit(pub u64);

/// Kind of failure that a recorded change survives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// The change survives the end of the process, because the operating system has the data.
    Os,
    /// The change survives a power loss, because the data is synced to this node's disk.
    Fsync,
    /// The change survives every failure that the broker is configured to survive, such as the loss of this node.
    #[default]
    Full,
}

/// Whether a client waits for a change to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// A client waits: commit as soon as possible.
    Now,
    /// A client waits for the acknowledgement, but its next message doesn't depend on it: share a commit with the
    /// changes of the next few milliseconds.
    Soon,
    /// No client waits: write after a short delay, and commit once a task waits for this change or a later one.
    Later,
}

/// Reason why the store accepts no changes at the moment, for display.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct StoreError {
    pub message: String,
}
