//! Encodes and decodes fields that several kinds of change have in common.

use std::num::NonZeroU32;

use dunlin_codec::{PacketId, Qos};
use dunlin_session::{Delivery, Message, MessageId, MessageParts, Provenance, SessionId, Will};
use dunlin_time::WallTime;

use super::groups::put_groups;
use super::kind;
use super::number::{RecordError, RecordReader, put_bytes, put_number};
use crate::{
    DeliveryState, EntryKey, QueueEntry, QueuedDelivery, SubscriptionFlags, SubscriptionState,
};

pub(super) fn put_expiry_and_will(out: &mut Vec<u8>, expiry: u32, will: Option<&Will>) {
    put_number(out, expiry.into());
    let Some(will) = will else {
        return out.push(0);
    };
    out.push(1);
    put_number(out, will.delay.as_secs());
    put_number(out, will.expiry.map_or(0, |seconds| u64::from(seconds) + 1));
    out.push(will.qos as u8 | u8::from(will.retain) << 2);
    put_bytes(out, will.topic.as_bytes());
    put_bytes(out, &will.forwarded);
    put_bytes(out, &will.payload);
}

type ExpiryAndWill = (u32, Option<Will>);

pub(super) fn read_expiry_and_will(
    reader: &mut RecordReader<'_>,
) -> Result<ExpiryAndWill, RecordError> {
    let expiry = reader.number_as()?;
    if reader.byte()? == 0 {
        return Ok((expiry, None));
    }
    let delay = std::time::Duration::from_secs(reader.number()?);
    let will_expiry = match reader.number()?.checked_sub(1) {
        Some(seconds) => {
            Some(u32::try_from(seconds).map_err(|_| RecordError("invalid will expiry"))?)
        }
        None => None,
    };
    let flags = reader.byte()?;
    let will = Will {
        delay,
        expiry: will_expiry,
        qos: read_qos(flags)?,
        retain: flags & 4 != 0,
        topic: reader.text()?.into(),
        forwarded: reader.bytes()?.into(),
        payload: reader.bytes()?.into(),
    };
    Ok((expiry, Some(will)))
}

pub(super) fn put_subscription(out: &mut Vec<u8>, filter: &str, subscription: &SubscriptionState) {
    put_bytes(out, filter.as_bytes());
    out.push(subscription.flags.to_byte());
    let identifier = subscription.identifier.map_or(0, NonZeroU32::get);
    put_number(out, identifier.into());
}

pub(super) fn read_subscription<'a>(
    reader: &mut RecordReader<'a>,
) -> Result<(&'a str, SubscriptionState), RecordError> {
    let filter = reader.text()?;
    let subscription = SubscriptionState {
        flags: SubscriptionFlags::from_byte(reader.byte()?),
        identifier: NonZeroU32::new(reader.number_as()?),
    };
    Ok((filter, subscription))
}

pub(super) fn put_entry_key(out: &mut Vec<u8>, key: EntryKey) {
    put_number(out, key.message.map_or(0, MessageId::get));
    out.push(key.group.is_some().into());
}

pub(super) fn read_entry_key(reader: &mut RecordReader<'_>) -> Result<EntryKey, RecordError> {
    Ok(EntryKey {
        message: MessageId::from_u64(reader.number()?),
        group: (reader.byte()? != 0).then_some(Delivery::UNKNOWN_GROUP),
    })
}

pub(super) fn put_message(out: &mut Vec<u8>, message: &Message) {
    put_number(out, message.publisher().get());
    out.push(message.qos() as u8 | u8::from(message.retain()) << 2);
    put_number(
        out,
        message.expires().map_or(0, |at| at.0.saturating_add(1)),
    );
    put_bytes(out, message.topic_bytes());
    put_bytes(out, &message.expanded_properties());
    put_bytes(out, message.payload());
}

/// Reads a message, starting with its ID.
pub(super) fn read_message(
    reader: &mut RecordReader<'_>,
    provenance: &[u8],
    scratch: &mut Vec<u8>,
) -> Result<Message, RecordError> {
    let id = read_message_id(reader)?;
    let message = read_content(reader, provenance, scratch)?;
    message.set_id(id);
    Ok(message)
}

