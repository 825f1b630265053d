//! Number of a message on its way from one session store to another. See decision 071.

use std::num::NonZeroU64;

/// Number by which a node recognizes a QoS 1 message that another node sends again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageNumber {
    /// Random ID of the sequence. Each process has its own sequences, so a number is never given twice.
    pub sequence: NonZeroU64,
    /// Number of earlier messages in the sequence.
    pub position: u64,
}

impl MessageNumber {
    /// Returns this number, and advances to the next one.
    #[inline]
    pub fn take(&mut self) -> MessageNumber {
        let number = *self;
        self.position = self.position.wrapping_add(1);
        number
    }

    pub(crate) fn to_bits(self) -> u128 {
        u128::from(self.sequence.get()) << 64 | u128::from(self.position)
    }

    pub(crate) fn from_bits(bits: u128) -> Option<Self> {
        Some(MessageNumber {
            sequence: NonZeroU64::new((bits >> 64) as u64)?,
            position: bits as u64,
        })
    }
}
