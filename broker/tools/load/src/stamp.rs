//! Header at the start of each payload, which identifies the message and its scheduled time.

/// Identity and scheduled time of a message.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// Index of the publisher.
    pub publisher: u32,
    /// Number of earlier messages from the same publisher.
    pub sequence: u32,
    /// Time at which the message should be sent, in nanoseconds since the start of the benchmark run.
    pub intended_ns: u64,
}

impl Stamp {
    /// Length of a stamp in bytes, and therefore the minimum payload size.
    pub const BYTES: usize = 16;

    /// Writes the stamp to the start of `payload`, which must have at least [`BYTES`](Self::BYTES) bytes.
    pub fn write(&self, payload: &mut [u8]) {
        payload[..4].copy_from_slice(&self.publisher.to_be_bytes());
        payload[4..8].copy_from_slice(&self.sequence.to_be_bytes());
        payload[8..16].copy_from_slice(&self.intended_ns.to_be_bytes());
    }

    /// Reads the stamp from the start of `payload`. Returns `None` if the payload is too short.
    pub fn read(payload: &[u8]) -> Option<Stamp> {
        let (publisher, rest) = payload.split_first_chunk()?;
        let (sequence, rest) = rest.split_first_chunk()?;
        Some(Stamp {
            publisher: u32::from_be_bytes(*publisher),
            sequence: u32::from_be_bytes(*sequence),
            intended_ns: u64::from_be_bytes(*rest.first_chunk()?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamp_roundtrip() {
        let stamp = Stamp {
            publisher: 7,
            sequence: 1 << 30,
            intended_ns: 1 << 50,
        };
        let mut payload = [0xee; Stamp::BYTES + 1];
        stamp.write(&mut payload);
        assert_eq!(Stamp::read(&payload), Some(stamp));
        assert_eq!(payload[Stamp::BYTES], 0xee, "the rest is unchanged");
        assert_eq!(Stamp::read(&payload[..Stamp::BYTES - 1]), None);
    }
}
