//! Encoding of the frames of a link between two nodes.
//!
//! A frame starts with its kind. Numbers are big-endian. Texts and byte strings follow their length in four bytes. Rare frames
//! contain JSON.

#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::{Buf, BufMut, TryGetError};
use dunlin_codec::Qos;
use dunlin_journal::Cursor;
use dunlin_session::{Message, MessageParts, Provenance, SessionId};
use dunlin_time::WallTime;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::definition::FeedId;
use crate::link::{
    Answer, ClientProgress, Consumer, FrameToConsumer, Item, Opened, Outcome, Request,
};

/// Publisher of messages from another node. It matches no session.
const REMOTE_PUBLISHER: SessionId = SessionId::new(u16::MAX, 0);

/// Kind of frame with [`Consumer::tenant`], followed by the consumer's request.
const TENANT_REQUEST: u8 = 6;

/// Last byte of a frame with [`Consumer::wants_expired`] or [`Opened::has_expired`]. Release 0.5.0 doesn't read that far.
const WITH_EXPIRED: u8 = 1;

/// Kind of frame with messages that each follow their [`Item::is_expired`]. Only a reader with
/// [`Consumer::wants_expired`] gets it, so release 0.5.0 never does.
const MESSAGES_WITH_EXPIRED: u8 = 9;

/// Error for bytes that this release cannot decode as a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "another node has sent invalid data for a queue or stream, closing the channel to that node"
)]
pub(crate) struct InvalidFrame;

impl From<TryGetError> for InvalidFrame {
    fn from(_: TryGetError) -> Self {
        InvalidFrame
    }
}

/// Frame of a link. Nodes have different clocks, so expiries are sent relative to `now`.
pub(crate) trait Frame: Sized {
    fn put(&self, now: WallTime, out: &mut Vec<u8>);
    fn get(now: WallTime, input: &mut &[u8]) -> Result<Self, InvalidFrame>;
}

impl Frame for (FeedId, Request) {
    fn put(&self, _: WallTime, out: &mut Vec<u8>) {
        if let Request::Consume(consumer, _) | Request::Read(consumer, _) = &self.1
            && let Some(tenant) = &consumer.tenant
        {
            out.put_u8(TENANT_REQUEST);
            put_bytes(out, tenant.as_bytes());
        }
        match &self.1 {
            Request::Watch => out.put_u8(1),
            Request::Consume(consumer, window) => {
                out.put_u8(2);
                put_json(out, &(&consumer.client_id, &consumer.filter));
                out.put_u16(*window);
            }
            Request::Read(consumer, cursor) => {
                out.put_u8(3);
                put_json(out, &(&consumer.client_id, &consumer.filter));
                let (tag, epoch, value) = cursor.to_numbers();
                out.put_u8(tag);
                out.put_u64(epoch);
                out.put_u64(value);
            }
            Request::Manage(command) => {
                out.put_u8(4);
                put_json(out, command);
            }
        }
        put_bytes(out, self.0.client_id().as_bytes());
        if matches!(&self.1, Request::Read(consumer, _) if consumer.wants_expired) {
            out.put_u8(WITH_EXPIRED);
        }
    }

    fn get(_: WallTime, input: &mut &[u8]) -> Result<Self, InvalidFrame> {
        let mut tenant = None;
        if input.first() == Some(&TENANT_REQUEST) {
            input.advance(1);
            tenant = Some(get_text(input)?.to_owned());
        }
        let consumer = |input: &mut &[u8]| {
            get_json(input).map(|(client_id, filter)| Consumer {
                client_id,
                filter,
                tenant,
                wants_expired: false,
            })
        };
        let mut request = match input.try_get_u8()? {
            1 => Request::Watch,
            2 => Request::Consume(consumer(input)?, input.try_get_u16()?),
            3 => {
                let consumer = consumer(input)?;
                let tag = input.try_get_u8()?;
                let epoch = input.try_get_u64()?;
                let value = input.try_get_u64()?;
                let cursor = Cursor::from_numbers(tag, epoch, value).ok_or(InvalidFrame)?;
                Request::Read(consumer, cursor)
            }
            4 => Request::Manage(get_json(input)?),
            _ => return Err(InvalidFrame),
        };
        let id = FeedId::from_client_id(get_text(input)?).ok_or(InvalidFrame)?;
        if let Request::Read(consumer, _) = &mut request {
            consumer.wants_expired = input.first() == Some(&WITH_EXPIRED);
        }
        Ok((id, request))
    }
}

