//! Messages in the queue of a session.

use std::num::NonZeroU32;

use dunlin_codec::{PacketId, Qos};
use dunlin_session::{Delivery, Identifiers, Message, MessageId};

/// A message in the queue of a session.
#[derive(Clone, Debug)]
pub struct QueueEntry {
    /// ID of the message. `None` once the client has acknowledged the message with PUBREC.
    pub message: Option<MessageId>,
    pub identifiers: Identifiers,
    pub state: DeliveryState,
    /// QoS with which the message is delivered.
    pub qos: Qos,
    /// RETAIN flag with which the message is delivered.
    pub retain: bool,
    /// Shared subscription that the message has matched, as in [`Delivery::group`].
    pub group: Option<NonZeroU32>,
}

/// Progress of the delivery of a message to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryState {
    /// The message is in the tail of a [`Backlog`](crate::Backlog).
    Deferred,
    Pending,
    /// The message was sent with this packet ID. At QoS 1, this change is not synced immediately. After a crash, the
    /// latest messages may therefore appear as pending, and may get the same packet IDs again.
    Sent(PacketId),
    /// The client has acknowledged this packet ID with PUBREC.
    PubrecReceived(PacketId),
}

impl QueueEntry {
    /// Creates a queue entry for a message that was not sent yet.
    pub fn from_delivery(delivery: &Delivery) -> Self {
        QueueEntry {
            message: delivery.message.id(),
            identifiers: delivery.identifiers.clone(),
            state: DeliveryState::Pending,
            qos: delivery.qos,
            retain: delivery.retain,
            group: delivery.group,
        }
    }

    /// Returns the delivery of this entry's message. It is marked as unchecked, because the access rules may have changed
    /// since the message was queued.
    pub fn to_delivery(&self, message: Message) -> Delivery {
        Delivery {
            message,
            identifiers: self.identifiers.clone(),
            group: self.group,
            qos: self.qos,
            retain: self.retain,
            unchecked: true,
            stored: true,
        }
    }

    /// Approximate size of the queue entry in the log, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        ENTRY_BYTES + identifier_bytes(&self.identifiers)
    }

    /// Returns whether a key identifies this entry. An unknown shared subscription matches each known one.
    pub(crate) fn has_key(&self, key: EntryKey) -> bool {
        self.message == key.message && Delivery::may_be_same_group(self.group, key.group)
    }

    /// Whether the message was sent with QoS 2, and the client has not answered yet.
    pub(crate) fn awaits_pubrec(&self) -> bool {
        self.qos == Qos::ExactlyOnce && matches!(self.state, DeliveryState::Sent(_))
    }

    /// Whether the message is in flight with this packet ID.
    pub(crate) fn has_id(&self, id: PacketId) -> bool {
        self.state == DeliveryState::Sent(id) || self.state == DeliveryState::PubrecReceived(id)
    }
}

/// Identifies a message in the queue of a session. The copies of a message for different Subscription Identifiers have
/// the same key, and follow each other in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryKey {
    /// ID of the message in the store. `None` if the key was made from a message that was never stored; such a key
    /// matches no entry of the queue.
    pub message: Option<MessageId>,
    /// Shared subscription for which the message was queued, as in [`Delivery::group`]. A session may receive the same
    /// message through several subscriptions.
    pub group: Option<NonZeroU32>,
}

impl EntryKey {
    /// Returns the key with which a delivery is found in the queue of its session.
    pub fn from_delivery(delivery: &Delivery) -> Self {
        EntryKey {
            message: delivery.message.id(),
            group: delivery.group,
        }
    }
}

/// Approximate size of a queue entry, without its subscription identifiers.
const ENTRY_BYTES: u64 = 8;

/// Approximate size of subscription identifiers in the log, in bytes.
pub(crate) fn identifier_bytes(identifiers: &Identifiers) -> u64 {
    size_of_val(identifiers.as_slice()) as u64
}
