//! Boundaries between the packets in a relayed stream.

use dunlin_codec::{PacketType, packet_length};

/// Maximum length of the fixed header of an MQTT packet.
const MAX_HEADER_BYTES: usize = 5;

/// Position within a stream of MQTT packets.
#[derive(Default)]
pub(super) struct PacketBoundaries {
    /// Start of a fixed header that is incomplete so far.
    header: Vec<u8>,
    /// Number of missing bytes of the packet whose fixed header is complete.
    missing: usize,
    /// Whether the stream has contained an AUTH packet.
    pub has_auth: bool,
    has_disconnect: bool,
}

impl PacketBoundaries {
    pub fn advance(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            bytes = &bytes[self.advance_one_packet(bytes)..];
        }
    }

    /// Advances to the end of the current or next packet, at most by `bytes`. Returns the number of bytes passed.
    pub fn advance_one_packet(&mut self, bytes: &[u8]) -> usize {
        let mut used = 0;
        while self.missing == 0
            && let Some(byte) = bytes.get(used)
        {
            // After an invalid header, the packet boundaries are unknown for the rest of the stream.
            if self.header.len() == MAX_HEADER_BYTES {
                return bytes.len();
            }
            used += 1;
            self.header.push(*byte);
            if let Some(length) = packet_length(&self.header) {
                let kind = PacketType::from_first_byte(self.header[0]);
                self.has_auth |= kind == Some(PacketType::Auth);
                self.has_disconnect |= kind == Some(PacketType::Disconnect);
                self.missing = length - self.header.len();
                self.header.clear();
                break;
            }
        }
        let skipped = self.missing.min(bytes.len() - used);
        self.missing -= skipped;
        used + skipped
    }

    pub fn is_between_packets(&self) -> bool {
        self.missing == 0 && self.header.is_empty()
    }

    /// Returns whether another packet may follow now. None may after DISCONNECT [MQTT-3.14.4-1].
    pub fn may_continue(&self) -> bool {
        self.is_between_packets() && !self.has_disconnect
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packet_boundaries_are_found_in_writes_of_any_size() {
        let long = [&[0x30, 0x80, 0x01][..], &[0x80; 128]].concat();
        let bytes = [&[0xD0, 0][..], &long, &[0x40, 2, 0, 1]].concat();
        for step in 1..bytes.len() {
            let (mut boundaries, mut position) = (PacketBoundaries::default(), 0);
            for chunk in bytes.chunks(step) {
                boundaries.advance(chunk);
                position += chunk.len();
                let expected = [2, 133, 137].contains(&position);
                assert_eq!(boundaries.is_between_packets(), expected, "{position}");
            }
        }
    }

    #[test]
    fn no_packet_may_follow_a_partial_one_or_disconnect() {
        let mut boundaries = PacketBoundaries::default();
        boundaries.advance(&[0x40, 2, 0xE0]);
        assert!(!boundaries.may_continue());
        boundaries.advance(&[0]);
        assert!(boundaries.may_continue());
        boundaries.advance(&[0xE0, 1, 0x87]);
        assert!(!boundaries.may_continue());
    }

    #[test]
    fn a_single_packet_is_passed_and_auth_is_noticed() {
        let mut boundaries = PacketBoundaries::default();
        assert_eq!(boundaries.advance_one_packet(&[0x40, 2, 0xF0]), 3);
        assert_eq!(boundaries.advance_one_packet(&[0xF0, 0xF0, 0]), 1);
        assert!(boundaries.is_between_packets() && !boundaries.has_auth);
        assert_eq!(boundaries.advance_one_packet(&[0xF0, 0, 0xC0, 0]), 2);
        assert!(boundaries.has_auth);
    }
}
