//! Timestamps for connectors and webhooks while a cluster has nodes that don't know the provenance of messages.

use dunlin_session::{Delivery, Identifiers, Provenance, timestamp};

use super::capacity::Capacity;
use crate::sessions::session::{QueueOwner, Session};

/// Adds the time to a delivery if its subscription requests it, and the store can't keep the provenance of its message.
/// Call it before the delivery is queued or stored.
#[inline]
pub fn add_if_requested(session: &Session, delivery: &mut Delivery, capacity: &Capacity) {
    if delivery.identifiers.as_slice().first() == Some(&timestamp::REQUEST) {
        add(session, delivery, capacity);
    }
}

#[cold]
fn add(session: &Session, delivery: &mut Delivery, capacity: &Capacity) {
    // For other clients, the identifier has no special meaning.
    if session.owner() != QueueOwner::Bridge {
        return;
    }
    delivery.identifiers = match Provenance::decode(delivery.message.provenance()) {
        Some(_) if capacity.keeps_provenance() => Identifiers::None,
        Some(provenance) => timestamp::encode(provenance.accepted_ms),
        None => timestamp::encode(capacity.clock.system_ms()),
    };
}
