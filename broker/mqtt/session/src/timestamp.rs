//! Timestamp of a message as releases before 0.3.0 encode it: in two Subscription Identifiers of its delivery.
//!
//! Stores of these releases contain such timestamps. They are also written for messages without a
//! [`Provenance`](crate::Provenance). Only the broker's own bridges, webhooks and connectors can request them.

use std::num::NonZeroU32;

use triomphe::ThinArc;

use crate::Identifiers;

/// Subscription Identifier with which a bridge, webhook or connector requests timestamps on its messages.
pub const SUBSCRIPTION_ID_REQUESTING_TIMESTAMPS: NonZeroU32 = NonZeroU32::new(2).unwrap();

/// A timestamp is split across two Subscription Identifiers, and each holds this many of its bits. The two bits above
/// them mark an identifier as the high or the low half.
const TIMESTAMP_BITS_PER_IDENTIFIER: u32 = 26;
const PART_MASK: u32 = (1 << TIMESTAMP_BITS_PER_IDENTIFIER) - 1;
const LOW_PART_TAG: NonZeroU32 = NonZeroU32::new(1 << TIMESTAMP_BITS_PER_IDENTIFIER).unwrap();
const HIGH_PART_TAG: NonZeroU32 = NonZeroU32::new(2 << TIMESTAMP_BITS_PER_IDENTIFIER).unwrap();

/// Encodes a message's timestamp, in milliseconds since 1970, as two Subscription Identifiers. Releases before 0.3.0
/// have no other field in which a stored delivery can carry a timestamp.
pub fn encode(timestamp_ms: u64) -> Identifiers {
    let part = |bits: u64| bits as u32 & PART_MASK;
    let parts = [
        HIGH_PART_TAG | part(timestamp_ms >> TIMESTAMP_BITS_PER_IDENTIFIER),
        LOW_PART_TAG | part(timestamp_ms),
    ];
    Identifiers::Many(ThinArc::from_header_and_slice((), &parts))
}

/// Returns the message timestamp, in milliseconds since 1970, that [`encode`] has packed into the Subscription
/// Identifiers of a PUBLISH. Returns `None` if the identifiers contain no timestamp.
pub fn decode(subscription_ids_with_timestamp: impl IntoIterator<Item = u32>) -> Option<u64> {
    let mut identifiers = subscription_ids_with_timestamp.into_iter();
    let mut part = |tag: NonZeroU32| {
        let identifier = identifiers.next()?;
        (identifier & !PART_MASK == tag.get()).then_some(u64::from(identifier & PART_MASK))
    };
    Some(part(HIGH_PART_TAG)? << TIMESTAMP_BITS_PER_IDENTIFIER | part(LOW_PART_TAG)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(ms: u64) -> Vec<u32> {
        encode(ms).as_slice().iter().map(|it| it.get()).collect()
    }

    #[test]
    fn the_stored_encoding_never_changes() {
        assert_eq!(SUBSCRIPTION_ID_REQUESTING_TIMESTAMPS.get(), 2);
        assert_eq!(numbers(0x19b_1234_5678), [0x0800_66c4, 0x0634_5678]);
    }

    #[test]
    fn times_become_valid_identifiers() {
        for ms in [0, 1, (1 << 26) - 1, 1 << 26, 253_402_300_799_999] {
            assert!(numbers(ms).iter().all(|it| *it <= 268_435_455));
            assert_eq!(decode(numbers(ms)), Some(ms));
        }
    }

    #[test]
    fn identifiers_from_earlier_versions_are_no_time() {
        for identifiers in [&[][..], &[2], &[2, 2], &[HIGH_PART_TAG.get()]] {
            assert_eq!(decode(identifiers.iter().copied()), None);
        }
    }
}