impl Frame for FrameToConsumer {
    fn put(&self, now: WallTime, out: &mut Vec<u8>) {
        match self {
            FrameToConsumer::Filters(filters) => {
                out.put_u8(1);
                put_json(out, filters);
            }
            FrameToConsumer::Opened(opened) => {
                out.put_u8(2);
                out.put_u64(opened.epoch);
                out.put_u64(opened.from);
                out.put_u64(opened.end);
                out.put_u8(opened.has_last_values.into());
                if opened.has_expired {
                    out.put_u8(WITH_EXPIRED);
                }
            }
            FrameToConsumer::Messages { items, next } => {
                let has_expired = items.iter().any(|item| item.is_expired);
                out.put_u8(if has_expired {
                    MESSAGES_WITH_EXPIRED
                } else {
                    3
                });
                out.put_u64(*next);
                for item in items {
                    if has_expired {
                        out.put_u8(item.is_expired.into());
                    }
                    put_item(item, now, out);
                }
            }
            FrameToConsumer::Evicted => out.put_u8(4),
            FrameToConsumer::Recall => out.put_u8(6),
            FrameToConsumer::Suspect => out.put_u8(7),
            FrameToConsumer::Withdrawn(_) => {
                debug_assert!(false, "a merger is on the node of its consumer")
            }
            FrameToConsumer::Pulled {
                has_more,
                has_nearer_consumer,
            } => {
                out.put_u8(8);
                out.put_u8((*has_more).into());
                out.put_u8((*has_nearer_consumer).into());
            }
            FrameToConsumer::Reply(reply) => {
                out.put_u8(5);
                put_json(out, reply);
            }
        }
    }

    fn get(now: WallTime, input: &mut &[u8]) -> Result<Self, InvalidFrame> {
        Ok(match input.try_get_u8()? {
            1 => FrameToConsumer::Filters(get_json(input)?),
            2 => FrameToConsumer::Opened(Opened {
                epoch: input.try_get_u64()?,
                from: input.try_get_u64()?,
                end: input.try_get_u64()?,
                has_last_values: input.try_get_u8()? != 0,
                has_expired: input.first() == Some(&WITH_EXPIRED),
            }),
            kind @ (3 | MESSAGES_WITH_EXPIRED) => {
                let next = input.try_get_u64()?;
                let mut items = Vec::new();
                let mut scratch = Vec::new();
                while !input.is_empty() {
                    let is_expired = kind == MESSAGES_WITH_EXPIRED && input.try_get_u8()? != 0;
                    items.push(get_item(now, is_expired, input, &mut scratch)?);
                }
                FrameToConsumer::Messages { items, next }
            }
            4 => FrameToConsumer::Evicted,
            5 => FrameToConsumer::Reply(get_json(input)?),
            6 => FrameToConsumer::Recall,
            7 => FrameToConsumer::Suspect,
            8 => FrameToConsumer::Pulled {
                has_more: input.try_get_u8()? != 0,
                has_nearer_consumer: input.try_get_u8()? != 0,
            },
            _ => return Err(InvalidFrame),
        })
    }
}

impl Frame for Answer {
    fn put(&self, _: WallTime, out: &mut Vec<u8>) {
        match self {
            Answer::Settled(outcomes) => {
                out.put_u8(1);
                for &(number, outcome) in outcomes {
                    out.put_u64(number);
                    out.put_slice(&match outcome {
                        Outcome::Accepted => [0, 0],
                        Outcome::Rejected(reason) => [1, reason],
                        Outcome::Discarded(reason) => [2, reason],
                        Outcome::Unreadable => [3, 0],
                        Outcome::Returned => [4, 0],
                        Outcome::Lost => [5, 0],
                        Outcome::TooLarge => [6, 0],
                    });
                }
            }
            Answer::Permitted => out.put_u8(2),
            Answer::Stop => out.put_u8(3),
            Answer::Next => out.put_u8(4),
            Answer::Leave => out.put_u8(5),
            Answer::Renew(from) => {
                out.put_u8(6);
                out.put_u64(*from);
            }
            Answer::Rewind(offset) => {
                out.put_u8(7);
                out.put_u64(*offset);
            }
            Answer::Pause => out.put_u8(8),
            Answer::Pull(count) => {
                out.put_u8(9);
                out.put_u16(*count);
            }
            Answer::Reached(progress) => {
                out.put_u8(10);
                out.put_u64(progress.skipped_below);
                out.put_u64(progress.current);
            }
        }
    }

