//! Gaps in the offsets of a stream, which keep an offset from naming two messages.
//!
//! The store gives messages successive *numbers*. If it continues from a backup or an outdated replica, it uses the numbers
//! of the lost messages again. Readers therefore see *offsets*, which jump at that point:
//!
//! ```text
//!  number   0  1  2 ┊ 3                 4
//!  offset   0  1  2 ┊ 1767225600000000  1767225600000001
//! ```
//!
//! The next offset is the time in microseconds, which lost messages can't have reached. Only the stream's host applies
//! gaps. Moves and restores also leave gaps for damaged messages.

use std::ops::Range;

/// Times that a correct clock can show, in microseconds since 1970: the years from 2001 to 2160. After a possible loss
/// of messages, a stream continues with the current time as its next offset if the time is in this range. Offsets above
/// the range, up to 2^53 where JavaScript loses precision, are left for streams that must continue with a wrong clock.
const PLAUSIBLE_TIMES_US: Range<u64> = 1_000_000_000_000_000..6_000_000_000_000_000;

/// Minimum number of offsets that a stream skips after a possible loss of messages, if the clock is wrong and so can't
/// supply the next offset. A stream with 100,000 messages per second needs four months to use that many offsets.
const MIN_OFFSET_JUMP_WITH_WRONG_CLOCK: u64 = 1 << 40;

/// Number of bits of the pseudo-random amount that is added to [`MIN_OFFSET_JUMP_WITH_WRONG_CLOCK`], when a stream
/// skips offsets after a possible loss of messages and the clock is too wrong to supply the next offset.
const RANDOM_OFFSET_JUMP_BITS: u32 = 43;

/// Maximum number of gaps in a stream's offsets that are remembered although they precede the oldest stored message.
/// They are needed to count how many messages a reader with an older offset has missed.
const MAX_PASSED_GAPS: usize = 16;

/// Converts between the consecutive numbers that the store gives a stream's messages and the offsets that readers see.
/// Offsets jump ahead (a gap) where messages may have been lost, so that no offset is used twice. Number and offset are
/// equal up to the first gap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gaps(pub(crate) Vec<Gap>);

/// A jump in the offsets of a stream, described by the number and the offset of the first message after the jump. Both
/// fields increase from one gap to the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Gap {
    pub number: u64,
    pub offset: u64,
}

impl Gaps {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Converts the store's consecutive `number` of a message to the offset that readers of the stream see.
    pub fn reader_offset_of_message(&self, number: u64) -> u64 {
        let gap = self.last_of_first_n_gaps(self.count_gaps_before(number));
        gap.offset.saturating_add(number - gap.number)
    }

    /// Converts the exclusive `end` of a range of the store's consecutive message numbers to an exclusive end in the
    /// offsets that readers see: the offset of message `end - 1`, plus one. If the offsets jump right after that
    /// message, no message has the returned offset.
    pub fn reader_offset_for_range_end(&self, end: u64) -> u64 {
        let last = end.checked_sub(1);
        last.map_or(0, |last| {
            self.reader_offset_of_message(last).saturating_add(1)
        })
    }

    /// Returns the number of the first message that has this offset or a higher one.
    pub fn message_number_at_reader_offset(&self, offset: u64) -> u64 {
        let count = self.0.partition_point(|gap| gap.offset <= offset);
        let gap = self.last_of_first_n_gaps(count);
        let number = gap.number.saturating_add(offset - gap.offset);
        let next = self.0.get(count);
        next.map_or(number, |next| number.min(next.number))
    }

    /// Makes the offsets that readers see jump ahead after the last stored message, because later messages may have
    /// been lost and their offsets must not be reused. `stored` is the range of the store's consecutive message
    /// numbers, and `now_ms` is the system time.
    pub fn skip_lost(&mut self, stored: Range<u64>, now_ms: u64) {
        let number = stored.end;
        let offset =
            offset_after_possibly_lost_messages(self.reader_offset_of_message(number), now_ms);
        self.0.retain(|gap| gap.number < number);
        self.0.push(Gap { number, offset });
        let passed = self.count_gaps_before(stored.start);
        self.0.drain(..passed.saturating_sub(MAX_PASSED_GAPS));
    }

