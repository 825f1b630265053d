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

/// The oldest segment that each pin of a store needs.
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

    /// Returns whether a pin needs this segment.
    pub fn contain(&self, segment: u64) -> bool {
        let mut pins = self.0.iter().filter_map(Weak::upgrade);
        pins.any(|oldest| oldest.load(Ordering::Relaxed) <= segment)
    }
}
