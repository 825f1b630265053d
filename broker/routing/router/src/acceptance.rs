//! Creation of the [`Provenance`] of messages that this node accepts.

use std::sync::atomic::{AtomicU64, Ordering};

use dunlin_session::Provenance;
use dunlin_time::{Clock, WallTime};

use crate::partitions::MAX_PARTITIONS;

/// Distance between the first message serial numbers of two threads. One thread's numbers may overlap another's without
/// harm, because a message ID also contains the time.
const SERIALS_PER_THREAD: u64 = 1 << 44;

/// Prime after whose multiples one serial number is skipped. The serial number chooses the partition of a queue without a
/// key. Without the gaps, a publisher that alternates between topics would reach only some partitions.
const SKIPPED_SERIAL_DIVISOR: u64 = 67;

const _: () = assert!(SKIPPED_SERIAL_DIVISOR > MAX_PARTITIONS as u64);

/// Source of separate serial numbers for each thread.
pub(crate) struct SerialRanges(AtomicU64);

impl SerialRanges {
    pub fn new(first: u64) -> Self {
        SerialRanges(AtomicU64::new(first))
    }
}

/// Per-thread state that gives each new message its acceptance time and serial number.
pub(crate) struct ProvenanceGenerator {
    clock: Clock,
    /// Time of the system clock, if it was read since the last [`ProvenanceGenerator::clear_cached_time`]. Messages get
    /// this time instead of the broker's wall-clock time, which ignores corrections of the system clock and so means
    /// nothing to other systems.
    now_ms: Option<u64>,
    /// Reading of the broker's clock, if it was read since the last call of `clear_cached_time`.
    wall: Option<WallTime>,
    serial: u64,
    encoded: Vec<u8>,
}

impl ProvenanceGenerator {
    pub fn new(ranges: &SerialRanges, clock: Clock) -> Self {
        ProvenanceGenerator {
            clock,
            now_ms: None,
            wall: None,
            serial: ranges.0.fetch_add(SERIALS_PER_THREAD, Ordering::Relaxed),
            encoded: Vec::new(),
        }
    }

    /// Returns the encoded provenance (acceptance time, serial number and publisher) of a new message.
    #[inline]
    pub fn encode_next_provenance(&mut self, client_id: &str, user_name: &str) -> &[u8] {
        self.serial = self.serial.wrapping_add(1);
        let provenance = Provenance {
            accepted_ms: *self.now_ms.get_or_insert_with(|| self.clock.system_ms()),
            serial: self.serial,
            client_id,
            user_name,
        };
        if self.serial.is_multiple_of(SKIPPED_SERIAL_DIVISOR) {
            self.serial = self.serial.wrapping_add(1);
        }
        self.encoded.clear();
        provenance.encode(&mut self.encoded);
        &self.encoded
    }

    /// Gives the next message the first of the next `count` serial numbers that `is_wanted` accepts, if there is one.
    pub fn prefer_serial(&mut self, count: u16, is_wanted: impl Fn(u64) -> bool) {
        let mut following = (1..=count).map(|step| self.serial.wrapping_add(step.into()));
        if let Some(serial) = following.find(|serial| is_wanted(*serial)) {
            self.serial = serial.wrapping_sub(1);
        }
    }

    /// Returns the current time of the broker's wall clock, cached until [`Self::clear_cached_time`]. The expiry
    /// interval of a new message starts at this time.
    pub fn cached_wall_time(&mut self) -> WallTime {
        *self.wall.get_or_insert_with(|| self.clock.now().wall)
    }

    /// Clears the cached time, so that the clock is read again for the next message. The messages from one poll of a
    /// connection share one reading.
    pub fn clear_cached_time(&mut self) {
        self.now_ms = None;
        self.wall = None;
    }
}
