//! Encodes changes for a log record.

use std::borrow::Cow;

use dunlin_session::{Message, MessageId, SessionId};

use super::backlog::{put_details, put_ids, put_page};
use super::groups::{groups_outside_backlogs, put_groups};
use super::kind;
use super::number::{put_bytes, put_number};
use super::parts::*;
use crate::{Change, DeliveryState, QueuedDelivery, SessionRecord};

/// Writes the kind and session of a change.
fn put_session_change(out: &mut Vec<u8>, kind: u8, session: SessionId) {
    out.push(kind);
    put_number(out, session.get());
}

impl Change<'_> {
    /// Appends the encoded change to a record. A message must already have an ID, see
    /// [`StoreState::assign_message_ids`](crate::StoreState::assign_message_ids).
    pub fn write(&self, out: &mut Vec<u8>) {
        match self {
            Change::Published {
                message,
                retained,
                queued,
            } => {
                put_groups(out, groups_outside_backlogs(queued));
                put_prefixes(out, message);
                out.push(kind::PUBLISHED);
                put_number(out, message.id().map_or(0, MessageId::get));
                put_message(out, message);
                out.push(*retained as u8);
                put_queued(out, message.id(), queued);
            }
            Change::Enqueued { message, queued } => {
                put_groups(out, groups_outside_backlogs(queued));
                out.push(kind::ENQUEUED);
                put_number(out, message.get());
                put_queued(out, Some(*message), queued);
            }
            Change::MessageSnapshot { message, retained } => {
                put_prefixes(out, message);
                out.push(kind::MESSAGE_SNAPSHOT);
                put_number(out, message.id().map_or(0, MessageId::get));
                put_message(out, message);
                out.push((*retained).into());
            }
            Change::RetainedCleared { topic } => {
                out.push(kind::RETAINED_CLEARED);
                put_bytes(out, topic.as_bytes());
            }
            Change::Clock(reading) => {
                out.push(kind::CLOCK);
                put_number(out, reading.wall.0);
                put_number(out, reading.system_ms);
            }
            Change::StreamNamed(name) => {
                out.push(kind::STREAM_NAMED);
                put_number(out, name.0);
            }
            Change::NumbersReceived { sequence, range } => {
                out.push(kind::NUMBERS_RECEIVED);
                put_number(out, sequence.get());
                put_number(out, range.start);
                put_number(out, range.end);
            }
            change => change.write_session_change(out),
        }
    }

    fn write_session_change(&self, out: &mut Vec<u8>) {
        match self {
            Change::SessionCreated {
                session,
                client_id,
                expiry,
                will,
            } => {
                put_session_change(out, kind::SESSION_CREATED, *session);
                put_bytes(out, client_id.as_bytes());
                put_expiry_and_will(out, *expiry, will.as_deref());
            }
            Change::SessionResumed {
                session,
                expiry,
                will,
            } => {
                put_session_change(out, kind::SESSION_RESUMED, *session);
                put_expiry_and_will(out, *expiry, will.as_deref());
            }
            Change::SessionDisconnected {
                session,
                at,
                expiry,
                will,
            } => {
                put_session_change(out, kind::SESSION_DISCONNECTED, *session);
                put_number(out, at.0);
                put_number(out, (*expiry).into());
                out.push((*will).into());
            }
            Change::SessionEnded { session } => {
                put_session_change(out, kind::SESSION_ENDED, *session)
            }
            Change::Subscribed {
                session,
                filter,
                subscription,
            } => {
                put_session_change(out, kind::SUBSCRIBED, *session);
                put_subscription(out, filter, subscription);
            }
            Change::Identified { session, identity } => {
                put_client_identity_change(out, *session, identity);
            }
            Change::Unsubscribed { session, filter } => {
                put_session_change(out, kind::UNSUBSCRIBED, *session);
                put_bytes(out, filter.as_bytes());
            }
            Change::WillCleared { session } => {
                put_session_change(out, kind::WILL_CLEARED, *session)
            }
            Change::PacketIdsLost { session } => {
                put_session_change(out, kind::PACKET_IDS_LOST, *session)
            }
            Change::SessionSnapshot { session, record } => {
                put_snapshot_start(out, *session, record);
                for (at, page) in record.pages().enumerate() {
                    Change::page_inserted(*session, at, page).write(out);
                }
                put_snapshot_end(out, *session, record);
            }
            Change::Progressed { session, change } => change.write(*session, out),
            Change::PageStored {
                session,
                replaced,
                from_tail,
                page,
            } => {
                if let Some(page) = page {
                    put_details(out, page);
                }
                put_session_change(out, kind::PAGE_STORED, *session);
                put_number(out, replaced.start as u64);
                put_number(out, replaced.len() as u64);
                put_ids(out, from_tail);
                out.push(page.is_some().into());
                if let Some(page) = page {
                    put_page(out, page);
                }
            }
            Change::PageLoaded {
                session,
                loaded,
                entries,
                ..
            } => {
                put_groups(out, entries.iter().filter_map(|entry| entry.group));
                put_details(out, &loaded.page);
                put_session_change(out, kind::PAGE_LOADED, *session);
                put_page(out, &loaded.page);
                put_number(out, loaded.first.get());
                let ids: Vec<_> = entries.iter().filter_map(|entry| entry.message).collect();
                put_ids(out, &ids);
                for entry in entries {
                    put_entry(out, entry);
                }
            }
            Change::TailLoaded { session, messages } => {
                put_session_change(out, kind::TAIL_LOADED, *session);
                put_ids(out, messages);
            }
            change => change.write_qos_flow_change(out),
        }
    }

    /// Writes a change that belongs to a QoS 1 or QoS 2 message exchange, or that removes a message from a queue.
    fn write_qos_flow_change(&self, out: &mut Vec<u8>) {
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
        put_groups(out, key.iter().filter_map(|key| key.group));
        put_session_change(out, kind, *session);
        if let Some(packet_id) = packet_id {
            put_number(out, packet_id.get().into());
        }
        if let Some(key) = key {
            put_entry_key(out, key);
        }
    }
}

