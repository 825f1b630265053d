//! Unconfirmed messages on a link that newer ones must not overtake by taking another way. See decision 071.

use std::collections::VecDeque;
use std::hash::BuildHasher;

use dunlin_codec::Qos;
use dunlin_session::{MessageParts, SessionId};
use foldhash::HashMap;
use foldhash::fast::FixedState;

/// Value that is equal for messages that must stay in order. If others share it, they only wait needlessly.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
pub(crate) enum OrderKey {
    /// Publisher of a QoS 2 message.
    Qos2(SessionId),
    /// Hash of the publisher and the topic of a QoS 1 message. Such messages are queued so that they don't wait for a
    /// silent node, so other topics must not hold them up.
    Qos1(u64),
}

impl OrderKey {
    pub fn of(message: &MessageParts<'_>) -> Self {
        match message.qos {
            Qos::ExactlyOnce => OrderKey::Qos2(message.publisher),
            _ => OrderKey::Qos1(FixedState::default().hash_one((message.publisher, message.topic))),
        }
    }
}

/// Keys of the messages in the unconfirmed batches of a lane.
#[derive(Default)]
pub(super) struct OrderedMessages {
    /// Each key with the number of its batch, oldest first.
    by_batch: VecDeque<(OrderKey, u64)>,
    last_batch: HashMap<OrderKey, u64>,
    last_qos_1_batch: Option<u64>,
}

impl OrderedMessages {
    pub fn add(&mut self, key: OrderKey, batch: u64) {
        if self.by_batch.back() != Some(&(key, batch)) {
            self.by_batch.push_back((key, batch));
            self.last_batch.insert(key, batch);
        }
        if let OrderKey::Qos1(_) = key {
            self.last_qos_1_batch = Some(batch);
        }
    }

    pub fn has_qos_1_messages(&self) -> bool {
        self.last_qos_1_batch.is_some()
    }

    /// Returns the number of the last batch that has a message with this key.
    pub fn last_batch(&self, key: OrderKey) -> Option<u64> {
        self.last_batch.get(&key).copied()
    }

    /// Forgets the messages of all batches up to `confirmed`.
    pub fn confirm(&mut self, confirmed: u64) {
        self.last_qos_1_batch.take_if(|batch| *batch <= confirmed);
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
        let keys = [OrderKey::Qos2(SessionId::SERVER), OrderKey::Qos1(7)];
        for (key, batch) in [(0, 1), (1, 1), (0, 1), (0, 2)] {
            ordered.add(keys[key], batch);
        }
        for (confirmed, expected) in [
            (0, [Some(2), Some(1)]),
            (1, [Some(2), None]),
            (2, [None; 2]),
        ] {
            ordered.confirm(confirmed);
            assert_eq!(keys.map(|key| ordered.last_batch(key)), expected);
            assert_eq!(ordered.has_qos_1_messages(), confirmed == 0);
        }
    }
}
