//! Decodes the changes in a log record.

use std::borrow::Cow;

use dunlin_session::{MessageId, Provenance, SessionId};
use dunlin_time::{ClockReading, WallTime};

use super::kind;
use super::number::{RecordError, RecordReader};
use super::parts::*;
use crate::{
    Change, DeliveryState, ProgressChange, ReceivedRange, RetainedChange, SessionRecord, StreamName,
};

impl<'a> Change<'a> {
    /// Reads the next change of a record. `scratch` is a buffer that callers can reuse.
    ///
    /// # Errors
    /// The bytes are invalid, or a newer version has written a kind of change that this version doesn't know.
    pub fn read(reader: &mut RecordReader<'a>, scratch: &mut Vec<u8>) -> Result<Self, RecordError> {
        match reader.byte()? {
            kind @ (kind::PROVENANCE | kind::STAMP | kind::PUBLISHED | kind::MESSAGE_SNAPSHOT) => {
                Change::read_with_message(kind, reader, scratch)
            }
            kind::ENQUEUED => Ok(Change::Enqueued {
                message: read_message_id(reader)?,
                queued: read_queued(reader)?.into(),
            }),
            kind::DEFERRED => {
                let message = read_message_id(reader)?;
                let mut queued = read_queued(reader)?;
                for delivery in &mut queued {
                    delivery.entry.state = DeliveryState::Deferred;
                }
                let queued = queued.into();
                Ok(Change::Enqueued { message, queued })
            }
            kind::GROUPS => Change::read_with_groups(reader, scratch),
            kind::PAGE_DETAILS => Change::read_with_details(reader),
            kind::CLOCK => Ok(Change::Clock(ClockReading {
                wall: WallTime(reader.number()?),
                system_ms: reader.number()?,
            })),
            kind::STREAM_NAMED => Ok(Change::StreamNamed(StreamName(reader.number()?))),
            kind::NUMBERS_RECEIVED => Ok(Change::NumbersReceived {
                sequence: std::num::NonZeroU64::new(reader.number()?)
                    .ok_or(RecordError("invalid sequence"))?,
                range: ReceivedRange {
                    start: reader.number()?,
                    end: reader.number()?,
                },
            }),
            kind::RETAINED_CLEARED => Ok(Change::RetainedCleared {
                topic: reader.text()?.into(),
            }),
            kind => {
                let session = SessionId::from_u64(reader.number()?);
                Change::read_session_change(kind, session, reader)
            }
        }
    }

    /// Reads a change that contains a message, and the provenance and the stamp that may precede it.
    fn read_with_message(
        mut kind: u8,
        reader: &mut RecordReader<'a>,
        scratch: &mut Vec<u8>,
    ) -> Result<Self, RecordError> {
        let mut provenance = &[][..];
        let mut stamp = 0;
        if kind == kind::PROVENANCE {
            provenance = reader.bytes()?;
            kind = reader.byte()?;
            if provenance.len() > Provenance::MAX_BYTES {
                return Err(RecordError("provenance is too long"));
            }
        }
        if kind == kind::STAMP {
            stamp = reader.number()?;
            kind = reader.byte()?;
        }
        if !matches!(kind, kind::PUBLISHED | kind::MESSAGE_SNAPSHOT) {
            return Err(RecordError("provenance or stamp without a message"));
        }
        let message = read_message(reader, provenance, scratch)?;
        message.set_stamp(stamp);
        let message = Cow::Owned(message);
        if kind == kind::MESSAGE_SNAPSHOT {
            let retained = reader.byte()? != 0;
            return Ok(Change::MessageSnapshot { message, retained });
        }
        let retained = match reader.byte()? {
            0 => RetainedChange::Untouched,
            1 => RetainedChange::Set,
            2 => RetainedChange::Cleared,
            _ => return Err(RecordError("invalid retained flag")),
        };
        let queued = read_queued(reader)?.into();
        Ok(Change::Published {
            message,
            retained,
            queued,
        })
    }