/// Writes the part of a snapshot that precedes the pages.
pub(super) fn put_snapshot_start(out: &mut Vec<u8>, session: SessionId, record: &SessionRecord) {
    let groups = record.queue.iter().filter_map(|entry| entry.group);
    put_groups(out, groups);
    put_session_change(out, kind::SESSION_SNAPSHOT, session);
    put_record(out, record);
    if let Some(identity) = &record.identity {
        put_client_identity_change(out, session, identity);
    }
    if record.has_lost_packet_ids {
        Change::PacketIdsLost { session }.write(out);
    }
}

/// Writes the part of a snapshot that follows the pages.
pub(super) fn put_snapshot_end(out: &mut Vec<u8>, session: SessionId, record: &SessionRecord) {
    for entry in record.backlog.iter().flat_map(|backlog| &backlog.tail) {
        if let Some(message) = entry.message {
            let entry = entry.clone();
            let delivery = [QueuedDelivery { session, entry }];
            let queued = Cow::Borrowed(&delivery[..]);
            Change::Enqueued { message, queued }.write(out);
        }
    }
    for change in record
        .progress
        .iter()
        .flat_map(|progress| progress.changes())
    {
        change.write(session, out);
    }
}

fn put_client_identity_change(out: &mut Vec<u8>, session: SessionId, identity: &str) {
    put_session_change(out, kind::IDENTIFIED, session);
    put_bytes(out, identity.as_bytes());
}

/// Writes the provenance and the stamp of a message, which precede the change that contains the message.
fn put_prefixes(out: &mut Vec<u8>, message: &Message) {
    if !message.provenance().is_empty() {
        out.push(kind::PROVENANCE);
        put_bytes(out, message.provenance());
    }
    if message.stamp() > 0 {
        out.push(kind::STAMP);
        put_number(out, message.stamp());
    }
}

/// Writes the fields of a `SESSION_SNAPSHOT`.
fn put_record(out: &mut Vec<u8>, record: &SessionRecord) {
    put_bytes(out, record.client_id.as_bytes());
    put_expiry_and_will(out, record.expiry, record.will.as_deref());
    put_number(
        out,
        record
            .disconnected_at()
            .map_or(0, |at| at.0.saturating_add(1)),
    );
    put_number(out, record.subscriptions.len() as u64);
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
