//! Keeps stored messages of shared subscriptions on disk while a member with a clean session has them.
//!
//! Such a member gets a copy of the message. The stored message, called the original, is recorded in the *queue of
//! originals*, which has the format of a queue for another node. Normally, the original doesn't enter the in-memory
//! part of that queue. It only does after a crash or if its member has left, and then waits there until the balancer
//! finds another member.

use std::collections::{HashMap, HashSet};
use std::num::NonZeroU32;
use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_journal::{Change, EntryKey, QueuedDelivery};
use dunlin_session::{Delivery, Message};
use foldhash::fast::RandomState;
use parking_lot::Mutex;

use crate::ports::recipients::Recipients;
use crate::sessions::session::Session;

/// Store ID of the queue of originals, which keeps stored messages while clean sessions have copies of them. It is one
/// of the [queues for other nodes](crate::Router::node_queue), but no session store has this ID.
pub const ORIGINALS_QUEUE: u16 = 0;

/// Stored messages whose copies have not been delivered yet. Bounded by the queues and send quotas of the members.
#[derive(Default)]
pub(crate) struct StoredOriginals {
    /// Stored messages, indexed by the memory [`address`] of the copy that a member has.
    // No other lock is taken while it is held.
    open: Mutex<HashMap<usize, StoredOriginal, RandomState>>,
}

pub(crate) struct StoredOriginal {
    queue: Arc<Session>,
    original: Delivery,
    copy: Message,
}

impl StoredOriginals {
    pub fn is_empty(&self) -> bool {
        self.open.lock().is_empty()
    }

    /// Keeps a stored message (the original) while a member of the shared subscription `group` has a copy. Returns the
    /// queue entry that the store must record.
    pub fn add(
        &self,
        queue: Arc<Session>,
        group: NonZeroU32,
        original: Message,
        copy: Message,
    ) -> QueuedDelivery {
        debug_assert!(
            original.id().is_none(),
            "each original has its own entry key"
        );
        let original = Delivery {
            identifiers: Recipients::GroupMember(group).identifiers(),
            group: None,
            qos: original.qos().max(Qos::AtLeastOnce),
            retain: original.retain(),
            unchecked: false,
            stored: true,
            message: original,
        };
        let entry = QueuedDelivery::new(queue.id, &original);
        let stored = StoredOriginal {
            queue,
            original,
            copy,
        };
        self.open.lock().insert(address(&stored.copy), stored);
        entry
    }

    /// Returns whether the message of a delivery is on disk: either in the delivery's own session, or in the queue of
    /// originals.
    pub fn is_on_disk(&self, delivery: &Delivery) -> bool {
        delivery.stored || key(delivery).is_some_and(|key| self.open.lock().contains_key(&key))
    }

    /// Removes and returns the stored message of which a delivery is a copy. Call it when the delivery leaves its
    /// member without an acknowledgement.
    pub fn take(&self, delivery: &Delivery) -> Option<StoredOriginal> {
        let key = key(delivery)?;
        self.open.lock().remove(&key)
    }

    /// Returns a function that tells, without taking a lock, whether a delivery had a stored original at the time of
    /// this call.
    pub fn snapshot(&self) -> impl Fn(&Delivery) -> bool {
        let copies: HashSet<_> = self.open.lock().keys().copied().collect();
        move |delivery| key(delivery).is_some_and(|key| copies.contains(&key))
    }

    /// Removes the originals whose copies were delivered or dropped, and returns the changes to record.
    ///
    /// A member holds its copy until the client acknowledges the message or the copy is dropped for good, for example
    /// at its expiry. Code that takes a delivery from a member for any other reason must [take](StoredOriginals::take)
    /// the original before it drops the copy.
    pub fn remove_finished(&self) -> Vec<Change<'static>> {
        let is_finished = |_: &usize, stored: &mut StoredOriginal| stored.copy.is_last_reference();
        let mut finished = Vec::from_iter(self.open.lock().extract_if(is_finished));
        // The oldest entries are removed first, because the store searches a queue from its oldest entry.
        finished.sort_unstable_by_key(|(_, stored)| stored.original.message.id());
        finished
            .into_iter()
            .map(|(_, stored)| stored.into_removal())
            .collect()
    }
}

impl StoredOriginal {
    /// Returns the change that removes the original from the store.
    pub fn into_removal(self) -> Change<'static> {
        Change::Dequeued {
            session: self.queue.id,
            entry: EntryKey::from_delivery(&self.original),
        }
    }

    /// Puts the stored message into the queue of originals, where it waits until another member of its shared
    /// subscription accepts it.
    pub fn requeue(self) {
        self.queue.put_back([self.original].into_iter());
    }
}

/// Returns whether the original of a message may stay on disk while a member has a copy with `qos`. After a crash, the
/// original goes to a second member, which QoS 2 forbids [MQTT-4.8.2-5].
pub(crate) fn may_keep_original(message: &Message, qos: Qos) -> bool {
    qos.min(message.qos()) != Qos::ExactlyOnce
}

/// Returns the key under which the stored original of a delivery would be in `StoredOriginals::open`. Returns `None` if
/// the delivery can't be a copy, so that callers needn't lock the map for most deliveries.
fn key(delivery: &Delivery) -> Option<usize> {
    let message = &delivery.message;
    (!delivery.stored && message.is_held_until_durable()).then(|| address(message))
}

/// Returns the memory address of a message's content, which only the message and its clones share.
fn address(message: &Message) -> usize {
    message.topic_bytes().as_ptr().addr()
}
