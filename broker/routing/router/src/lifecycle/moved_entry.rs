//! Entries of a queue that moves to another node, and the key by which their duplicates are found.

use std::num::NonZeroU32;

use dunlin_codec::PacketId;
use dunlin_session::Delivery;

/// Entry in the queue of a session that moves to another node.
#[derive(Clone, Debug)]
pub enum MovedEntry {
    /// The message was not sent to the client yet.
    Pending(Delivery),
    /// The message was sent with this packet ID. After PUBREC, only the packet ID is left.
    Sent(PacketId, Option<Delivery>),
}

impl MovedEntry {
    /// Returns the message, unless the client has confirmed it.
    pub fn delivery(&self) -> Option<&Delivery> {
        match self {
            MovedEntry::Pending(delivery) => Some(delivery),
            MovedEntry::Sent(_, delivery) => delivery.as_ref(),
        }
    }

    pub(super) fn delivery_mut(&mut self) -> Option<&mut Delivery> {
        match self {
            MovedEntry::Pending(delivery) => Some(delivery),
            MovedEntry::Sent(_, delivery) => delivery.as_mut(),
        }
    }
}

/// Returns the bytes by which a message is recognized in the queues of a moving session on both its old and its new
/// node: the encoded provenance (acceptance time, serial number and publisher). Returns `None` for a message that can
/// be on only one of the nodes, because it belongs to a shared subscription or has no provenance.
pub(super) fn deduplication_key(delivery: &Delivery) -> Option<&[u8]> {
    let provenance = delivery.message.provenance();
    (delivery.group.is_none() && !provenance.is_empty()).then_some(provenance)
}

/// Returns the [`deduplication_key`] with each Subscription Identifier of a delivery, or with `None` if it has none. The
/// copies of a message enter a queue in memory one by one, so an export can contain only some of them.
pub(super) fn copy_keys(delivery: &Delivery) -> impl Iterator<Item = (&[u8], Option<NonZeroU32>)> {
    let key = deduplication_key(delivery);
    let identifiers = delivery.identifiers.as_slice();
    let positions = 0..identifiers.len().max(1);
    positions.filter_map(move |at| Some((key?, identifiers.get(at).copied())))
}
