//! IDs and publishers of the messages that a connector instance is delivering.

use std::ops::Range;

/// ID and publisher of a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageMetadata<'a> {
    /// ID that is the same in every attempt to deliver the message.
    pub message_id: Option<&'a str>,
    /// Client ID of the publisher.
    pub client_id: Option<&'a str>,
    /// User name of the publisher.
    pub username: Option<&'a str>,
}

/// Copy of the metadata of a batch, because the state of an instance can't borrow from a call. All
/// values share one buffer, so that a message needs no allocation.
#[derive(Default)]
pub(crate) struct BatchMetadata {
    text: String,
    /// Positions in `text` of each message's values, in the order of [`MessageMetadata`].
    messages: Vec<[Option<Range<usize>>; 3]>,
}

impl BatchMetadata {
    pub(crate) fn new<'a>(batch: impl Iterator<Item = MessageMetadata<'a>>) -> Self {
        let mut text = String::new();
        let mut append = |value: &str| {
            text.push_str(value);
            text.len() - value.len()..text.len()
        };
        let values = batch.map(|it| [it.message_id, it.client_id, it.username]);
        let messages = values.map(|all| all.map(|value| value.map(&mut append)));
        BatchMetadata {
            messages: messages.collect(),
            text,
        }
    }

    /// Returns the metadata of a message, which is empty if the index is out of range.
    pub(crate) fn get(&self, index: usize) -> MessageMetadata<'_> {
        let ranges = self.messages.get(index).cloned().unwrap_or_default();
        let [message_id, client_id, username] = ranges.map(|range| self.text.get(range?));
        MessageMetadata {
            message_id,
            client_id,
            username,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_keeps_its_values() {
        let anonymous = MessageMetadata {
            message_id: Some("0a"),
            client_id: Some(""),
            username: None,
        };
        let named = MessageMetadata {
            message_id: Some("0b"),
            client_id: Some("pümp"),
            username: Some("alice"),
        };
        let batch = BatchMetadata::new([anonymous, named].into_iter());
        let found = [0, 1, 2].map(|index| batch.get(index));
        assert_eq!(found, [anonymous, named, MessageMetadata::default()]);
    }
}
