//! Statistics of simulation runs, and hashes to compare runs.

use std::collections::BTreeMap;
use std::fmt;

/// Number of events of each kind in one or more simulation runs, such as crashes or published messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventCounts(BTreeMap<&'static str, u64>);

impl EventCounts {
    pub(crate) fn add(&mut self, what: &'static str) {
        self.add_many(what, 1);
    }

    pub(crate) fn add_many(&mut self, what: &'static str, count: u64) {
        *self.0.entry(what).or_default() += count;
    }

    /// Returns each kind of event with its count.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.0.iter().map(|(what, count)| (*what, *count))
    }
}

impl fmt::Display for EventCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut each = self.0.iter();
        each.try_for_each(|(what, count)| writeln!(f, "{count:>12} {what}"))
    }
}

/// Hash of all events in a simulation run (FNV-1a). Runs with the same seed have the same hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventHash(u64);

impl Default for EventHash {
    fn default() -> Self {
        EventHash(0xCBF2_9CE4_8422_2325)
    }
}

impl EventHash {
    pub(crate) fn add(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01B3);
        }
    }

    /// Adds the length and the start of data that may be large.
    pub(crate) fn hash_length_and_first_bytes(&mut self, bytes: &[u8]) {
        self.add(&bytes.len().to_le_bytes());
        self.add(&bytes[..bytes.len().min(128)]);
    }

    pub(crate) fn merge(&mut self, other: EventHash) {
        self.add(&other.0.to_le_bytes());
    }
}
