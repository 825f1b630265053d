//! Keeps compaction from removing log segments while a backup reads them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// Keeps segments of a store's log until it is dropped, unless the disk runs low on space.
pub struct SegmentPin(Arc<AtomicU64>);

impl SegmentPin {
    /// Lets compaction remove the segments before this one.
    pub fn release_before(&self, segment: u64) {
        self.0.fetch_max(segment, Ordering::Relaxed);
    }
}

/// The [`SegmentPin`]s of a store, with which readers such as backups keep log segments from being deleted. Each entry
/// is the number of the oldest segment that one reader still needs.
#[derive(Default)]
pub(crate) struct Pins(Vec<Weak<AtomicU64>>);

impl Pins {
    /// Pins all segments.
    pub fn add(&mut self) -> SegmentPin {
        let pin = Arc::default();
        self.0.retain(|pin| pin.strong_count() > 0);
        self.0.push(Arc::downgrade(&pin));
        SegmentPin(pin)
    }

    /// Returns whether a reader, such as a backup, holds a [`SegmentPin`] that keeps this log segment from being
    /// deleted.
    pub fn is_segment_pinned(&self, segment: u64) -> bool {
        let mut pins = self.0.iter().filter_map(Weak::upgrade);
        pins.any(|oldest| oldest.load(Ordering::Relaxed) <= segment)
    }
}
