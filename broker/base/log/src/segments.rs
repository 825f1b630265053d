//! Numbers and lengths of all segment files of a log.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::format::SegmentKind;

/// Numbers and lengths of the segment files on disk.
pub(crate) struct Segments {
    // Locked for single updates and reads, never during I/O.
    files: Mutex<Files>,
    bytes: AtomicU64,
    /// Number of segments that were removed since the log was opened.
    removed_segment_count: AtomicU64,
}

struct Files {
    by_number: BTreeMap<u64, SegmentFile>,
    /// Number of the oldest segment that is not dropped. All files with lower numbers are attachments: segment files
    /// that are read on demand, and are removed individually.
    oldest: u64,
}

/// Kind and length of a segment.
#[derive(Clone, Copy)]
pub(crate) struct SegmentFile {
    pub kind: SegmentKind,
    pub bytes: u64,
}

impl Segments {
    pub fn new(by_number: BTreeMap<u64, SegmentFile>, oldest: u64) -> Self {
        Segments {
            bytes: AtomicU64::new(by_number.values().map(|file| file.bytes).sum()),
            files: Mutex::new(Files { by_number, oldest }),
            removed_segment_count: AtomicU64::new(0),
        }
    }

    /// Adds `bytes` to the length of a segment. Adds the segment if it is new.
    pub fn add_bytes(&self, segment: u64, kind: SegmentKind, bytes: u64) {
        let by_number = &mut self.files.lock().by_number;
        let empty = SegmentFile { kind, bytes: 0 };
        by_number.entry(segment).or_insert(empty).bytes += bytes;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Raises the recorded length of a segment to `bytes`, after a repair has made its file longer. Does nothing if the
    /// segment has been removed.
    pub fn extend_to(&self, segment: u64, bytes: u64) {
        if let Some(file) = self.files.lock().by_number.get_mut(&segment) {
            let added = bytes.saturating_sub(file.bytes);
            file.bytes += added;
            self.bytes.fetch_add(added, Ordering::Relaxed);
        }
    }

    /// Returns the length of a segment, or `None` if it doesn't exist.
    pub fn length(&self, segment: u64) -> Option<u64> {
        Some(self.files.lock().by_number.get(&segment)?.bytes)
    }

    /// Forgets a segment whose file was removed.
    pub fn remove(&self, segment: u64) {
        if let Some(file) = self.files.lock().by_number.remove(&segment) {
            self.bytes.fetch_sub(file.bytes, Ordering::Relaxed);
            self.removed_segment_count.fetch_add(1, Ordering::Release);
        }
    }

    pub fn removed_segment_count(&self) -> u64 {
        self.removed_segment_count.load(Ordering::Acquire)
    }

    /// Notes that all segments before this one are dropped.
    pub fn set_oldest(&self, segment: u64) {
        self.files.lock().oldest = segment;
    }

    /// Returns the number and length of each segment that is replayed when the log is opened, oldest first. Omits
    /// dropped segments and attachments.
    pub fn replayed_segment_numbers_and_lengths(&self) -> Vec<(u64, u64)> {
        let files = self.files.lock();
        let all = files.by_number.range(files.oldest..);
        all.filter(|(_, file)| file.kind == SegmentKind::Records)
            .map(extent)
            .collect()
    }

    /// Returns the segment numbers of all attachments (segment files that are read on demand instead of being
    /// replayed), oldest first.
    pub fn attachments(&self) -> Vec<u64> {
        let files = self.files.lock();
        let all = files.by_number.iter();
        all.filter(|(_, file)| file.kind == SegmentKind::Attachment)
            .map(|(number, _)| *number)
            .collect()
    }

    /// Returns the number and length of all segments, oldest first.
    pub fn all(&self) -> Vec<(u64, u64)> {
        self.files.lock().by_number.iter().map(extent).collect()
    }

    /// Returns the number and length of the first segment from `segment` on.
    pub fn first_number_and_length_from(&self, segment: u64) -> Option<(u64, u64)> {
        let files = self.files.lock();
        files.by_number.range(segment..).next().map(extent)
    }

    /// Returns the number and length of the newest segment.
    pub fn newest(&self) -> (u64, u64) {
        let files = self.files.lock();
        files.by_number.last_key_value().map_or((0, 0), extent)
    }

    /// Returns the number of the oldest segment that is not dropped.
    pub fn oldest(&self) -> u64 {
        self.files.lock().oldest
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

fn extent((number, file): (&u64, &SegmentFile)) -> (u64, u64) {
    (*number, file.bytes)
}
