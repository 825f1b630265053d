//! Encodes changes for a log record.

use std::borrow::Cow;

use dunlin_codec::PacketId;
use dunlin_session::{Message, MessageId, SessionId};

use super::backlog::put_details;
use super::groups::{groups_outside_backlogs, put_groups};
use super::number::{put_bytes, put_number};
use super::parts::*;
use super::{FormatVersion, kind};
use crate::{Change, DeliveryState, QueuedDelivery, SessionRecord};

/// Writes the first byte of a change, which tells its kind. The format version must support this kind of change.
fn put_kind(out: &mut Vec<u8>, format: FormatVersion, kind: u8) {
    debug_assert!(
        format.supports(kind),
        "{format:?} doesn't support change kind {kind}"
    );
    out.push(kind);
}

/// Writes the kind and session of a change, and the packet ID if there is one.
fn put_session_change(
    out: &mut Vec<u8>,
    format: FormatVersion,
    kind: u8,
    session: SessionId,
    packet_id: Option<PacketId>,
) {
    put_kind(out, format, kind);
    put_number(out, session.get());
    if let Some(packet_id) = packet_id {
        put_number(out, packet_id.get().into());
    }
}

impl Change<'_> {
    /// Appends the encoded change to a record. A message must already have an ID, see
    /// [`StoreState::assign_message_ids`](crate::StoreState::assign_message_ids).
    pub fn write(&self, format: FormatVersion, out: &mut Vec<u8>) {
        match self {
            Change::Published {
                message,
                retained,
                queued,
            } => {
                put_groups(out, format, groups_outside_backlogs(queued));
                put_prefixes(out, format, message);
                put_kind(out, format, kind::PUBLISHED);
                put_number(out, message.id().map_or(0, MessageId::get));
                put_message(out, message);
                out.push(*retained as u8);
                put_queued(out, format, message.id(), queued);
            }
            Change::Enqueued { message, queued } => {
                put_groups(out, format, groups_outside_backlogs(queued));
                put_kind(out, format, kind::ENQUEUED);
                put_number(out, message.get());
                put_queued(out, format, Some(*message), queued);
            }
            Change::MessageSnapshot { message, retained } => {
                put_prefixes(out, format, message);
                put_kind(out, format, kind::MESSAGE_SNAPSHOT);
                put_number(out, message.id().map_or(0, MessageId::get));
                put_message(out, message);
                out.push((*retained).into());
            }
            Change::RetainedCleared { topic } => {
                put_kind(out, format, kind::RETAINED_CLEARED);
                put_bytes(out, topic.as_bytes());
            }
            Change::Clock(reading) => {
                put_kind(out, format, kind::CLOCK);
                put_number(out, reading.wall.0);
                put_number(out, reading.system_ms);
            }
            Change::StreamNamed(name) => {
                if format.supports(kind::STREAM_NAMED) {
                    put_kind(out, format, kind::STREAM_NAMED);
                    put_number(out, name.0);
                }
            }
            change => change.write_session_change(format, out),
        }
    }

    fn write_session_change(&self, format: FormatVersion, out: &mut Vec<u8>) {
        match self {
            Change::SessionCreated {
                session,
                client_id,
                expiry,
                will,
            } => {
                put_session_change(out, format, kind::SESSION_CREATED, *session, None);
                put_bytes(out, client_id.as_bytes());
                put_expiry_and_will(out, *expiry, will.as_deref());
            }
            Change::SessionResumed {
                session,
                expiry,
                will,
            } => {
                put_session_change(out, format, kind::SESSION_RESUMED, *session, None);
                put_expiry_and_will(out, *expiry, will.as_deref());
            }
            Change::SessionDisconnected {
                session,
                at,
                expiry,
                will,
            } => {
                put_session_change(out, format, kind::SESSION_DISCONNECTED, *session, None);
                put_number(out, at.0);
                put_number(out, (*expiry).into());
                out.push((*will).into());
            }
            Change::SessionEnded { session } => {
                put_session_change(out, format, kind::SESSION_ENDED, *session, None)
            }
            Change::Subscribed {
                session,
                filter,
                subscription,
            } => {
                put_session_change(out, format, kind::SUBSCRIBED, *session, None);
                put_subscription(out, filter, subscription);
            }
            Change::Identified { session, identity } if format.supports(kind::IDENTIFIED) => {
                put_client_identity_change(out, format, *session, identity);
            }
            Change::Identified { session, identity } => {
                put_session_change(out, format, kind::SUBSCRIBED, *session, None);
                put_identity(out, identity);
            }
            Change::Unsubscribed { session, filter } => {
                put_session_change(out, format, kind::UNSUBSCRIBED, *session, None);
                put_bytes(out, filter.as_bytes());
            }
            Change::WillCleared { session } => {
                put_session_change(out, format, kind::WILL_CLEARED, *session, None)
            }
            Change::PacketIdsLost { session } if format.supports(kind::PACKET_IDS_LOST) => {
                put_session_change(out, format, kind::PACKET_IDS_LOST, *session, None)
            }
            // Older format versions cannot record lost packet IDs, so the change is left out.
            Change::PacketIdsLost { .. } => {}
            Change::SessionSnapshot { session, record } => {
                put_snapshot_start(out, format, *session, record);
                let pages = record
                    .backlog
                    .iter()
                    .flat_map(|backlog| backlog.pages.iter());
                for (at, page) in pages.enumerate() {
                    let stored = Change::PageStored {
                        session: *session,
                        replaced: at..at,
                        from_tail: Vec::new(),
                        page: Some(page.clone()),
                    };
                    stored.write(format, out);
                }
                put_snapshot_end(out, format, *session, record);
            }
            Change::Progressed { session, change } => {
                debug_assert!(
                    format.has_backlogs(),
                    "{format:?} has no queues and streams"
                );
                change.write(*session, format, out);
            }
            Change::PageStored { session, page, .. } => {
                if let Some(page) = page {
                    put_details(out, format, page);
                }
                put_session_change(out, format, kind::PAGE_STORED, *session, None);
                self.write_backlog_change(out);
            }
            Change::PageLoaded {
                session,
                loaded,
                entries,
                ..
            } => {
                put_groups(out, format, entries.iter().filter_map(|entry| entry.group));
                put_details(out, format, &loaded.page);
                put_session_change(out, format, kind::PAGE_LOADED, *session, None);
                self.write_backlog_change(out);
            }
            Change::TailLoaded { session, .. } => {
                put_session_change(out, format, kind::TAIL_LOADED, *session, None);
                self.write_backlog_change(out);
            }
            change => change.write_qos_flow_change(format, out),
        }
    }

    /// Writes a change that belongs to a QoS 1 or QoS 2 message exchange, or that removes a message from a queue.
    fn write_qos_flow_change(&self, format: FormatVersion, out: &mut Vec<u8>) {
        let (kind, session, packet_id) = match self {
            Change::PublishReceived { session, packet_id } => {
                (kind::PUBLISH_RECEIVED, session, Some(*packet_id))
            }
            Change::PubrelReceived { session, packet_id } => {
                (kind::PUBREL_RECEIVED, session, Some(*packet_id))
            }
            Change::PubrecReceived { session, packet_id } => {
                (kind::PUBREC_RECEIVED, session, Some(*packet_id))
            }
            Change::PubcompReceived { session, packet_id } => {
                (kind::PUBCOMP_RECEIVED, session, Some(*packet_id))
            }
            Change::Sent {
                session, packet_id, ..
            } => (kind::SENT, session, Some(*packet_id)),
            Change::Dequeued { session, .. } => (kind::DEQUEUED, session, None),
            // The functions that call this one handle all other changes.
            _ => return,
        };
        let key = match self {
            Change::Sent { entry, .. } | Change::Dequeued { entry, .. } => Some(*entry),
            _ => None,
        };
        put_groups(out, format, key.iter().filter_map(|key| key.group));
        put_session_change(out, format, kind, *session, packet_id);
        if let Some(key) = key {
            put_entry_key(out, key);
        }
    }
}

