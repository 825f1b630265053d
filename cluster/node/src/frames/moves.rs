//! Frames with which sessions move between nodes, sent over a stream that the target of the move opens.

use std::num::NonZeroU32;

use dunlin_codec::{PacketId, Qos};
use dunlin_meta::wire::{DecodeError, Reader, Wire};
use dunlin_meta::{wire_enum, wire_struct};
use dunlin_router::MovedEntry;
use dunlin_session::{Delivery, Message};
use dunlin_time::WallTime;

use crate::frames::messages::{Envelope, put_message, read_message};

/// Frame of a move. The target sends requests, and each response ends with `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MoveFrame {
    /// Asks a node to apply the log up to `index`, and then to deliver all messages that were published on it so far.
    Flush {
        index: u64,
    },
    /// Asks the source to hold sessions for a move. The source responds with a `Session` for each session that can move. It
    /// may send their backlogs by pages, up to `free_bytes` in total.
    HoldWithBacklogs {
        request: FreezeSessionsRequest,
        free_bytes: u64,
    },
    /// Announces that the target must `Fetch` the backlog of the `Session` that follows this frame.
    HasBacklog {},
    /// State of a session without its queue. The response to `Export` repeats it for each declared
    /// queue or stream, to update the arrival times of the messages.
    Session {
        session: FrozenSessionState,
    },
    /// Asks the node that the sessions are leaving for their message queues. After this request, the target node may
    /// assign the sessions to itself in the metadata log.
    Export {},
    /// Next entries of a queue, encoded by [`put_entry`]. `session` is the position among the `Session` frames. A
    /// session only moves if its last part has arrived.
    Queue {
        session: u64,
        entries: Vec<u8>,
        is_last: bool,
    },
    /// Asks the source to delete the sessions that have moved, and to continue the others.
    Finish {},
    Done {},
    /// Asks a node to take over the sessions of the clients that it relays right away, instead of waiting until they
    /// have been connected for a while. Applies for the next 60 seconds.
    Hurry {},
    /// Asks the node that a session is leaving for the next part of the session's backlog, as the backlog was at the
    /// `Export` request. The node responds with a `Part` unless all parts have been sent.
    Fetch {
        session: u64,
    },
    /// One part of a session's backlog, encoded by [`put_entry`]. Parts are sent from the newest to the oldest.
    Part {
        entries: Vec<u8>,
        /// See [`BacklogPart::first_offset`](dunlin_router::BacklogPart::first_offset).
        first_offset: u64,
    },
    /// Lists the damaged messages that are missing from the `Part` that follows this frame.
    Damaged {
        /// Numbers that identify the damaged messages in the session's backlog, see
        /// [`BacklogPart::damaged`](dunlin_router::BacklogPart::damaged).
        numbers: Vec<u64>,
    },
    /// Asks the source to reserve the sessions of a queue, stream or partition for the `HoldWithBacklogs` that follows.
    /// `free_bytes` is the rest of the target's disk budget.
    Reserve {
        client_ids: Vec<String>,
        free_bytes: u64,
    },
    /// Refuses `Reserve`, because the backlogs would leave the target too little room.
    TooLarge {},
    /// Refuses `Reserve`, because the source is giving other sessions away, or doesn't have these.
    Busy {},
    /// Asks for further pages of the reserved session with this index. The response has none once the rest is short.
    Precopy {
        session: u64,
    },
    /// Messages of one page, encoded by [`put_entry`].
    Page {
        entries: Vec<u8>,
    },
    /// Asks the source to stop serving the reserved sessions.
    Stop {},
    /// Lists the pages that belong to the `Part` that follows this frame, see
    /// [`BacklogPart::precopied`](dunlin_router::BacklogPart::precopied).
    Precopied {
        numbers: Vec<u64>,
    },
}

/// Request of a move's target node that the source node freeze (hold) sessions, so that they can be transferred.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FreezeSessionsRequest {
    /// Log index at which the move began.
    pub began_at: u64,
    /// Paused relays of the target's clients.
    pub relays: Vec<RelayPosition>,
    /// Number of sessions that the target takes from the store of a removed node, besides those named by `relays` and
    /// `bridges`. The source chooses them.
    pub spare: u64,
    /// Client IDs of bridges that the target node is configured to run, but whose sessions are in a removed node's
    /// store.
    pub bridges: Vec<String>,
}

/// Position at which a client's relay was paused between two packets: the relay's ID and the bytes forwarded so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RelayPosition {
    pub id: u64,
    pub forwarded_bytes: u64,
}