    fn read_session_change(
        kind: u8,
        session: SessionId,
        reader: &mut RecordReader<'a>,
    ) -> Result<Self, RecordError> {
        Ok(match kind {
            kind::SESSION_CREATED => {
                let client_id = reader.text()?.into();
                let (expiry, will) = read_expiry_and_will(reader)?;
                Change::SessionCreated {
                    session,
                    client_id,
                    expiry,
                    will: will.map(Cow::Owned),
                }
            }
            kind::SESSION_RESUMED => {
                let (expiry, will) = read_expiry_and_will(reader)?;
                Change::SessionResumed {
                    session,
                    expiry,
                    will: will.map(Cow::Owned),
                }
            }
            kind::SESSION_DISCONNECTED => Change::SessionDisconnected {
                session,
                at: WallTime(reader.number()?),
                expiry: reader.number_as()?,
                will: reader.byte()? != 0,
            },
            kind::SESSION_ENDED => Change::SessionEnded { session },
            kind::SUBSCRIBED => {
                let (filter, subscription) = read_subscription(reader)?;
                Change::Subscribed {
                    session,
                    filter: filter.into(),
                    subscription,
                }
            }
            kind::IDENTIFIED => Change::Identified {
                session,
                identity: reader.text()?.into(),
            },
            kind::UNSUBSCRIBED => Change::Unsubscribed {
                session,
                filter: reader.text()?.into(),
            },
            kind::DEQUEUED => Change::Dequeued {
                session,
                entry: read_entry_key(reader)?,
            },
            kind::PACKET_IDS_LOST => Change::PacketIdsLost { session },
            kind::WILL_CLEARED => Change::WillCleared { session },
            kind::SESSION_SNAPSHOT => Change::SessionSnapshot {
                session,
                record: Cow::Owned(read_record(reader)?),
            },
            kind::PAGE_STORED | kind::PAGE_LOADED | kind::TAIL_LOADED => {
                return Change::read_backlog_change(kind, session, reader);
            }
            kind::NUMBERED..=kind::ARRIVALS_SET | kind::POSITIONED_IN_PARTITION => {
                Change::Progressed {
                    session,
                    change: ProgressChange::read(kind, reader)?,
                }
            }
            kind => return Change::read_qos_flow_change(kind, session, reader),
        })
    }

    /// Reads a change that belongs to a QoS 1 or QoS 2 message exchange.
    fn read_qos_flow_change(
        kind: u8,
        session: SessionId,
        reader: &mut RecordReader<'a>,
    ) -> Result<Self, RecordError> {
        if !matches!(kind, kind::PUBLISH_RECEIVED..=kind::PUBCOMP_RECEIVED) {
            return Err(RecordError("unknown kind of change"));
        }
        let packet_id = read_packet_id(reader)?;
        Ok(match kind {
            kind::PUBLISH_RECEIVED => Change::PublishReceived { session, packet_id },
            kind::PUBREL_RECEIVED => Change::PubrelReceived { session, packet_id },
            kind::SENT => Change::Sent {
                session,
                entry: read_entry_key(reader)?,
                packet_id,
            },
            kind::PUBREC_RECEIVED => Change::PubrecReceived { session, packet_id },
            _ => Change::PubcompReceived { session, packet_id },
        })
    }
}

fn read_record(reader: &mut RecordReader<'_>) -> Result<SessionRecord, RecordError> {
    let client_id = reader.text()?.into();
    let (expiry, will) = read_expiry_and_will(reader)?;
    let mut record = SessionRecord::new(client_id, expiry, will);
    record.set_disconnected_at(reader.number()?.checked_sub(1).map(WallTime));
    for _ in 0..reader.number()? {
        let (filter, subscription) = read_subscription(reader)?;
        record.subscriptions.push((filter.into(), subscription));
    }
    for _ in 0..reader.number()? {
        record.received.insert(read_packet_id(reader)?);
    }
    for _ in 0..reader.number()? {
        let message = MessageId::from_u64(reader.number()?);
        let mut entry = read_entry(reader)?;
        entry.message = message;
        entry.state = match reader.byte()? {
            0 => DeliveryState::Pending,
            1 => DeliveryState::Sent(read_packet_id(reader)?),
            2 => DeliveryState::PubrecReceived(read_packet_id(reader)?),
            _ => return Err(RecordError("invalid queue entry")),
        };
        record.queue.push_back(entry);
    }
    Ok(record)
}