    /// Adds a gap in place of a message. All later messages get the next lower number, and keep their offsets.
    pub fn remove_message(&mut self, number: u64) {
        let offset = self.reader_offset_of_message(number + 1);
        let start = self.0.partition_point(|gap| gap.number < number);
        let end = self.count_gaps_before(number + 1);
        for gap in &mut self.0[end..] {
            gap.number -= 1;
        }
        self.0.splice(start..end, [Gap { number, offset }]);
    }

    /// Returns how many gaps precede the message with a number.
    fn count_gaps_before(&self, number: u64) -> usize {
        self.0.partition_point(|gap| gap.number <= number)
    }

    /// Returns the gap at index `count - 1`. If `count` is 0, returns a gap with number 0 and offset 0, which stands
    /// for the beginning of the stream.
    fn last_of_first_n_gaps(&self, count: usize) -> Gap {
        self.0[..count].last().copied().unwrap_or_default()
    }
}

/// Returns an offset that no lost message of a stream can have had. `end` is the offset after the last known message.
pub fn offset_after_possibly_lost_messages(end: u64, now_ms: u64) -> u64 {
    // A stream receives less than one message per microsecond, so its offsets stay below the time in microseconds.
    let now_us = now_ms.saturating_mul(1000);
    if PLAUSIBLE_TIMES_US.contains(&now_us) && now_us > end {
        return now_us;
    }
    // The time can't serve as the next offset: the clock is wrong now, or was wrong at an earlier jump. So the offset
    // jumps by a pseudo-random distance. With a fixed distance, two restores of one backup would use the same offsets
    // for different messages. Fibonacci hashing puts their offsets far apart, however similar their times are.
    let hash = now_ms.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    end.saturating_add(
        MIN_OFFSET_JUMP_WITH_WRONG_CLOCK + (hash >> (u64::BITS - RANDOM_OFFSET_JUMP_BITS)),
    )
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW_MS: u64 = 1_767_225_600_000;

    #[test]
    fn two_restores_of_one_backup_use_different_offsets_with_any_clock() {
        for end in [100, NOW_MS * 1000] {
            for now_ms in [0, NOW_MS - 60_000, NOW_MS + 60_000, 100 * NOW_MS] {
                let first = offset_after_possibly_lost_messages(end, now_ms);
                let second = offset_after_possibly_lost_messages(end, now_ms + 1000);
                assert!(first.min(second) > end + 1_000_000, "{end} at {now_ms}");
                assert!(first.abs_diff(second) >= 1_000_000, "{end} at {now_ms}");
                assert!(first.max(second) < 1 << 53, "{end} at {now_ms}");
            }
        }
    }

    #[test]
    fn gaps_between_deleted_messages_are_forgotten() {
        let mut gaps = Gaps::default();
        for number in 0..100 {
            let offset = gaps.reader_offset_of_message(number);
            gaps.skip_lost(number..number + 1, NOW_MS + number);
            assert_eq!(gaps.reader_offset_of_message(number), offset);
        }
        assert_eq!(gaps.0.len(), MAX_PASSED_GAPS + 1);
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn gaps_agree_with_a_list_of_all_offsets(steps in prop::collection::vec((0..4, 0..8_usize), 0..40)) {
            let mut gaps = Gaps::default();
            let mut offsets = Vec::new();
            let mut next = 0;
            for (now_ms, (step, index)) in (NOW_MS..).zip(steps) {
                if step == 0 {
                    gaps.skip_lost(0..offsets.len() as u64, now_ms);
                    next = now_ms * 1000;
                } else if step == 1 && index < offsets.len() {
                    gaps.remove_message(index as u64);
                    offsets.remove(index);
                } else {
                    offsets.push(next);
                    next += 1;
                }
            }
            for (number, offset) in (0..).zip(offsets) {
                prop_assert_eq!(gaps.reader_offset_of_message(number), offset);
                prop_assert_eq!(gaps.message_number_at_reader_offset(offset), number);
                prop_assert_eq!(gaps.message_number_at_reader_offset(offset + 1), number + 1);
            }
        }
    }
}
