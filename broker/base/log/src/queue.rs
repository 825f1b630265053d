//! Queue of appended batches that are not written yet. The last batch is open for more records.

use std::collections::VecDeque;

use crate::batch::{Batch, Records};
use crate::format::{HEADER_BYTES, SegmentKind};
use crate::options::Options;

/// Number of a frame in the log. All records of a frame become durable together. Numbers start at 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash)]
pub struct Position(pub u64);

/// Location of an appended record in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The record is durable once [`Log::committed`](crate::Log::committed) reaches this position.
    pub position: Position,
    /// Segment that will contain the record.
    pub segment: u64,
}

/// Whether a task waits until the appended record is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// Commit the record as soon as the disk is idle.
    Now,
    /// Commit the record within [`Options::commit_delay`].
    Soon,
    /// Write the record within about 100 ms. Sync it once a task waits for it or a later record, or after
    /// [`Options::sync_delay`].
    Later,
}

/// Event that the committer thread waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitState {
    /// The committer thread is not waiting. It is busy, and checks the queue when it has finished.
    Running,
    /// The committer thread sleeps until a record with [`Urgency::Now`] is appended, or until a timeout.
    UntilUrgent,
    /// The committer thread sleeps until a task needs a record to be committed, or until a timeout. Appending a record
    /// with [`Urgency::Later`] doesn't wake it.
    UntilAwaited,
    /// The committer thread sleeps until any record is appended, or until a timeout.
    UntilAppend,
}

/// Maximum size of a batch's buffer that is kept for the next batch.
const MAX_SPARE_BYTES: usize = 1 << 20;

pub(crate) struct Queue {
    /// Completed batches that are not written yet. Each is the last one of its segment.
    closed_batches: VecDeque<Batch>,
    /// The batch to which records are appended. Not written while it is empty.
    open: Batch,
    /// Length that the segment of the open batch will have once all appended records are written.
    segment_end: u64,
    /// Whether the next record starts a new segment, even if it would fit into the current one.
    is_segment_ended: bool,
    /// Whether new segments get the header flag that forbids appending records to them after the log is reopened.
    ends_on_reopen: bool,
    max_segment_bytes: u64,
    /// Size in bytes of all batches in memory, including the one that is being written.
    bytes: usize,
    max_bytes: usize,
    /// Position of the last batch with [`Urgency::Now`].
    urgent_position: u64,
    /// Position of the last batch with [`Urgency::Soon`].
    soon_position: u64,
    /// Position of the last batch that a task is waiting to see committed. The sync of batches up to this position is
    /// not deferred, even if their records were appended with [`Urgency::Later`].
    requested_position: u64,
    /// Position of the first written batch whose sync is deferred.
    first_deferred: Option<u64>,
    /// Buffer of a committed batch, which the next batch reuses.
    spare: Vec<u8>,
    pub wait_state: WaitState,
    /// Set when the committer thread has to stop.
    pub closed: bool,
    /// Set when the disk has failed and nothing more will be committed.
    failed: bool,
}

impl Queue {
    /// Creates an empty queue. The first batch gets position `next` and is written at offset `segment_end` of
    /// `segment`.
    pub fn new(next: u64, (segment, segment_end): (u64, u64), options: &Options) -> Self {
        Queue {
            closed_batches: VecDeque::new(),
            open: Batch::open(next, segment, Vec::new()),
            segment_end,
            is_segment_ended: false,
            ends_on_reopen: options.has_copies,
            max_segment_bytes: options.segment_bytes,
            bytes: 0,
            max_bytes: options.buffer_bytes,
            urgent_position: 0,
            soon_position: 0,
            requested_position: 0,
            first_deferred: None,
            spare: Vec::new(),
            wait_state: WaitState::Running,
            closed: false,
            failed: false,
        }
    }

    /// Whether the uncommitted bytes have reached the limit at which they are committed immediately.
    fn is_buffer_limit_reached(&self) -> bool {
        self.bytes >= self.max_bytes
    }

