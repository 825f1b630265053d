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

/// Reserved session store ID that names a special queue. The queue keeps shared subscription messages on disk (the
/// originals) while members with clean sessions have copies in memory. It is stored like a [queue for another
/// node](crate::Router::node_queue), under an ID that no real node uses.
pub const SHARED_MESSAGES_ON_DISK_QUEUE_ID: u16 = 0;

/// Shared subscription messages that stay on disk (the originals) until the member with a clean session that got an
/// in-memory copy has acknowledged it. Bounded by the queues and send quotas of these members.
#[derive(Default)]
pub(crate) struct SharedMessagesKeptOnDisk {
    /// Messages on disk whose in-memory copy is still outstanding (open) at a member of a shared subscription, by the
    /// memory [`address`] of that copy.
    // No other lock is taken while it is held.
    open: Mutex<HashMap<usize, SharedMessageOnDisk, RandomState>>,
}

pub(crate) struct SharedMessageOnDisk {
    queue: Arc<Session>,
    original: Delivery,
    copy: Message,
}

impl SharedMessagesKeptOnDisk {
    pub fn is_empty(&self) -> bool {
        self.open.lock().is_empty()
    }

    /// Registers `original` to stay on disk while a clean session in the shared subscription `group` has `copy` in
    /// memory, so that a crash doesn't lose the message. Returns the entry for `original` in the stored `queue`, which
    /// the caller must record in the store.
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
            identifiers: Recipients::GroupMember(group).encode(),
            group: None,
            qos: original.qos().max(Qos::AtLeastOnce),
            retain: original.retain(),
            unchecked: false,
            stored: true,
            message: original,
        };
        let entry = QueuedDelivery::new(queue.id, &original);
        let stored = SharedMessageOnDisk {
            queue,
            original,
            copy,
        };
        self.open.lock().insert(address(&stored.copy), stored);
        entry
    }

    /// Returns whether the message of a delivery is on disk: either in the stored queue of the delivery's own session
    /// or, for a clean session in a shared subscription, in the queue [`SHARED_MESSAGES_ON_DISK_QUEUE_ID`].
    pub fn is_on_disk(&self, delivery: &Delivery) -> bool {
        delivery.stored || key(delivery).is_some_and(|key| self.open.lock().contains_key(&key))
    }

    /// If `delivery` is a clean session's in-memory copy of a message on disk, stops tracking that message and returns
    /// it. Call it when the delivery is taken away from a member of a shared subscription without an acknowledgement.
    pub fn take_original_of(&self, delivery: &Delivery) -> Option<SharedMessageOnDisk> {
        let key = key(delivery)?;
        self.open.lock().remove(&key)
    }

    /// Returns a function that tests, without taking a lock, whether a delivery was a clean session's in-memory copy of
    /// a message on disk at the time of this call.
    pub fn has_message_on_disk_predicate(&self) -> impl Fn(&Delivery) -> bool {
        let copies: HashSet<_> = self.open.lock().keys().copied().collect();
        move |delivery| key(delivery).is_some_and(|key| copies.contains(&key))
    }

    /// Stops tracking the shared subscription messages on disk whose in-memory copies were delivered or dropped.
    /// Returns the changes that delete these messages from the store.
    ///
    /// A copy counts as delivered or dropped once its clean session no longer holds a reference to it. Code that takes
    /// a delivery from a session in order to pass it on must therefore call
    /// [`SharedMessagesKeptOnDisk::take_original_of`] before it drops the copy.
    pub fn remove_delivered_messages(&self) -> Vec<Change<'static>> {
        let is_finished =
            |_: &usize, stored: &mut SharedMessageOnDisk| stored.copy.is_last_reference();
        let mut finished = Vec::from_iter(self.open.lock().extract_if(is_finished));
        // The oldest entries are removed first, because the store searches a queue from its oldest entry.
        finished.sort_unstable_by_key(|(_, stored)| stored.original.message.id());
        finished
            .into_iter()
            .map(|(_, stored)| stored.into_removal())
            .collect()
    }
}

impl SharedMessageOnDisk {
    /// Returns the change that removes the original from the store.
    pub fn into_removal(self) -> Change<'static> {
        Change::Dequeued {
            session: self.queue.id,
            entry: EntryKey::from_delivery(&self.original),
        }
    }

    /// Makes the message on disk available to the balancer, which offers it to other members of its shared
    /// subscription. Until one accepts it, the message waits in the in-memory part of the queue
    /// [`SHARED_MESSAGES_ON_DISK_QUEUE_ID`].
    pub fn requeue(self) {
        self.queue.put_back([self.original].into_iter());
    }
}

/// Returns whether a shared subscription message may stay on disk while a member with a clean session gets an in-memory
/// copy with `qos`. After a crash, the message on disk goes to a second member, which QoS 2 forbids [MQTT-4.8.2-5].
pub(crate) fn may_keep_original(message: &Message, qos: Qos) -> bool {
    qos.min(message.qos()) != Qos::ExactlyOnce
}

/// Returns the key for looking up in `SharedMessagesKeptOnDisk::open` whether `delivery` is a clean session's in-memory
/// copy of a message on disk. Returns `None` if the delivery's flags rule that out, so that callers needn't lock the
/// map for most deliveries.
fn key(delivery: &Delivery) -> Option<usize> {
    let message = &delivery.message;
    (!delivery.stored && message.is_held_until_durable()).then(|| address(message))
}

/// Returns the memory address of a message's content, which only the message and its clones share.
pub(crate) fn address(message: &Message) -> usize {
    message.topic_bytes().as_ptr().addr()
}