/// Reads the content of a message, as encoded by [`put_message`].
pub(super) fn read_content(
    reader: &mut RecordReader<'_>,
    provenance: &[u8],
    scratch: &mut Vec<u8>,
) -> Result<Message, RecordError> {
    let publisher = SessionId::from_u64(reader.number()?);
    let flags = reader.byte()?;
    let expires = reader.number()?.checked_sub(1).map(WallTime);
    let topic = reader.text()?;
    if topic.len() > usize::from(u16::MAX) {
        return Err(RecordError("topic is too long"));
    }
    if Provenance::has_source_mark(provenance) {
        return Err(RecordError("provenance is invalid"));
    }
    let parts = MessageParts {
        publisher,
        qos: read_qos(flags)?,
        retain: flags & 4 != 0,
        expires,
        topic,
        forwarded: reader.bytes()?,
        provenance,
        payload: reader.bytes()?,
    };
    Ok(Message::new(parts, scratch))
}

pub(super) fn read_message_id(reader: &mut RecordReader<'_>) -> Result<MessageId, RecordError> {
    MessageId::from_u64(reader.number()?).ok_or(RecordError("message has no ID"))
}

/// Maximum capacity reserved for a list before its elements are read, because its encoded length may be invalid.
const MAX_PREALLOCATED_LIST_ELEMENTS: u64 = 1024;

/// Writes the sessions for which a message is queued, as the last field of a `Published` or `Enqueued` change. Sessions
/// that get the message in their backlog (the part of a long queue that goes to disk) are left out of this field, and
/// written after it as a separate `DEFERRED` change.
pub(super) fn put_queued(out: &mut Vec<u8>, message: Option<MessageId>, queued: &[QueuedDelivery]) {
    let deferred = || queued.iter().filter(|delivery| delivery.goes_to_backlog());
    let count = deferred().count();
    put_number(out, (queued.len() - count) as u64);
    for delivery in queued.iter().filter(|delivery| !delivery.goes_to_backlog()) {
        put_queued_delivery(out, delivery);
    }
    if count > 0 {
        let groups = deferred().filter_map(|delivery| delivery.entry.group);
        put_groups(out, groups);
        put_backlog_change_header(out, message, count);
        for delivery in deferred() {
            put_queued_delivery(out, delivery);
        }
    }
}

/// Writes the start of a change that adds a message to `count` backlogs.
pub(super) fn put_backlog_change_header(
    out: &mut Vec<u8>,
    message: Option<MessageId>,
    count: usize,
) {
    out.push(kind::DEFERRED);
    put_number(out, message.map_or(0, MessageId::get));
    put_number(out, count as u64);
}

pub(super) fn put_queued_delivery(out: &mut Vec<u8>, queued: &QueuedDelivery) {
    put_number(out, queued.session.get());
    put_entry(out, &queued.entry);
}

pub(super) fn read_queued(
    reader: &mut RecordReader<'_>,
) -> Result<Vec<QueuedDelivery>, RecordError> {
    let count = reader.number()?;
    let mut queued = Vec::with_capacity(count.min(MAX_PREALLOCATED_LIST_ELEMENTS) as usize);
    for _ in 0..count {
        let session = SessionId::from_u64(reader.number()?);
        let entry = read_entry(reader)?;
        queued.push(QueuedDelivery { session, entry });
    }
    Ok(queued)
}

const RETAIN: u8 = 4;
const SHARED: u8 = 8;

pub(super) fn put_entry(out: &mut Vec<u8>, entry: &QueueEntry) {
    let flags = (u8::from(entry.retain) * RETAIN) | (u8::from(entry.group.is_some()) * SHARED);
    out.push(entry.qos as u8 | flags);
    let identifiers = entry.identifiers.as_slice();
    put_number(out, identifiers.len() as u64);
    for identifier in identifiers {
        put_number(out, identifier.get().into());
    }
}

/// Reads the delivery options of a queued message. The result has no message ID and counts as not sent yet.
pub(super) fn read_entry(reader: &mut RecordReader<'_>) -> Result<QueueEntry, RecordError> {
    let flags = reader.byte()?;
    let mut identifiers = Vec::new();
    for _ in 0..reader.number()? {
        identifiers.push(
            NonZeroU32::new(reader.number_as()?)
                .ok_or(RecordError("invalid subscription identifier"))?,
        );
    }
    Ok(QueueEntry {
        message: None,
        identifiers: identifiers.into(),
        state: DeliveryState::Pending,
        qos: read_qos(flags)?,
        retain: flags & RETAIN != 0,
        group: (flags & SHARED != 0).then_some(Delivery::UNKNOWN_GROUP),
    })
}

pub(super) fn read_qos(flags: u8) -> Result<Qos, RecordError> {
    Qos::from_u8(flags & 3).ok_or(RecordError("invalid QoS"))
}

pub(super) fn read_packet_id(reader: &mut RecordReader<'_>) -> Result<PacketId, RecordError> {
    PacketId::new(reader.number_as()?).ok_or(RecordError("invalid packet ID"))
}
