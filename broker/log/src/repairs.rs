//! Damaged attachments that wait for an intact copy from a replica.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::disk::{Disk, SyncPoint};
use crate::format::{Frame, HEADER_BYTES, SegmentHeader, SegmentKind, file_name};
use crate::segments::Segments;

/// State of the repair of an attachment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairState {
    /// No replica has answered yet.
    Pending,
    /// The file was replaced by an intact copy.
    Repaired,
    /// The log has no replica, or the replica has no intact copy.
    Failed,
}

/// Requests to repair attachments. Readers add them, and the sender of a replica serves them.
pub struct Repairs {
    disk: Arc<dyn Disk>,
    segments: Arc<Segments>,
    is_replicated: AtomicBool,
    // Bounded by the number of attachments. Never locked during I/O.
    by_segment: Mutex<BTreeMap<u64, RepairState>>,
}

impl Repairs {
    pub(crate) fn new(disk: Arc<dyn Disk>, segments: Arc<Segments>) -> Self {
        Repairs {
            disk,
            segments,
            is_replicated: AtomicBool::new(false),
            by_segment: Mutex::default(),
        }
    }

    pub(crate) fn set_replicated(&self) {
        self.is_replicated.store(true, Ordering::Relaxed);
    }

    /// Requests the repair of an attachment, or returns the state of an earlier request. [`RepairState::Repaired`] ends the
    /// request.
    pub fn request(&self, segment: u64) -> RepairState {
        if !self.is_replicated.load(Ordering::Relaxed) {
            return RepairState::Failed;
        }
        let mut all = self.by_segment.lock();
        all.retain(|segment, _| self.segments.length(*segment).is_some());
        let state = *all.entry(segment).or_insert(RepairState::Pending);
        if state == RepairState::Repaired {
            all.remove(&segment);
        }
        state
    }

    /// Returns an attachment that waits for its copy.
    pub fn next(&self) -> Option<u64> {
        let all = self.by_segment.lock();
        let pending = all.iter().find(|(_, it)| **it == RepairState::Pending);
        pending.map(|(segment, _)| *segment)
    }

    /// Overwrites an attachment with the content of its file in a replica, and ends the wait for it.
    ///
    /// # Errors
    /// The copy is damaged too, or the disk failed.
    pub fn finish(&self, segment: u64, copy: &[u8]) -> io::Result<()> {
        let written = self.overwrite(segment, copy);
        let state = match written {
            Ok(()) => RepairState::Repaired,
            Err(_) => RepairState::Failed,
        };
        self.by_segment.lock().insert(segment, state);
        written
    }

    fn overwrite(&self, segment: u64, copy: &[u8]) -> io::Result<()> {
        if !is_intact(segment, copy).unwrap_or(false) {
            return Err(io::Error::other("the replica has no intact copy"));
        }
        // Intact bytes stay the same, so a crash meanwhile does no harm.
        let file = self.disk.open(&file_name(segment))?;
        file.write_at(0, copy)?;
        file.sync(SyncPoint::Recovered)?;
        self.segments.extend_to(segment, copy.len() as u64);
        Ok(())
    }
}

/// Returns whether all checksums of an attachment's file are right, or `None` if it is cut short or has invalid headers.
fn is_intact(segment: u64, file: &[u8]) -> Option<bool> {
    const HEADER: usize = HEADER_BYTES as usize;
    let (header, mut rest) = file.split_first_chunk::<HEADER>()?;
    let header = SegmentHeader::decode(header).ok()?;
    loop {
        let (frame, after) = rest.split_first_chunk::<HEADER>()?;
        let frame = Frame::decode(frame, header.tag)?;
        if frame.records > 0 {
            let is_whole = crc32fast::hash(after.get(..frame.length as usize)?) == frame.body_crc;
            return Some(
                is_whole && (header.kind, header.segment) == (SegmentKind::Attachment, segment),
            );
        }
        rest = after;
    }
}
