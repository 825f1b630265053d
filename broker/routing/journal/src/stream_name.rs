//! Names of the streams that have existed, whose offsets a new stream must not use again.
//!
//! Both the stores and the cluster's metadata remember them: the metadata outlasts a lost store, and stores are in
//! backups.

/// Hash of the name of a stream. A new stream whose name was used before starts at a high offset, to avoid the offsets
/// of its predecessor. A hash collision is harmless: it only makes a stream with an unused name start there, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamName(pub u64);

impl StreamName {
    /// Maximum number of stream names that a store remembers. At this limit, every name counts as already used.
    pub const MAX_REMEMBERED: usize = 65_536;

    /// Returns the FNV-1a hash of the client ID of a stream's session.
    pub fn of(client_id: &str) -> Self {
        let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        StreamName(client_id.bytes().fold(0xcbf2_9ce4_8422_2325, step))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_hashes_stay_valid() {
        assert_eq!(StreamName::of("a"), StreamName(0xaf63_dc4c_8601_ec8c));
    }
}
