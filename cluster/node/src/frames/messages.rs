//! Frames on the channel for client messages: batches of messages, and their confirmations.

use std::num::{NonZeroU16, NonZeroU64};

use dunlin_codec::Qos;
use dunlin_meta::wire::{DecodeError, Reader, Wire, put_bytes};
use dunlin_meta::{Epoch, StoreId};
use dunlin_router::ports::MemberCounts;
use dunlin_router::{Partition, QueueFillLevel, Recipients, TenantUsage};
use dunlin_session::{MessageNumber, MessageParts, Provenance, SessionId};
use dunlin_time::WallTime;

use crate::frames::clients::{ClaimFrame, WILL_KINDS, WillFrame};
use crate::frames::decode;

/// Header of a batch of messages that is sent to another node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BatchHeader {
    /// Epoch of the sender: the period since the metadata log marked it as up.
    pub epoch: Epoch,
    /// Epoch of the receiver (the period since it was marked as up), as far as the sender knows.
    pub receiver_epoch: Epoch,
    /// Number of the sender's lane, an ordered sequence of batches. Despite the field's name, this is not a thread
    /// number: each sending thread has two lanes with different numbers.
    pub thread: u16,
    /// Position of the batch in its lane, counted from 1, or 0 if the batch needs no confirmation.
    pub batch_id: u64,
    /// Number of the batch's first [numbered](Envelope::is_numbered) message. The others follow without a gap. `None`
    /// before cluster version 7, and if the batch has no such message.
    pub first_message: Option<MessageNumber>,
}

const KIND_BATCH: u8 = 1;
const KIND_CONFIRMED: u8 = 2;
const KIND_BUSY: u8 = 3;
/// First byte of [`MessageFrame::Pause`].
const KIND_PAUSE: u8 = 4;
/// First byte of [`MessageFrame::Refuse`].
const KIND_REFUSE: u8 = 5;
/// First byte of [`MessageFrame::Members`].
const KIND_MEMBERS: u8 = 6;
/// First byte of [`MessageFrame::Usage`].
const KIND_USAGE: u8 = 7;
/// First byte of a [`MessageFrame::Refuse`] with a partition.
const KIND_REFUSE_PARTITION: u8 = 8;
/// First byte of a batch whose header ends with the number of its first message.
const KIND_NUMBERED_BATCH: u8 = 9;
/// First byte of [`MessageFrame::QueuesDelivered`].
const KIND_QUEUES_DELIVERED: u8 = 10;
const HAS_EXPIRY: u8 = 8;
const RETAIN: u8 = 4;
const HAS_SHARED_SUBSCRIPTION: u8 = 16;
/// Flag of a message whose encoding includes its provenance.
const HAS_PROVENANCE: u8 = 32;
const RETAINED_ONLY: u8 = 64;
/// Flag of a message that is delivered with RETAIN set, but that the receiving node doesn't store as a retained
/// message.
const RETAIN_FLAG_ONLY: u8 = 128;
/// Flags of a retained message whose stamp is followed by its store.
const RETAIN_WITH_STORE: u8 = RETAIN | RETAIN_FLAG_ONLY;

/// Store number in the session IDs of publishers on other nodes, so that these IDs match no session
/// on this node.
const REMOTE_STORE: u16 = u16::MAX;

impl BatchHeader {
    pub fn put(self, out: &mut Vec<u8>) {
        out.push(match self.first_message {
            None => KIND_BATCH,
            Some(_) => KIND_NUMBERED_BATCH,
        });
        self.epoch.put(out);
        self.receiver_epoch.put(out);
        self.thread.put(out);
        self.batch_id.put(out);
        if let Some(first) = self.first_message {
            first.sequence.get().put(out);
            first.position.put(out);
        }
    }

    /// Returns the number of the batch's next message, if it has one. Call it for each message, in order.
    #[inline]
    pub fn take_number(&mut self, qos: Qos, envelope: &Envelope<'_>) -> Option<MessageNumber> {
        let next = self.first_message.as_mut()?;
        envelope.is_numbered(qos).then(|| next.take())
    }
}