/// Writes the part of a snapshot that precedes the pages.
pub(super) fn put_snapshot_start(
    out: &mut Vec<u8>,
    format: FormatVersion,
    session: SessionId,
    record: &SessionRecord,
) {
    let groups = record.queue.iter().filter_map(|entry| entry.group);
    put_groups(out, format, groups);
    put_session_change(out, format, kind::SESSION_SNAPSHOT, session, None);
    let (old_form, own_kind) = match record.identity.as_deref() {
        identity if format.supports(kind::IDENTIFIED) => (None, identity),
        identity => (identity, None),
    };
    put_record(out, record, old_form);
    if let Some(identity) = own_kind {
        put_client_identity_change(out, format, session, identity);
    }
    if record.has_lost_packet_ids {
        Change::PacketIdsLost { session }.write(format, out);
    }
}

/// Writes the part of a snapshot that follows the pages.
pub(super) fn put_snapshot_end(
    out: &mut Vec<u8>,
    format: FormatVersion,
    session: SessionId,
    record: &SessionRecord,
) {
    for entry in record.backlog.iter().flat_map(|backlog| &backlog.tail) {
        if let Some(message) = entry.message {
            let entry = entry.clone();
            let delivery = [QueuedDelivery { session, entry }];
            let queued = Cow::Borrowed(&delivery[..]);
            Change::Enqueued { message, queued }.write(format, out);
        }
    }
    for change in record
        .progress
        .iter()
        .flat_map(|progress| progress.changes())
    {
        change.write(session, format, out);
    }
}