/// State of a session that the source node of a move has frozen (held) for the transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FrozenSessionState {
    /// Snapshot of the session without its queue, as in the store's log.
    pub record: Vec<u8>,
    /// Wall-clock time of the source, to which the times in `record` refer.
    pub now_ms: u64,
    /// ID of the client's relay. This field and the next ones are unused if the client is offline.
    pub relay: u64,
    /// Number of bytes that the session's connection has sent to its relay.
    pub sent_bytes: u64,
    /// Topic aliases that the client has set.
    pub aliases: Vec<TopicAlias>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TopicAlias {
    pub alias: u16,
    pub topic: String,
}

wire_enum! {
    MoveFrame {
        50 Flush { index }
        52 Session { session }
        54 Export {}
        55 Queue { session entries is_last }
        56 Finish {}
        57 Done {}
        58 Hurry {}
        62 Fetch { session }
        63 Part { entries first_offset }
        68 Damaged { numbers }
        80 HoldWithBacklogs { request free_bytes }
        81 HasBacklog {}
        82 Reserve { client_ids free_bytes }
        83 Busy {}
        84 Precopy { session }
        85 Page { entries }
        86 Stop {}
        87 Precopied { numbers }
        88 TooLarge {}
    }
}

wire_struct! {
    FreezeSessionsRequest { began_at relays spare bridges }
    RelayPosition { id forwarded_bytes }
    FrozenSessionState { record now_ms relay sent_bytes aliases }
    TopicAlias { alias topic }
}

/// Flags of a queue entry. The lowest two bits are its QoS.
const RETAIN: u8 = 4;
const SHARED: u8 = 8;
const STORED: u8 = 16;
const HAS_MESSAGE: u8 = 32;
/// The identifier of the shared subscription follows the flags.
const HAS_GROUP: u8 = 64;

/// Appends a queue entry: its packet ID or 0, flags, and possibly a shared subscription, subscription identifiers and
/// a message.
pub(crate) fn put_entry(entry: &MovedEntry, now: WallTime, out: &mut Vec<u8>) {
    match entry {
        MovedEntry::Pending(_) => 0,
        MovedEntry::Sent(packet_id, _) => packet_id.get(),
    }
    .put(out);
    let Some(delivery) = entry.delivery() else {
        return out.push(0);
    };
    let flags = (u8::from(delivery.retain) * RETAIN)
        | (u8::from(delivery.group.is_some()) * (SHARED | HAS_GROUP))
        | (u8::from(delivery.stored) * STORED);
    out.push(HAS_MESSAGE | flags | delivery.qos as u8);
    if let Some(group) = delivery.group {
        u64::from(group.get()).put(out);
    }
    let identifiers = delivery.identifiers.as_slice().iter();
    Vec::from_iter(identifiers.map(|it| u64::from(it.get()))).put(out);
    put_message(&delivery.message.parts(), Envelope::default(), now, out);
}

/// Reads the queue entries in a [`MoveFrame::Queue`].
pub(crate) fn read_entries(bytes: &[u8], now: WallTime) -> Result<Vec<MovedEntry>, DecodeError> {
    let (mut input, mut entries, mut scratch) = (Reader(bytes), Vec::new(), Vec::new());
    while !input.is_empty() {
        let (packet_id, flags) = (PacketId::new(input.read()?), input.byte()?);
        let has_message = flags & HAS_MESSAGE != 0;
        let delivery = has_message.then(|| read_delivery(&mut input, flags, now, &mut scratch));
        entries.push(match (packet_id, delivery.transpose()?) {
            (Some(packet_id), delivery) => MovedEntry::Sent(packet_id, delivery),
            (None, Some(delivery)) => MovedEntry::Pending(delivery),
            (None, None) => return Err(DecodeError("empty queue entry")),
        });
    }
    Ok(entries)
}

fn read_delivery(
    input: &mut Reader<'_>,
    flags: u8,
    now: WallTime,
    scratch: &mut Vec<u8>,
) -> Result<Delivery, DecodeError> {
    let mut group = (flags & SHARED != 0).then_some(Delivery::UNKNOWN_GROUP);
    if flags & HAS_GROUP != 0 {
        let identifier = to_identifier(input.read()?);
        group = Some(identifier.ok_or(DecodeError("invalid shared subscription"))?);
    }
    let identifiers = input.read::<Vec<u64>>()?.into_iter();
    let identifiers = identifiers.map(to_identifier);
    let identifiers: Option<Vec<_>> = identifiers.collect();
    Ok(Delivery {
        identifiers: identifiers
            .ok_or(DecodeError("invalid subscription identifier"))?
            .into(),
        message: Message::new(read_message(input, now)?.0, scratch),
        group,
        qos: Qos::from_u8(flags & 3).ok_or(DecodeError("invalid QoS"))?,
        retain: flags & RETAIN != 0,
        unchecked: true,
        stored: flags & STORED != 0,
    })
}

fn to_identifier(number: u64) -> Option<NonZeroU32> {
    NonZeroU32::new(number.try_into().ok()?)
}
