//! Compaction: appends the live data of the oldest segments to the log again, then removes these segments.
//!
//! Messages and sessions are written completely, in small steps, so that the lock is held only briefly. Later changes
//! of a session follow its snapshot. A queue may refer to a message that comes later in the log, which
//! [`StoreState::finish_recovery`](dunlin_journal::StoreState::finish_recovery) checks.
//!
//! Files of backlogs are not rewritten. Unused files are only removed together with segments, so that a replica with the
//! remaining log also has every record that has made these files unused.

pub(crate) mod progress;

use std::io;
use std::ops::Range;

use dunlin_journal::CompactionItem;
use dunlin_log::{RepairState, Urgency};
use dunlin_session::SessionId;

use crate::DiskStore;
use crate::disk::MAX_SCRATCH_BYTES;
use crate::journal::Journal;

/// Number of bytes after which a compaction step ends. Limits how long the store is locked.
const MAX_STEP_BYTES: usize = 256 * 1024;
/// Maximum number of sessions and messages examined per compaction step.
const MAX_STEP_ITEMS: usize = 4096;
/// Number of log segments up to which a store is not compacted. Prevents small stores from being compacted all the
/// time.
const MIN_SEGMENTS: u64 = 2;

/// Maximum number of segments that are removed together.
const MAX_REMOVED_SEGMENTS: u64 = 32;
/// Amount of live data, in bytes, that compaction copies from old log segments to the end of the log before it pauses
/// to delete those old segments.
const MAX_REWRITTEN_BYTES: usize = 1024 * 1024;
/// The log's size divided by this number estimates how many bytes a follower (a node with a replica of the log) can
/// still store after it has reported its disk as full. Such a follower still accepts writes into half of the free space
/// that it keeps in reserve. On a small disk, the reserve is an eighth of the disk, and the disk is at least as large
/// as the log.
const LOG_SIZE_TO_FULL_FOLLOWER_SPACE_RATIO: u64 = 16;

impl DiskStore {
    /// Runs one step of compaction if the store is worth compacting. Returns whether the caller should run the next
    /// step immediately.
    ///
    /// # Errors
    /// An old file could not be removed. A later step tries it again.
    pub fn compact(&self) -> io::Result<bool> {
        let continue_removal = |journal: &mut Journal| journal.state.files.continue_removal();
        if self.journal.step(continue_removal) {
            return Ok(true);
        }
        let (oldest, newest) = self.log.segment_range();
        if oldest == newest || self.log.is_behind() {
            return Ok(false);
        }
        let next = self.journal.lock().compaction.cleared_before.max(oldest);
        let is_pinned = self.pins.lock().is_segment_pinned(next);
        let step = self.journal.step(|journal| {
            let may_continue = next == oldest
                || !is_pinned
                    && next - oldest < MAX_REMOVED_SEGMENTS
                    && journal.compaction.rewritten_bytes < MAX_REWRITTEN_BYTES;
            let is_due = journal.compaction.removal.is_none()
                && may_continue
                && next < newest
                && self.is_worth_compacting(journal, next)
                && self.fits_on_followers(journal, next);
            is_due.then(|| self.rewrite_live_data(journal, next))
        });
        match step {
            Some(Step::More) => Ok(true),
            Some(Step::Done) => {
                self.journal.lock().compaction.cleared_before = next + 1;
                Ok(true)
            }
            Some(Step::LongSession(session)) => {
                let bytes = self.rewrite_session(session, None).unwrap_or(0);
                self.journal.lock().compaction.rewritten_bytes += bytes;
                Ok(true)
            }
            None => self.remove_cleared_segments(oldest..next),
        }
    }

    /// Removes segments whose live data was written again, once that data is committed. Returns whether they were removed.
    fn remove_cleared_segments(&self, segments: Range<u64>) -> io::Result<bool> {
        if segments.is_empty() {
            return Ok(false);
        }
        let mut journal = self.journal.lock();
        let Journal {
            state, compaction, ..
        } = &mut *journal;
        let last = segments.end - 1;
        let removal = || (self.log.appended(), state.files.removable_after(last));
        let (obsolete_at, files) = compaction.removal.get_or_insert_with(removal);
        // The newer records that replace the segments' data may not be committed yet. The segments must be kept until
        // they are.
        if self.log.committed() < *obsolete_at {
            self.log.request_commit(*obsolete_at);
            return Ok(false);
        }
        let files = files.clone();
        drop(journal);
        self.remove_segments(segments, &files)
    }

