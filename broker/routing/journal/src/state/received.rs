//! Numbers of the messages that other nodes have sent to this store. See decision 071.

use std::num::NonZeroU64;

use super::StoreState;
use crate::ReceivedRange;

/// Estimated size of a sequence's record in the log.
const SEQUENCE_BYTES: u64 = 32;

impl StoreState {
    /// Returns the messages of another node's sequence that have arrived, as far as the log shows.
    pub fn received_range(&self, sequence: NonZeroU64) -> ReceivedRange {
        let known = self.received.get(&sequence);
        known.map(|(range, _)| *range).unwrap_or_default()
    }

    /// Returns the size of the records that compaction writes again for all sequences.
    pub fn received_ranges_bytes(&self) -> u64 {
        self.received.len() as u64 * SEQUENCE_BYTES
    }

    /// Adds a range that was written to the log segment `segment`.
    pub(crate) fn add_received(
        &mut self,
        sequence: NonZeroU64,
        range: ReceivedRange,
        segment: u64,
    ) {
        let whole = self.received_range(sequence).with(range);
        let earlier = self.received.insert(sequence, (whole, segment));
        if earlier.is_none_or(|(_, written_to)| written_to != segment) {
            let contents = self.segments.entry(segment).or_default();
            contents.sequences.push(sequence);
        }
    }
}
