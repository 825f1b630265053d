//! Creation of the [`Provenance`] of messages that this node accepts.

use std::sync::atomic::{AtomicU64, Ordering};

use dunlin_session::Provenance;
use dunlin_time::{Clock, WallTime};

/// Distance between the first serial numbers of two threads. A thread may run into the range of another one, because an
/// ID also contains the time.
const SERIALS_PER_THREAD: u64 = 1 << 44;

/// Source of separate serial numbers for each thread.
pub(crate) struct SerialRanges(AtomicU64);

impl SerialRanges {
    pub fn new(first: u64) -> Self {
        SerialRanges(AtomicU64::new(first))
    }
}

/// A thread's state for accepting messages.
pub(crate) struct Acceptor {
    clock: Clock,
    /// Time of the system clock, if it was read since the last [`Acceptor::clear_cached_time`]. The broker's wall-clock time
    /// ignores corrections of the system clock, so other systems can't use it.
    now_ms: Option<u64>,
    /// Reading of the broker's clock, if it was read since the last call of `clear_cached_time`.
    wall: Option<WallTime>,
    serial: u64,
    encoded: Vec<u8>,
}

impl Acceptor {
    pub fn new(ranges: &SerialRanges, clock: Clock) -> Self {
        Acceptor {
            clock,
            now_ms: None,
            wall: None,
            serial: ranges.0.fetch_add(SERIALS_PER_THREAD, Ordering::Relaxed),
            encoded: Vec::new(),
        }
    }

    /// Returns the encoded provenance of a new message.
    #[inline]
    pub fn accept(&mut self, client_id: &str, user_name: &str) -> &[u8] {
        self.serial = self.serial.wrapping_add(1);
        let provenance = Provenance {
            accepted_ms: *self.now_ms.get_or_insert_with(|| self.clock.system_ms()),
            serial: self.serial,
            client_id,
            user_name,
        };
        self.encoded.clear();
        provenance.encode(&mut self.encoded);
        &self.encoded
    }

    /// Returns the time from which the expiry of a new message counts.
    pub fn wall(&mut self) -> WallTime {
        *self.wall.get_or_insert_with(|| self.clock.now().wall)
    }

    /// Makes the next message read the clock. The messages of one poll of a connection share a reading.
    pub fn clear_cached_time(&mut self) {
        self.now_ms = None;
        self.wall = None;
    }
}