    /// Removes cleared segments and unused files, unless a backup needs them. Returns whether they were removed.
    fn remove_segments(&self, segments: Range<u64>, files: &[u64]) -> io::Result<bool> {
        debug_assert!(
            !segments.is_empty() && files.iter().all(|file| *file < segments.end),
            "{files:?} cannot be removed with the segments {segments:?}"
        );
        let pins = self.pins.lock();
        // On a nearly full disk, pinned segments are removed anyway. The backup then fails instead of filling the disk.
        let has_room =
            self.log.low_space_reason().is_none() && !self.log.has_follower_with_full_disk();
        if pins.is_segment_pinned(segments.end - 1) && has_room {
            return Ok(false);
        }
        self.log.drop_before(segments.end)?;
        let mut journal = self.journal.lock();
        for segment in segments {
            journal.state.forget_segment(segment);
        }
        journal.compaction.removal = None;
        journal.compaction.rewritten_bytes = 0;
        drop(journal);
        for &file in files {
            self.log.remove_attachment_segment(file)?;
            self.journal.lock().state.files.forget_file(file);
        }
        Ok(true)
    }

    /// Whether the log from segment `from` on has more than `MIN_SEGMENTS` segments and is more than twice as large as
    /// its live data.
    fn is_worth_compacting(&self, journal: &Journal, from: u64) -> bool {
        let (segments, bytes) = self.log.replayed_segment_count_and_bytes(from);
        let live_bytes = journal.state.live_bytes + journal.state.received_ranges_bytes();
        let is_large = segments > MIN_SEGMENTS && bytes > live_bytes * 2;
        (is_large || from < journal.compaction.forced_before) && !journal.state.is_behind_log()
    }

    /// Estimates how many bytes of live data compaction and the pager may copy to new files before they must delete the
    /// old files. The limit protects followers that are nearly out of disk space, because they must store both copies.
    /// Returns `None`, meaning no limit, if no follower reports a full disk.
    pub(crate) fn rewrite_limit_bytes_for_full_followers(&self) -> Option<u64> {
        let is_limited = self.log.has_follower_with_full_disk();
        is_limited.then(|| self.log.bytes() / LOG_SIZE_TO_FULL_FOLLOWER_SPACE_RATIO)
    }

    /// Returns whether the followers have room for the live data of a segment. A refused write would stall all commits.
    fn fits_on_followers(&self, journal: &mut Journal, segment: u64) -> bool {
        let Some(room) = self.rewrite_limit_bytes_for_full_followers() else {
            return true;
        };
        let room = room.max(MAX_REWRITTEN_BYTES as u64);
        let fits = journal.compaction.fitting_segment == Some(segment)
            || self.log.segment_bytes(segment).unwrap_or(0) <= room
            || journal.state.live_data_fits(segment, room);
        journal.compaction.fitting_segment = fits.then_some(segment);
        fits
    }

    /// Returns whether a damaged file waits for its repair, or for the compaction that replaces it.
    pub fn is_repairing(&self) -> bool {
        let mut repairs = self.damage.files().into_values();
        repairs.any(|repair| repair == RepairState::Pending) || self.has_replaceable_damage()
    }

    /// Returns whether a full compaction would get rid of a damaged file that cannot be repaired now. A damaged log
    /// segment is deleted once its live data has been written again from memory. A damaged backlog file that is still
    /// in use stays, but all log segments up to it are deleted, so a start or a restore no longer needs the file to be
    /// intact.
    fn has_replaceable_damage(&self) -> bool {
        let (oldest, _) = self.log.segment_range();
        // Don't wait for an absent node to supply intact copies of damaged log segments, because its replica may lack
        // the latest changes. Those changes may then exist only in this process's memory, so compact now to write them
        // again.
        if self.only_log_segments_await_repair_by_absent_node(oldest) {
            return true;
        }
        let mut failed = self.damage.files();
        failed.retain(|_, repair| *repair == RepairState::Failed);
        if failed.is_empty() {
            return false;
        }
        let is_replayed = failed.keys().any(|file| *file >= oldest);
        let journal = self.journal.lock();
        let mut unused = journal.state.files.unused();
        is_replayed || unused.any(|file| failed.contains_key(&file))
    }

    /// Returns whether damaged files with numbers from `oldest` on wait for an absent node to supply intact copies, and
    /// all of these files are log segments, not backlog files. If a backlog file is waiting, compaction must keep the
    /// log segments, because the repair compares them to verify that the other node's replica has the same history.
    fn only_log_segments_await_repair_by_absent_node(&self, oldest: u64) -> bool {
        let repairs = self.log.repairs();
        let mut pending = repairs.pending();
        pending.retain(|file| *file >= oldest);
        if pending.is_empty() || repairs.awaited().is_empty() {
            return false;
        }
        let attachments = self.log.attachments();
        !pending.iter().any(|file| attachments.contains(file))
    }

