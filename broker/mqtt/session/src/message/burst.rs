//! One [`Message`] that stands for all messages of a [`Burst`] with QoS 0.

use dunlin_codec::{Burst, Qos};

use super::{BURST, HEADER_BYTES, Message, MessageParts};
use crate::SessionId;

impl Message {
    /// Creates one value for all messages of a QoS 0 burst, whose packets take less than 64 KiB.
    pub fn from_burst(
        publisher: SessionId,
        topic: &str,
        burst: Burst<'_>,
        scratch: &mut Vec<u8>,
    ) -> Self {
        debug_assert!(burst.packets.len() <= u16::MAX.into(), "a burst is small");
        debug_assert_eq!(
            burst.qos,
            Qos::AtMostOnce,
            "messages with packet IDs are separate"
        );
        scratch.clear();
        scratch.extend_from_slice(topic.as_bytes());
        scratch.extend_from_slice(&(burst.count as u16).to_le_bytes());
        scratch.extend_from_slice(&(burst.payload_bytes as u16).to_le_bytes());
        scratch.push(burst.has_properties.into());
        scratch.extend_from_slice(burst.packets);
        let parts = MessageParts {
            publisher,
            qos: Qos::AtMostOnce,
            retain: false,
            expires: None,
            topic,
            forwarded: &[],
            provenance: &[],
            payload: &[],
        };
        Message::with_content(parts, BURST, scratch, topic.len(), None)
    }

    /// Returns the messages of a value that [`Message::from_burst`] has created, or `None` for a single message.
    #[inline]
    pub fn burst(&self) -> Option<Burst<'_>> {
        if !self.has_any_flag(BURST) {
            return None;
        }
        let (head, packets) = self.0.slice[self.topic_length()..].split_first_chunk::<5>()?;
        Some(Burst {
            packets,
            qos: Qos::AtMostOnce,
            count: u16::from_le_bytes([head[0], head[1]]).into(),
            payload_bytes: u16::from_le_bytes([head[2], head[3]]).into(),
            has_properties: head[4] != 0,
        })
    }

    /// Returns the number of messages that this value stands for: 1 unless it is a burst.
    #[inline]
    pub fn count(&self) -> usize {
        // The flag is tested here, because `burst` is too large to be inlined everywhere.
        if !self.has_any_flag(BURST) {
            return 1;
        }
        self.burst().map_or(1, |burst| burst.count)
    }

    pub(super) fn memory_bytes_of_burst(&self) -> Option<usize> {
        let burst = self.burst()?;
        Some(burst.count * (HEADER_BYTES + self.topic_length()) + burst.payload_bytes)
    }
}