/// Frame on the channel for client messages between nodes.
pub(crate) enum MessageFrame<'f> {
    /// Batch of client messages: its header, and the encoded messages.
    Batch(BatchHeader, Reader<'f>),
    /// Reports that the node that sends this frame cannot take messages for this shared subscription, because none of
    /// the subscription's members is connected to it.
    Busy { subscription: &'f str },
    /// Asks publishers on the receiver to wait, because a queue on the sender has reached `level`. Without a level, they may
    /// continue.
    Pause {
        level: Option<QueueFillLevel>,
        publishers: Vec<SessionId>,
    },
    /// Asks the receiver to refuse messages that match these filters, because a queue on the sender is full.
    Refuse {
        filters: Vec<Box<str>>,
        partition: Option<Partition>,
    },
    /// Reports the members that shared subscriptions have on the sender.
    Members(Vec<(&'f str, MemberCounts)>),
    /// Frame about the ownership of client IDs.
    Claim(ClaimFrame),
    /// Frame about the wills of clients.
    Will(WillFrame),
    /// Usage of tenants in the sender's session store. A frame without tenants ends a report of
    /// all tenants.
    Usage {
        store: u16,
        tenants: Vec<(&'f str, TenantUsage)>,
    },
    /// Reports that other nodes have all messages that the sender's store has queued for them before an epoch.
    QueuesDelivered { store: StoreId, before: Epoch },
    /// Confirms that the sender has stored all batches up to this number in a lane (an ordered
    /// sequence of batches). `epoch` is the epoch of the receiver, which sent the batches.
    Confirmed {
        epoch: Epoch,
        thread: u16,
        number: u64,
    },
}

pub(crate) fn encode_confirmed(epoch: Epoch, thread: u16, number: u64) -> Vec<u8> {
    let mut out = vec![KIND_CONFIRMED];
    epoch.put(&mut out);
    thread.put(&mut out);
    number.put(&mut out);
    out
}

pub(crate) fn encode_queues_delivered(store: StoreId, before: Epoch) -> Vec<u8> {
    let mut out = vec![KIND_QUEUES_DELIVERED];
    store.put(&mut out);
    before.put(&mut out);
    out
}

pub(crate) fn encode_busy(subscription: &str) -> Vec<u8> {
    let mut out = vec![KIND_BUSY];
    put_bytes(subscription.as_bytes(), &mut out);
    out
}

/// Encodes a [`MessageFrame::Pause`]. `publishers` contains the numbers of their sessions on the receiver.
pub(crate) fn encode_pause(level: Option<QueueFillLevel>, publishers: &[u64]) -> Vec<u8> {
    let level = match level {
        None => 0,
        Some(QueueFillLevel::Full) => 1,
        Some(QueueFillLevel::Overflowing) => 2,
    };
    let mut out = vec![KIND_PAUSE, level];
    publishers.to_vec().put(&mut out);
    out
}

pub(crate) fn encode_refusal(filters: &[Box<str>], partition: Option<&Partition>) -> Vec<u8> {
    let mut out = Vec::new();
    if let Some(partition) = partition {
        out.push(KIND_REFUSE_PARTITION);
        put_bytes(partition.to_string().as_bytes(), &mut out);
    } else {
        out.push(KIND_REFUSE);
    }
    filters.to_vec().put(&mut out);
    out
}

pub(crate) fn encode_members(groups: &[(&str, MemberCounts)]) -> Vec<u8> {
    let mut out = vec![KIND_MEMBERS];
    for (subscription, counts) in groups {
        put_bytes(subscription.as_bytes(), &mut out);
        u64::from(counts.connected).put(&mut out);
        u64::from(counts.ready).put(&mut out);
    }
    out
}

pub(crate) fn encode_usage(store: u16, tenants: &[(&str, TenantUsage)]) -> Vec<u8> {
    let mut out = vec![KIND_USAGE];
    store.put(&mut out);
    for (name, usage) in tenants {
        put_bytes(name.as_bytes(), &mut out);
        usage.connections.put(&mut out);
        usage.sessions.put(&mut out);
        usage.queued_bytes.put(&mut out);
    }
    out
}

pub(crate) fn read_message_frame(frame: &[u8]) -> Result<MessageFrame<'_>, DecodeError> {
    let mut input = Reader(frame);
    match input.byte()? {
        kind @ (KIND_BATCH | KIND_NUMBERED_BATCH) => {
            let mut header = BatchHeader {
                epoch: input.read()?,
                receiver_epoch: input.read()?,
                thread: input.read()?,
                batch_id: input.read()?,
                first_message: None,
            };
            if kind == KIND_NUMBERED_BATCH {
                header.first_message = Some(MessageNumber {
                    sequence: NonZeroU64::new(input.read()?)
                        .ok_or(DecodeError("invalid sequence"))?,
                    position: input.read()?,
                });
            }
            Ok(MessageFrame::Batch(header, input))
        }
        KIND_BUSY => Ok(MessageFrame::Busy {
            subscription: input.text()?,
        }),
        KIND_PAUSE => {
            let level = match input.byte()? {
                0 => None,
                1 => Some(QueueFillLevel::Full),
                2 => Some(QueueFillLevel::Overflowing),
                _ => return Err(DecodeError("invalid fill level")),
            };
            let numbers: Vec<u64> = input.read()?;
            let publishers = numbers.into_iter().map(|number| SessionId::new(0, number));
            let publishers = publishers.collect();
            Ok(MessageFrame::Pause { level, publishers })
        }
        KIND_REFUSE => Ok(MessageFrame::Refuse {
            partition: None,
            filters: input.read()?,
        }),
        KIND_REFUSE_PARTITION => Ok(MessageFrame::Refuse {
            partition: Some(
                Partition::parse(input.text()?).ok_or(DecodeError("invalid partition"))?,
            ),
            filters: input.read()?,
        }),
        KIND_MEMBERS => {
            let count =
                |number: u64| u32::try_from(number).map_err(|_| DecodeError("too many members"));
            let mut groups = Vec::new();
            while !input.is_empty() {
                let subscription = input.text()?;
                let (connected, ready) = (count(input.read()?)?, count(input.read()?)?);
                groups.push((subscription, MemberCounts { connected, ready }));
            }
            Ok(MessageFrame::Members(groups))
        }
        KIND_USAGE => {
            let (store, mut tenants) = (input.read()?, Vec::new());
            while !input.is_empty() {
                let name = input.text()?;
                let usage = TenantUsage {
                    connections: input.read()?,
                    sessions: input.read()?,
                    queued_bytes: input.read()?,
                };
                tenants.push((name, usage));
            }
            Ok(MessageFrame::Usage { store, tenants })
        }
        KIND_QUEUES_DELIVERED => Ok(MessageFrame::QueuesDelivered {
            store: input.read()?,
            before: input.read()?,
        }),
        KIND_CONFIRMED => Ok(MessageFrame::Confirmed {
            epoch: input.read()?,
            thread: input.read()?,
            number: input.read()?,
        }),
        kind if WILL_KINDS.contains(&kind) => decode(frame).map(MessageFrame::Will),
        _ => decode(frame).map(MessageFrame::Claim),
    }
}

/// Additional data sent with a message to another node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Envelope<'f> {
    /// Stamp that orders the retained messages of a topic, so that the newest one wins. `None` if the message is not
    /// retained. A limit can prevent a message from being retained even if its RETAIN flag is set.
    pub stamp: Option<u64>,
    /// Session store that keeps a retained message on disk. Without one, the receiver records the message.
    pub stored_in: Option<NonZeroU16>,
    /// Shared subscription of which one member gets the message, and the number of nodes tried
    /// before that had no available member.
    pub shared: Option<(&'f str, u8)>,
    /// Sessions on the receiving node that get the message.
    pub recipients: Recipients,
}

impl Envelope<'_> {
    /// Returns whether a message with this QoS belongs to the numbered sequence of its lane.
    #[inline]
    pub fn is_numbered(&self, qos: Qos) -> bool {
        qos == Qos::AtLeastOnce && self.shared.is_none() && self.recipients == Recipients::All
    }
}

/// Appends a message to a batch for another node. The batch contains the remaining time until expiry instead of the
/// absolute time, because the nodes' clocks differ.
pub(crate) fn put_message(
    message: &MessageParts<'_>,
    envelope: Envelope<'_>,
    now: WallTime,
    out: &mut Vec<u8>,
) {
    let expiry = message.expires.map(|at| (at - now).as_millis() as u64);
    debug_assert!(
        envelope.stored_in.is_none() || envelope.stamp.is_some(),
        "only retained messages name a store"
    );
    let flags = message.qos as u8
        | (u8::from(envelope.stored_in.is_some()) * RETAIN_WITH_STORE)
        | (u8::from(envelope.stamp.is_some()) * RETAIN)
        | (u8::from(message.retain && envelope.stamp.is_none()) * RETAIN_FLAG_ONLY)
        | (u8::from(envelope.shared.is_some()) * HAS_SHARED_SUBSCRIPTION)
        | (u8::from(envelope.recipients == Recipients::RetainedOnly) * RETAINED_ONLY)
        | (u8::from(!message.provenance.is_empty()) * HAS_PROVENANCE)
        | (u8::from(expiry.is_some()) * HAS_EXPIRY);
    out.push(flags);
    message.publisher.get().put(out);
    envelope.stamp.iter().for_each(|stamp| stamp.put(out));
    if let Some(store) = envelope.stored_in {
        store.get().put(out);
    }
    if let Some((subscription, tries)) = envelope.shared {
        tries.put(out);
        put_bytes(subscription.as_bytes(), out);
    }
    expiry.iter().for_each(|left| left.put(out));
    let (properties, provenance) = message.expanded();
    if !provenance.is_empty() {
        put_bytes(provenance, out);
    }
    put_bytes(message.topic.as_bytes(), out);
    put_bytes(&properties, out);
    put_bytes(message.payload, out);
}

/// Reads a message and its additional data from a batch of another node.
pub(crate) fn read_message<'f>(
    input: &mut Reader<'f>,
    now: WallTime,
) -> Result<(MessageParts<'f>, Envelope<'f>), DecodeError> {
    let flags = input.byte()?;
    let publisher = SessionId::from_u64(input.read()?);
    let publisher = SessionId::new(REMOTE_STORE, publisher.number());
    let stamp = match flags & RETAIN {
        0 => None,
        _ => Some(input.read()?),
    };
    let stored_in = match flags & RETAIN_WITH_STORE {
        RETAIN_WITH_STORE => NonZeroU16::new(input.read()?),
        _ => None,
    };
    let shared = match flags & HAS_SHARED_SUBSCRIPTION {
        0 => None,
        _ => {
            let tries = input.byte()?;
            Some((input.text()?, tries))
        }
    };
    let expires = match flags & HAS_EXPIRY {
        0 => None,
        _ => Some(now + std::time::Duration::from_millis(input.read()?)),
    };
    let provenance = match flags & HAS_PROVENANCE {
        0 => &[][..],
        _ => input.bytes()?,
    };
    if provenance.len() > Provenance::MAX_BYTES {
        return Err(DecodeError("provenance is too long"));
    }
    if Provenance::has_source_mark(provenance) {
        return Err(DecodeError("provenance is invalid"));
    }
    let message = MessageParts {
        publisher,
        qos: Qos::from_u8(flags & 3).ok_or(DecodeError("invalid QoS"))?,
        retain: flags & (RETAIN | RETAIN_FLAG_ONLY) != 0,
        expires,
        topic: input.text()?,
        forwarded: input.bytes()?,
        provenance,
        payload: input.bytes()?,
    };
    let recipients = match flags & RETAINED_ONLY {
        0 => Recipients::All,
        _ => Recipients::RetainedOnly,
    };
    let envelope = Envelope {
        stamp,
        stored_in,
        shared,
        recipients,
    };
    Ok((message, envelope))
}