    /// Requests a compaction of the whole log in two cases: the compaction gets rid of a damaged file, or the unused
    /// backlog files, which only a compaction deletes, are larger than the live data that the compaction must rewrite.
    pub(crate) fn reclaim_files(&self) {
        let removes_damage = self.has_replaceable_damage();
        let bytes = self.unused_file_bytes();
        let mut journal = self.journal.lock();
        let is_running = self.log.segment_range().0 < journal.compaction.forced_before;
        if (removes_damage || bytes > journal.state.live_bytes) && !is_running {
            journal.compaction.forced_before = self.log.start_segment();
        }
        if removes_damage {
            self.log.commit_now();
        }
    }

    /// Returns the size of the files of backlogs that wait for their removal.
    pub(crate) fn unused_file_bytes(&self) -> u64 {
        let unused = Vec::from_iter(self.journal.lock().state.files.unused());
        let sizes = unused
            .iter()
            .filter_map(|file| self.log.segment_bytes(*file));
        sizes.sum()
    }

    fn rewrite_live_data(&self, journal: &mut Journal, segment: u64) -> Step {
        let Journal {
            state,
            scratch,
            compaction,
            ..
        } = journal;
        let mut bytes = 0;
        for _ in 0..MAX_STEP_ITEMS {
            scratch.clear();
            match state.rewrite_next(segment, scratch) {
                CompactionItem::SegmentDone => return Step::Done,
                CompactionItem::LongSession(session) => return Step::LongSession(session),
                CompactionItem::Obsolete => {}
                next => {
                    let appended = self.log.append(scratch, Urgency::Later);
                    state.record_move(next, appended.segment);
                }
            }
            bytes += scratch.len();
            compaction.rewritten_bytes += scratch.len();
            if scratch.capacity() > MAX_SCRATCH_BYTES {
                *scratch = Vec::new();
            }
            if bytes > MAX_STEP_BYTES {
                break;
            }
        }
        Step::More
    }
}

enum Step {
    More,
    /// The compaction step has reached a session with a very long backlog. The caller must encode the session's list of
    /// backlog pages without holding the journal lock, because that takes long.
    LongSession(SessionId),
    /// All live data of the segment was appended to the log again.
    Done,
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;
    use std::num::NonZeroU64;
    use std::sync::Arc;

    use dunlin_codec::Qos;
    use dunlin_journal::{Change, ReceivedRange, RetainedChange};
    use dunlin_log::{MemoryDisk, Options};
    use dunlin_router::ports::Store;
    use dunlin_session::{Message, MessageParts};
    use dunlin_time::{ClockReading, WallTime};

    use super::*;

    fn open(files: &MemoryDisk) -> DiskStore {
        let options = Options {
            segment_bytes: 2048,
            low_space_bytes: 0,
            ..Options::default()
        };
        DiskStore::open(Arc::new(files.clone()), options, &mut |_| ()).unwrap()
    }

    fn retain(disk: &DiskStore, topic: &str, payload: &[u8]) {
        let parts = MessageParts {
            publisher: SessionId::new(0, 1),
            qos: Qos::AtLeastOnce,
            retain: true,
            expires: None,
            topic,
            forwarded: &[],
            provenance: &[],
            payload,
        };
        let message = Message::new(parts, &mut Vec::new());
        let change = Change::Published {
            message: Cow::Borrowed(&message),
            retained: RetainedChange::Set,
            queued: Cow::Borrowed(&[]),
        };
        disk.record(&[change], dunlin_router::ports::Urgency::Later);
    }

    fn retained(disk: &DiskStore, topic: &str) -> Option<Vec<u8>> {
        let state = &disk.journal.lock().state;
        let message = state.message(state.retained.get(topic)?);
        Some(message?.payload().to_vec())
    }

    #[test]
    fn data_replaced_by_uncommitted_records_survives_a_crash() {
        let files = MemoryDisk::default();
        let disk = open(&files);
        retain(&disk, "a", b"committed");
        for _ in 0..20 {
            retain(&disk, "b", &[0; 900]);
            disk.commit().unwrap();
        }
        retain(&disk, "a", b"not committed");
        while disk.compact().unwrap() {}
        let crashed = open(&files.copy());
        assert_eq!(retained(&crashed, "a").as_deref(), Some(&b"committed"[..]));
        disk.commit().unwrap();
        let before = disk.bytes().0;
        while disk.compact().unwrap() {
            disk.commit().unwrap();
        }
        assert!(disk.bytes().0 < before);
    }

