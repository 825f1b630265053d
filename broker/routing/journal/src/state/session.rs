//! Effect of the changes that concern a single session.

use dunlin_session::MessageId;

use crate::{Change, RecentTexts, SessionRecord};

/// Applies a change to a session. If the queue no longer needs a message afterwards, returns the ID of the message.
pub(super) fn apply(
    change: Change<'_>,
    record: &mut SessionRecord,
    identities: &mut RecentTexts,
) -> Option<MessageId> {
    match change {
        Change::SessionResumed { expiry, will, .. } => {
            record.expiry = expiry;
            record.set_disconnected_at(None);
            record.set_will(will.map(|will| Box::new(will.into_owned())));
        }
        Change::SessionDisconnected {
            at, expiry, will, ..
        } => {
            record.expiry = expiry;
            record.set_disconnected_at(Some(at));
            record.free_empty_buffers();
            if !will {
                record.set_will(None);
            }
        }
        Change::PacketIdsLost { .. } => record.has_lost_packet_ids = true,
        Change::WillCleared { .. } => record.set_will(None),
        Change::Identified { identity, .. } => record.set_identity(identities.share(&identity)),
        Change::Subscribed {
            filter,
            subscription,
            ..
        } => record.subscribe(filter, subscription),
        Change::Unsubscribed { filter, .. } => record.unsubscribe(&filter),
        Change::PublishReceived { packet_id, .. } => {
            record.mark_incoming_qos_2_id_in_use(packet_id)
        }
        Change::PubrelReceived { packet_id, .. } => record.release(packet_id),
        Change::Sent {
            entry, packet_id, ..
        } => record.send(entry, packet_id),
        Change::PubrecReceived { packet_id, .. } => return record.confirm(packet_id),
        Change::PubcompReceived { packet_id, .. } => return record.complete(packet_id),
        Change::Dequeued { entry, .. } => return record.dequeue(entry),
        // Other changes affect more than the state of a single session.
        _ => {}
    }
    None
}

#[cfg(test)]
mod tests {
    use dunlin_session::SessionId;
    use dunlin_time::WallTime;

    use super::*;
    use crate::{SubscriptionFlags, SubscriptionState};

    #[test]
    fn an_offline_session_has_no_spare_capacity() {
        let session = SessionId::new(0, 1);
        let mut record = SessionRecord::new("c".into(), 60, None);
        record.queue.reserve(4);
        let subscribed = Change::Subscribed {
            session,
            filter: "a".into(),
            subscription: SubscriptionState {
                flags: SubscriptionFlags::from_byte(1),
                identifier: None,
            },
        };
        let disconnected = Change::SessionDisconnected {
            session,
            at: WallTime(1),
            expiry: 60,
            will: false,
        };
        for change in [subscribed, disconnected] {
            apply(change, &mut record, &mut RecentTexts::default());
        }
        assert_eq!(record.subscriptions.len(), 1);
        assert_eq!(record.queue.capacity(), 0);
    }

    /// A larger record would take 160 bytes, the next size of the allocator.
    #[test]
    fn a_record_fits_into_128_bytes() {
        assert!(size_of::<SessionRecord>() <= 128);
    }
}
