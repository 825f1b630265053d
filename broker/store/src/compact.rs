//! Compaction: appends the live data of the oldest segment to the log again, then removes the segment.
//!
//! Messages and sessions are written completely, in small steps, so that the lock is held only briefly. Later changes
//! of a session follow its snapshot. A queue may refer to a message that comes later in the log, which
//! [`StoreState::finish_recovery`](dunlin_journal::StoreState::finish_recovery) checks.

use std::io;

use dunlin_journal::CompactionItem;
use dunlin_log::Urgency;

use crate::DiskStore;
use crate::disk::Journal;

/// Number of bytes after which a compaction step ends. Limits how long the store is locked.
const MAX_STEP_BYTES: usize = 256 * 1024;
/// Maximum number of sessions and messages examined per compaction step.
const MAX_STEP_ITEMS: usize = 4096;
/// Number of log segments up to which a store is not compacted. Prevents small stores from being compacted all the
/// time.
const MIN_SEGMENTS: u64 = 2;

impl DiskStore {
    /// Runs one step of compaction if the store is worth compacting. Returns whether the caller should run the next
    /// step immediately.
    ///
    /// # Errors
    /// The oldest log segment could not be removed. The next step tries it again.
    pub fn compact(&self) -> io::Result<bool> {
        let (oldest, newest) = self.log.segment_range();
        if oldest == newest || self.log.is_behind() {
            return Ok(false);
        }
        let obsolete_at = {
            let mut journal = self.journal.lock();
            if journal.obsolete_at.is_none() {
                if journal.state.is_behind_log()
                    || !self.is_worth_compacting(&journal, newest - oldest + 1)
                {
                    return Ok(false);
                }
                if self.rewrite_live_data(&mut journal, oldest) == Step::More {
                    return Ok(true);
                }
            }
            // The newer records that replace the segment's data may not be committed yet. The segment must be kept
            // until they are.
            *journal.obsolete_at.get_or_insert(self.log.appended())
        };
        if self.log.committed() < obsolete_at {
            return Ok(false);
        }
        let pins = self.pins.lock();
        // A backup must not fill the disk. It fails instead.
        if pins.contain(oldest) && self.log.low_space_reason().is_none() {
            return Ok(false);
        }
        self.log.drop_before(oldest + 1)?;
        drop(pins);
        let mut journal = self.journal.lock();
        journal.state.forget_segment(oldest);
        journal.obsolete_at = None;
        Ok(true)
    }

    /// Whether the log has more than `MIN_SEGMENTS` segments and is more than twice as large as its live data.
    fn is_worth_compacting(&self, journal: &Journal, segments: u64) -> bool {
        let bytes = self.log.bytes();
        segments > MIN_SEGMENTS && bytes > journal.state.live_bytes * 2
    }

    fn rewrite_live_data(&self, journal: &mut Journal, segment: u64) -> Step {
        let Journal { state, scratch, .. } = journal;
        let mut bytes = 0;
        for _ in 0..MAX_STEP_ITEMS {
            scratch.clear();
            match state.rewrite_next(segment, scratch) {
                CompactionItem::SegmentDone => return Step::Done,
                CompactionItem::Obsolete => {}
                next => {
                    let appended = self.log.append(scratch, Urgency::Later);
                    state.record_move(next, appended.segment);
                }
            }
            bytes += scratch.len();
            if bytes > MAX_STEP_BYTES {
                break;
            }
        }
        Step::More
    }
}

#[derive(PartialEq, Eq)]
enum Step {
    More,
    /// All live data of the segment was appended to the log again.
    Done,
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;
    use std::sync::Arc;

    use dunlin_codec::Qos;
    use dunlin_journal::{Change, RetainedChange};
    use dunlin_log::{MemoryDisk, Options};
    use dunlin_router::ports::Store;
    use dunlin_session::{Message, MessageParts, SessionId};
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
        let message = state.message(*state.retained.get(topic)?);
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
}