    #[test]
    fn the_recorded_time_survives_compaction() {
        let files = MemoryDisk::default();
        let disk = open(&files);
        let reading = ClockReading {
            wall: WallTime(1),
            system_ms: 2,
        };
        disk.record_clock(reading);
        let before = disk.log.segment_range().0;
        for _ in 0..20 {
            retain(&disk, "a", &[0; 900]);
            disk.commit().unwrap();
            disk.compact().unwrap();
        }
        assert!(disk.log.segment_range().0 > before);
        disk.commit().unwrap();
        assert_eq!(open(&files.copy()).clock(), Some(reading));
    }

    #[test]
    fn a_bounded_number_of_received_ranges_survives_compaction() {
        let files = MemoryDisk::default();
        let disk = open(&files);
        let sequences = (1..).filter_map(NonZeroU64::new);
        let sequences = sequences.take(ReceivedRange::MAX_SEQUENCES + 1);
        for sequence in sequences.clone() {
            for range in [7, 8].map(ReceivedRange::of) {
                let change = Change::NumbersReceived { sequence, range };
                disk.record(&[change], dunlin_router::ports::Urgency::Later);
            }
        }
        while disk.commit().unwrap() {}
        let (_, newest) = disk.log.segment_range();
        for _ in 0..4 {
            retain(&disk, "a", &vec![0; 200_000]);
            disk.commit().unwrap();
        }
        retain(&disk, "a", b"small");
        // The loop only ends if the ranges count as live data.
        while disk.commit().unwrap() || disk.compact().unwrap() || disk.commit().unwrap() {}
        assert!(disk.log.segment_range().0 > newest);

        let crashed = open(&files.copy());
        let whole = ReceivedRange { start: 7, end: 9 };
        let kept = sequences.filter(|sequence| crashed.received_range(*sequence) == whole);
        assert_eq!(kept.count(), ReceivedRange::MAX_SEQUENCES);
    }

    #[test]
    fn damaged_records_are_written_again_while_their_other_copy_is_absent() {
        let files = MemoryDisk::default();
        let disk = open(&files);
        retain(&disk, "a", b"only in memory");
        disk.commit().unwrap();
        files.put(&dunlin_log::segment_name(1), Vec::new());
        let repairs = disk.log.repairs();
        repairs.record(1, RepairState::Pending).unwrap();
        assert!(!disk.has_replaceable_damage());
        repairs.set_nodes_awaited_for_repair(vec!["another node".into()]);
        let backlog_file = disk.log.append_attachment(b"page");
        disk.log.commit_all().unwrap();
        repairs.record(backlog_file, RepairState::Pending).unwrap();
        assert!(!disk.has_replaceable_damage());
        repairs.record(backlog_file, RepairState::Repaired).unwrap();
        disk.reclaim_files();
        while disk.commit().unwrap() || disk.compact().unwrap() || disk.commit().unwrap() {}
        assert_eq!(repairs.pending(), [0; 0]);
        let crashed = open(&files.copy());
        assert_eq!(retained(&crashed, "a").unwrap(), b"only in memory");
    }

    #[test]
    fn a_full_follower_postpones_compaction_until_little_is_copied() {
        let disk = open(&MemoryDisk::default());
        disk.log.set_follower_disk_full(true);
        let retain_and_compact = |topic: &str, bytes: usize| {
            retain(&disk, topic, &vec![0; bytes]);
            disk.commit().unwrap();
            while disk.compact().unwrap() || disk.commit().unwrap() {}
        };
        retain_and_compact("a", 2 << 20);
        for _ in 0..8 {
            retain_and_compact("b", 1 << 20);
        }
        assert!((10 << 20..11 << 20).contains(&disk.log.bytes()));
        retain_and_compact("a", 1);
        retain_and_compact("b", 1);
        assert!(disk.log.bytes() < 3 << 20);
    }

    #[test]
    fn dead_segments_are_removed_while_a_follower_is_full() {
        let disk = open(&MemoryDisk::default());
        disk.log.set_follower_disk_full(true);
        for _ in 0..6 {
            retain(&disk, "a", &vec![0; 2 << 20]);
            disk.commit().unwrap();
        }
        while disk.compact().unwrap() || disk.commit().unwrap() {}
        assert!(disk.log.bytes() < 7 << 20);
    }
}