    fn get(_: WallTime, input: &mut &[u8]) -> Result<Self, InvalidFrame> {
        Ok(match input.try_get_u8()? {
            1 => {
                let mut outcomes = Vec::new();
                while !input.is_empty() {
                    let number = input.try_get_u64()?;
                    let outcome = match input.try_get_u16()?.to_be_bytes() {
                        [0, _] => Outcome::Accepted,
                        [1, reason] => Outcome::Rejected(reason),
                        [2, reason] => Outcome::Discarded(reason),
                        [3, _] => Outcome::Unreadable,
                        [4, _] => Outcome::Returned,
                        [5, _] => Outcome::Lost,
                        [6, _] => Outcome::TooLarge,
                        _ => return Err(InvalidFrame),
                    };
                    outcomes.push((number, outcome));
                }
                Answer::Settled(outcomes)
            }
            2 => Answer::Permitted,
            3 => Answer::Stop,
            4 => Answer::Next,
            5 => Answer::Leave,
            6 => Answer::Renew(input.try_get_u64()?),
            7 => Answer::Rewind(input.try_get_u64()?),
            8 => Answer::Pause,
            9 => Answer::Pull(input.try_get_u16()?),
            10 => Answer::Reached(ClientProgress {
                skipped_below: input.try_get_u64()?,
                current: input.try_get_u64()?,
            }),
            _ => return Err(InvalidFrame),
        })
    }
}

fn put_item(item: &Item, now: WallTime, out: &mut Vec<u8>) {
    let parts = item.message.parts();
    out.put_u64(item.number);
    out.put_u32(item.deliveries);
    out.put_u8(parts.qos as u8);
    out.put_u8(parts.retain.into());
    out.put_u64(
        parts
            .expires
            .map_or(u64::MAX, |at| at.0.saturating_sub(now.0)),
    );
    let (properties, provenance) = parts.expanded();
    for bytes in [
        parts.topic.as_bytes(),
        &properties[..],
        provenance,
        parts.payload,
    ] {
        put_bytes(out, bytes);
    }
}

fn get_item(
    now: WallTime,
    is_expired: bool,
    input: &mut &[u8],
    scratch: &mut Vec<u8>,
) -> Result<Item, InvalidFrame> {
    let number = input.try_get_u64()?;
    let deliveries = input.try_get_u32()?;
    let expiry = |left_ms| {
        u32::try_from(left_ms / 1000)
            .is_ok()
            .then(|| now + Duration::from_millis(left_ms))
    };
    let parts = MessageParts {
        publisher: REMOTE_PUBLISHER,
        qos: Qos::from_u8(input.try_get_u8()?).ok_or(InvalidFrame)?,
        retain: input.try_get_u8()? != 0,
        expires: expiry(input.try_get_u64()?),
        topic: get_text(input)?,
        forwarded: get_bytes(input)?,
        provenance: get_bytes(input)?,
        payload: get_bytes(input)?,
    };
    if parts.topic.len() > u16::MAX.into() || Provenance::has_source_mark(parts.provenance) {
        return Err(InvalidFrame);
    }
    Ok(Item {
        message: Message::new(parts, scratch),
        number,
        deliveries,
        is_expired,
    })
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

fn get_bytes<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], InvalidFrame> {
    let length = input.try_get_u32()? as usize;
    input.split_off(..length).ok_or(InvalidFrame)
}

fn get_text<'a>(input: &mut &'a [u8]) -> Result<&'a str, InvalidFrame> {
    str::from_utf8(get_bytes(input)?).map_err(|_| InvalidFrame)
}

fn put_json(out: &mut Vec<u8>, value: &impl Serialize) {
    put_bytes(
        out,
        &serde_json::to_vec(value).expect("texts and numbers are valid JSON"),
    );
}

fn get_json<T: DeserializeOwned>(input: &mut &[u8]) -> Result<T, InvalidFrame> {
    serde_json::from_slice(get_bytes(input)?).map_err(|_| InvalidFrame)
}