fn put_client_identity_change(
    out: &mut Vec<u8>,
    format: FormatVersion,
    session: SessionId,
    identity: &str,
) {
    put_session_change(out, format, kind::IDENTIFIED, session, None);
    put_bytes(out, identity.as_bytes());
}

/// Writes the provenance and the stamp of a message, which precede the change that contains the message.
fn put_prefixes(out: &mut Vec<u8>, format: FormatVersion, message: &Message) {
    if format.has_provenance() && !message.provenance().is_empty() {
        put_kind(out, format, kind::PROVENANCE);
        put_bytes(out, message.provenance());
    }
    if message.stamp() > 0 {
        put_kind(out, format, kind::STAMP);
        put_number(out, message.stamp());
    }
}

/// Writes the state of a session. `identity` is the client's encoded identity if the format is too old to have a field
/// for it. It is then stored as a pseudo-subscription with a reserved topic filter.
fn put_record(out: &mut Vec<u8>, record: &SessionRecord, identity: Option<&str>) {
    put_bytes(out, record.client_id.as_bytes());
    put_expiry_and_will(out, record.expiry, record.will.as_deref());
    put_number(
        out,
        record
            .disconnected_at()
            .map_or(0, |at| at.0.saturating_add(1)),
    );
    let identities = u64::from(identity.is_some());
    put_number(out, identities + record.subscriptions.len() as u64);
    // Subscriptions are written sorted by filter. The client's identity is stored as a pseudo-subscription whose filter
    // sorts before all valid filters, so it must be written first.
    if let Some(identity) = identity {
        put_identity(out, identity);
    }
    for (filter, subscription) in &record.subscriptions {
        put_subscription(out, filter, subscription);
    }
    put_number(out, record.received.len() as u64);
    for id in &record.received {
        put_number(out, id.get().into());
    }
    put_number(out, record.queue.len() as u64);
    for entry in &record.queue {
        put_number(out, entry.message.map_or(0, MessageId::get));
        put_entry(out, entry);
        let (flow, packet_id) = match entry.state {
            DeliveryState::Deferred | DeliveryState::Pending => (0, None),
            DeliveryState::Sent(id) => (1, Some(id)),
            DeliveryState::PubrecReceived(id) => (2, Some(id)),
        };
        out.push(flow);
        if let Some(id) = packet_id {
            put_number(out, id.get().into());
        }
    }
}