    /// Appends all records to the same frame, or discards them after a disk failure. Also returns whether to wake the
    /// committer thread.
    pub fn push(&mut self, records: Records<'_>, urgency: Urgency) -> (Appended, bool) {
        if !self.failed {
            self.add(records);
        }
        let wakes = match urgency {
            Urgency::Later if !self.is_buffer_limit_reached() => {
                self.wait_state == WaitState::UntilAppend
            }
            Urgency::Soon if !self.is_buffer_limit_reached() => {
                self.soon_position = self.open.position;
                matches!(
                    self.wait_state,
                    WaitState::UntilAppend | WaitState::UntilAwaited
                )
            }
            _ => {
                self.urgent_position = self.open.position;
                self.wait_state != WaitState::Running
            }
        };
        self.open.ends_on_reopen = self.ends_on_reopen;
        let position = Position(self.open.position);
        let segment = self.open.segment;
        (Appended { position, segment }, wakes)
    }

    /// Appends a batch that has a segment to itself. Returns its location, and whether to wake the committer thread.
    pub fn push_attachment(&mut self, content: &[u8]) -> (Appended, bool) {
        self.end_segment();
        let pushed = self.push(Records::Borrowed(&[content]), Urgency::Later);
        if !self.failed {
            self.open.kind = SegmentKind::Attachment;
        }
        self.end_segment();
        pushed
    }

    /// Makes the next record start a new segment.
    pub fn end_segment(&mut self) {
        self.is_segment_ended = true;
    }

    /// Makes the records up to `position` urgent. Returns whether to wake the committer thread.
    pub fn make_urgent(&mut self, position: Position) -> bool {
        self.urgent_position = self.urgent_position.max(position.0);
        self.urgency() == Some(Urgency::Now) && self.wait_state != WaitState::Running
    }

    /// Notes that a task waits for the commit of `position`. Returns whether to wake the committer thread.
    pub fn request_commit(&mut self, position: Position) -> bool {
        if position.0 < self.next_to_write().first_position() {
            return self.make_urgent(position);
        }
        // A queued batch keeps its deadline, so that further records can join it.
        self.requested_position = self.requested_position.max(position.0);
        false
    }

    /// Tries to defer the sync of the written batch that starts at `position`. Returns `false`, and defers nothing, if
    /// a task waits for the commit of any batch that is not synced yet.
    pub fn try_defer_sync(&mut self, position: u64) -> bool {
        let first = self.first_deferred.unwrap_or(position);
        let awaited = self
            .urgent_position
            .max(self.soon_position)
            .max(self.requested_position);
        if first <= awaited {
            return false;
        }
        self.first_deferred = Some(first);
        true
    }

    /// Notes that all written batches are synced, so that no deferred sync is outstanding any more.
    pub fn clear_deferred_sync(&mut self) {
        self.first_deferred = None;
    }

    /// Notes the end of a commit, and returns the urgency of the records that arrived during it.
    pub fn finish_commit(&mut self) -> Option<Urgency> {
        let queued = self.urgency();
        // The committer thread may sleep until the deadline of such records. Without one, the next record sets its own.
        if self.wait_state == WaitState::UntilUrgent && queued != Some(Urgency::Soon) {
            self.wait_state = WaitState::UntilAwaited;
        }
        queued
    }

    /// Returns the size of the next batch to write if that batch completes its segment. Returns `None` if the next
    /// batch is still open for more records.
    pub fn next_batch_bytes_if_segment_complete(&self) -> Option<usize> {
        self.closed_batches.front().map(Batch::size)
    }

    fn next_to_write(&self) -> &Batch {
        self.closed_batches.front().unwrap_or(&self.open)
    }

    fn add(&mut self, records: Records<'_>) {
        let bytes = records.bytes();
        let end = self.segment_end + self.open.segment_growth_bytes(bytes);
        let is_full = end > self.max_segment_bytes && self.segment_end > HEADER_BYTES;
        if std::mem::take(&mut self.is_segment_ended) || is_full {
            if self.open.records > 0 {
                let full = self.next_batch();
                self.closed_batches.push_back(full);
            }
            self.open.segment += 1;
            self.segment_end = HEADER_BYTES;
        }
        let growth = self.open.segment_growth_bytes(bytes);
        self.segment_end += growth;
        self.bytes += growth as usize;
        self.open.push(records, bytes);
    }

    /// Completes the open batch: replaces it by an empty one, and returns the completed batch.
    fn next_batch(&mut self) -> Batch {
        let memory = std::mem::take(&mut self.spare);
        let next = Batch::open(self.open.position + 1, self.open.segment, memory);
        std::mem::replace(&mut self.open, next)
    }

