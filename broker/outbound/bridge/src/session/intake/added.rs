//! Gives the messages that a mapper plugin has added their timestamp and ID.

use ring::digest::{Context, SHA256};

use crate::system::mapper::TransitMessage;

/// Timestamp and ID of the first message in a mapper plugin's input. Messages that the plugin adds at the start of its
/// output derive their timestamp and ID from these.
pub(super) struct FirstInputTimestampAndId {
    timestamp: u64,
    id: Option<Box<str>>,
}

impl FirstInputTimestampAndId {
    pub fn new(message: &TransitMessage) -> Self {
        FirstInputTimestampAndId {
            timestamp: message.timestamp,
            id: message.id.clone(),
        }
    }

    /// Sets the timestamp and ID of each message that the mapper plugin has added to `output`. Both are derived from
    /// the closest preceding original message, so that they don't depend on batch boundaries. Added messages at the
    /// very start of `output` derive them from the first message of the plugin's input, which `self` describes.
    pub fn set_time_and_id_of_plugin_messages(self, output: &mut [TransitMessage]) {
        let is_added = |message: &TransitMessage| message.origin.number == 0;
        for group in output.chunk_by_mut(|_, next| is_added(next)) {
            let (timestamp, id, added, first_position) = match group {
                [kept, added @ ..] if !is_added(kept) => (kept.timestamp, &kept.id, added, 0),
                // These messages precede all original ones. Their positions start at 2^63, so that their IDs differ
                // from those of messages added after the first original message.
                added => (self.timestamp, &self.id, added, 1 << 63),
            };
            for (message, position) in added.iter_mut().zip(first_position..) {
                message.timestamp = timestamp;
                message.id = id.as_deref().map(|id| derive_id(id, position, message));
            }
        }
    }
}

/// Returns the ID for an extra message that a mapper plugin has produced. It is a hash of the ID of the original
/// message (`original_id`), the position among the extra messages, and the topic and payload. The content is hashed
/// because the plugin may produce a different message in the same position after a restart, and a destination that
/// removes duplicates by ID would drop that message.
fn derive_id(original_id: &str, position: u64, message: &TransitMessage) -> Box<str> {
    let mut hash = Context::new(&SHA256);
    hash.update(original_id.as_bytes());
    hash.update(&position.to_be_bytes());
    hash.update(message.topic.as_bytes());
    // A zero byte separates topic and payload unambiguously, because topics can't contain U+0000.
    hash.update(&[0]);
    hash.update(&message.payload);
    let mut id = [0; 16];
    id.copy_from_slice(&hash.finish().as_ref()[..16]);
    format!("{:032x}", u128::from_be_bytes(id)).into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Returns the IDs for an output in which digits are kept messages and letters are payloads of added ones.
    fn ids(first_input: char, output: &str) -> Vec<Box<str>> {
        let message = |name: char| {
            let mut message = TransitMessage::new("t".into(), vec![name as u8]);
            if let Some(number) = name.to_digit(10) {
                message.origin.number = number.into();
                message.id = Some(format!("{number:032x}").into());
            }
            message
        };
        let mut output: Vec<_> = output.chars().map(message).collect();
        FirstInputTimestampAndId::new(&message(first_input))
            .set_time_and_id_of_plugin_messages(&mut output);
        output.into_iter().map(|it| it.id.unwrap()).collect()
    }

    #[test]
    fn added_messages_have_distinct_ids() {
        let all = ids('1', "aa1aa2aa");
        assert!(all.iter().all(|id| id.len() == 32));
        assert_eq!(BTreeSet::from_iter(&all).len(), all.len());
        assert_ne!(ids('1', "1a")[1], ids('1', "1b")[1]);
    }

    #[test]
    fn ids_depend_neither_on_batches_nor_on_the_process() {
        assert_eq!(
            ids('1', "1ab2a"),
            [ids('1', "1ab"), ids('2', "2a")].concat()
        );
        assert_eq!(&*ids('1', "1a")[1], "60db318f86dd79063260f00f8933913f");
    }
}
