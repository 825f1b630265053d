//! Reads the time of a message that release 0.2.0 has queued, in two Subscription Identifiers of its delivery.
//!
//! Such deliveries stay unchanged in the pages of a backlog. All later messages have their time in their provenance.

/// Bits of the time in each identifier. The two bits above them mark the identifier as the high or the low half.
const HALF_BITS: u32 = 26;
const HALF_MASK: u32 = (1 << HALF_BITS) - 1;
const LOW_TAG: u32 = 1 << HALF_BITS;
const HIGH_TAG: u32 = 2 << HALF_BITS;

/// Returns the time in milliseconds since 1970, or `None` if the identifiers contain none.
pub(super) fn decode(identifiers: impl IntoIterator<Item = u32>) -> Option<u64> {
    let mut identifiers = identifiers.into_iter();
    let mut half = |tag: u32| {
        let identifier = identifiers.next()?;
        (identifier & !HALF_MASK == tag).then_some(u64::from(identifier & HALF_MASK))
    };
    Some(half(HIGH_TAG)? << HALF_BITS | half(LOW_TAG)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_stays_readable() {
        assert_eq!(decode([0x0800_66c4, 0x0634_5678]), Some(0x19b_1234_5678));
        assert_eq!(decode([0x0800_0000, 0x0400_0000]), Some(0));
    }

    #[test]
    fn other_identifiers_are_no_time() {
        for identifiers in [&[][..], &[2], &[2, 2], &[HIGH_TAG], &[LOW_TAG, HIGH_TAG]] {
            assert_eq!(decode(identifiers.iter().copied()), None);
        }
    }
}