    /// Returns the highest urgency of the queued records, or `None` if there are none. Written records whose sync is
    /// deferred only count once they are urgent.
    pub fn urgency(&self) -> Option<Urgency> {
        if self
            .first_deferred
            .is_some_and(|first| first <= self.urgent_position)
        {
            return Some(Urgency::Now);
        }
        let next = self.next_to_write();
        match next.first_position() {
            _ if next.records == 0 => None,
            position if position <= self.urgent_position => Some(Urgency::Now),
            position if position <= self.soon_position => Some(Urgency::Soon),
            _ => Some(Urgency::Later),
        }
    }

    /// Removes the next batch from the queue and returns it, so that it can be written.
    pub fn take(&mut self) -> Option<Batch> {
        let can_wait = self.urgency() == Some(Urgency::Later);
        let closed = self.closed_batches.pop_front();
        let mut batch = closed.or_else(|| (self.open.records > 0).then(|| self.next_batch()))?;
        batch.can_wait = can_wait;
        Some(batch)
    }

    /// Subtracts a committed or deferred batch from the uncommitted bytes, and keeps its buffer for reuse.
    pub fn release(&mut self, batch: Batch) {
        if self.failed {
            return; // `fail` has already reset the number of uncommitted bytes
        }
        debug_assert!(
            self.bytes >= batch.size(),
            "a committed batch was never counted as appended"
        );
        self.bytes -= batch.size();
        if batch.bytes.capacity() <= MAX_SPARE_BYTES {
            self.spare = batch.bytes;
        }
    }

    /// Discards all queued batches after a disk failure.
    pub fn fail(&mut self) {
        self.failed = true;
        self.bytes = 0;
        self.closed_batches.clear();
        self.next_batch();
    }

    /// Number of bytes appended but not yet committed.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_records_that_were_appended_before_become_urgent() {
        let mut queue = Queue::new(1, (0, HEADER_BYTES), &Options::default());
        queue.wait_state = WaitState::UntilUrgent;
        assert!(!queue.make_urgent(Position(0)));
        let (first, _) = queue.push(Records::Borrowed(&[b"record"]), Urgency::Later);
        assert_eq!(queue.urgency(), Some(Urgency::Later));
        assert!(queue.make_urgent(first.position));
        assert_eq!(queue.urgency(), Some(Urgency::Now));
        queue.take();
        queue.push(Records::Borrowed(&[b"record"]), Urgency::Soon);
        assert!(!queue.make_urgent(first.position));
        assert_eq!(queue.urgency(), Some(Urgency::Soon));
    }

    #[test]
    fn each_frame_of_a_batch_can_be_awaited() {
        let mut queue = Queue::new(1, (0, HEADER_BYTES), &Options::default());
        let (first, _) = queue.push(Records::Borrowed(&[&[1; 3000]]), Urgency::Later);
        let (second, _) = queue.push(Records::Borrowed(&[&[2; 3000]]), Urgency::Later);
        assert!(first.position < second.position);
        queue.request_commit(first.position);
        assert_eq!(queue.urgency(), Some(Urgency::Later));
        queue.make_urgent(first.position);
        assert_eq!(queue.urgency(), Some(Urgency::Now));
    }

    #[test]
    fn a_record_after_a_commit_only_wakes_the_committer_if_none_arrived_during_it() {
        for during in [None, Some(Urgency::Later), Some(Urgency::Soon)] {
            let mut queue = Queue::new(1, (0, HEADER_BYTES), &Options::default());
            queue.wait_state = WaitState::UntilUrgent;
            if let Some(urgency) = during {
                queue.push(Records::Borrowed(&[b"record"]), urgency);
            }
            assert_eq!(queue.finish_commit(), during);
            let (_, wakes) = queue.push(Records::Borrowed(&[b"record"]), Urgency::Soon);
            assert_eq!(wakes, during != Some(Urgency::Soon));
        }
    }

    #[test]
    fn the_committer_is_only_woken_for_what_it_waits_for() {
        for (state, expected) in [
            (WaitState::Running, [false, false, false]),
            (WaitState::UntilUrgent, [false, false, true]),
            (WaitState::UntilAwaited, [false, true, true]),
            (WaitState::UntilAppend, [true, true, true]),
        ] {
            let mut queue = Queue::new(1, (0, HEADER_BYTES), &Options::default());
            queue.wait_state = state;
            let wakes = [Urgency::Later, Urgency::Soon, Urgency::Now]
                .map(|it| queue.push(Records::Borrowed(&[b"record"]), it).1);
            assert_eq!(wakes, expected);
        }
    }
}
