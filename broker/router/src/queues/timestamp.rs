//! Timestamps of the messages that are queued for connectors and webhooks.

use dunlin_session::{Delivery, timestamp};
use dunlin_time::Clock;

use crate::sessions::session::{QueueOwner, Session};

/// Adds the current time to a delivery if its subscription requests it. Call it before the delivery is queued or stored.
#[inline]
pub fn add_if_requested(session: &Session, delivery: &mut Delivery, clock: &Clock) {
    if delivery.identifiers.as_slice().first() == Some(&timestamp::REQUEST) {
        add(session, delivery, clock);
    }
}

#[cold]
fn add(session: &Session, delivery: &mut Delivery, clock: &Clock) {
    // For other clients, the identifier has no special meaning.
    if session.owner() == QueueOwner::Bridge {
        // The broker's wall-clock time ignores corrections of the system clock, so other systems can't use it.
        delivery.identifiers = timestamp::encode(clock.system_ms());
    }
}
