//! Unconfirmed messages on a link that newer ones must not overtake by taking another way. See decision 071.

use std::collections::VecDeque;
use std::hash::BuildHasher;

use dunlin_codec::Qos;
use dunlin_session::MessageParts;
use foldhash::HashMap;
use foldhash::fast::FixedState;

/// Value that is equal for messages that must stay in order. If others share it, they only wait needlessly.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
pub(crate) struct OrderKey(u64);

impl OrderKey {
    pub fn of(message: &MessageParts<'_>) -> Self {
        let publisher = message.publisher.get();
        OrderKey(match message.qos {
            Qos::ExactlyOnce => publisher,
            // QoS 1 messages are queued so that they don't wait for a silent node, so other topics must not hold them up.
            _ => FixedState::default().hash_one((publisher, message.topic)),
        })
    }
}

/// Keys of the messages in the unconfirmed batches of a lane.
#[derive(Default)]
pub(super) struct OrderedMessages {
    /// Each key with the number of its batch, oldest first.
    by_batch: VecDeque<(OrderKey, u64)>,
    last_batch: HashMap<OrderKey, u64>,
}

impl OrderedMessages {
    pub fn add(&mut self, key: OrderKey, batch: u64) {
        if self.by_batch.back() != Some(&(key, batch)) {
            self.by_batch.push_back((key, batch));
            self.last_batch.insert(key, batch);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.by_batch.is_empty()
    }

    pub fn contains(&self, key: OrderKey) -> bool {
        self.last_batch.contains_key(&key)
    }

    /// Forgets the messages of all batches up to `confirmed`.
    pub fn confirm(&mut self, confirmed: u64) {
        while let Some((key, batch)) = self.by_batch.pop_front_if(|entry| entry.1 <= confirmed) {
            if self.last_batch.get(&key) == Some(&batch) {
                self.last_batch.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_stays_until_its_last_batch_is_confirmed() {
        let mut ordered = OrderedMessages::default();
        let keys = [1, 2].map(OrderKey);
        for (key, batch) in [(0, 1), (1, 1), (0, 1), (0, 2)] {
            ordered.add(keys[key], batch);
        }
        for (confirmed, expected) in [(0, [true, true]), (1, [true, false]), (2, [false, false])] {
            ordered.confirm(confirmed);
            assert_eq!(keys.map(|key| ordered.contains(key)), expected);
        }
        assert!(ordered.is_empty());
    }
}
