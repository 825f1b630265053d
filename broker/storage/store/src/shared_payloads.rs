//! Keeps one copy of a large payload that many backlogs load, such as a firmware image for a fleet.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use dunlin_session::{Message, MessageParts};

/// Size from which a payload is worth the search.
const MIN_BYTES: usize = 128 << 10;
/// Number of payloads that are remembered.
const MAX_PAYLOADS: usize = 64;

/// Recently loaded messages with large payloads, oldest first. Keeps none of them in memory.
#[derive(Default)]
pub(crate) struct SharedPayloads(VecDeque<Weak<Message>>);

struct Payload(Arc<Message>);

impl AsRef<[u8]> for Payload {
    fn as_ref(&self) -> &[u8] {
        self.0.payload()
    }
}

impl SharedPayloads {
    /// Makes a message that was just read use an equal payload in memory. It stays a message of its own, because each
    /// load gets another ID.
    pub fn share(&mut self, message: &mut Message) {
        if message.payload().len() < MIN_BYTES {
            return;
        }
        let shared = Bytes::from_owner(Payload(self.find_or_add(message)));
        let parts = MessageParts {
            payload: &shared,
            ..message.parts()
        };
        let sharing = Message::from_packet(parts, &shared, &mut Vec::new());
        sharing.set_stamp(message.stamp());
        *message = sharing;
    }

    fn find_or_add(&mut self, message: &Message) -> Arc<Message> {
        self.0.retain(|known| known.strong_count() > 0);
        let mut known = self.0.iter().filter_map(Weak::upgrade);
        if let Some(equal) = known.find(|known| known.payload() == message.payload()) {
            return equal;
        }
        if self.0.len() == MAX_PAYLOADS {
            self.0.pop_front();
        }
        let added = Arc::new(message.clone());
        self.0.push_back(Arc::downgrade(&added));
        added
    }
}

#[cfg(test)]
mod tests {
    use dunlin_codec::Qos;
    use dunlin_session::SessionId;

    use super::*;

    #[test]
    fn equal_payloads_share_their_memory_until_the_last_one_is_dropped() {
        let mut payloads = SharedPayloads::default();
        let messages = [("a", 1), ("b", 2), ("c", 1)].map(|(topic, byte)| {
            let parts = MessageParts {
                publisher: SessionId::SERVER,
                qos: Qos::AtLeastOnce,
                retain: false,
                expires: None,
                topic,
                forwarded: &[],
                provenance: &[],
                payload: &vec![byte; MIN_BYTES],
            };
            let mut message = Message::new(parts, &mut Vec::new());
            message.set_stamp(7);
            payloads.share(&mut message);
            assert_eq!(message.stamp(), 7);
            assert!(message.topic() == topic && message.payload() == parts.payload);
            message
        });
        assert!(std::ptr::eq(messages[0].payload(), messages[2].payload()));
        drop(messages);
        assert!(payloads.0.iter().all(|known| known.strong_count() == 0));
    }
}
