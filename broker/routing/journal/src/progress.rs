//! Progress of consumers: offsets of streams, positions of their readers, and failed deliveries of queues.

use std::collections::BTreeMap;

use dunlin_session::MessageId;

use crate::arrivals::Arrivals;
use crate::gaps::Gaps;

/// Consumption state that only the sessions of declared queues, streams and stream readers have: message offsets and
/// ages, the positions of readers, and counts of failed deliveries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Offsets of the session's messages, if they are read by offset.
    pub offsets: Option<Offsets>,
    /// Places where the offsets that readers of a stream see jump ahead, because messages may have been lost. Needed to
    /// convert the consecutive numbers in `offsets` to the readers' offsets.
    pub gaps: Gaps,
    /// Ages of the messages of a declared queue or stream.
    pub arrivals: Option<Arrivals>,
    /// Position of each subscription to a stream, by topic filter and index of the partition.
    pub positions: BTreeMap<(Box<str>, Option<u16>), StreamPosition>,
    /// Number of failed deliveries of queued messages. Most messages have no entry.
    pub failures: BTreeMap<MessageId, u32>,
}

/// Range of the consecutive numbers that the store gives a session's messages. A message keeps its number while older
/// ones are removed. Readers of a stream see different offsets, which can jump ahead; [`Gaps`] converts between the
/// two.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Offsets {
    /// Time at which the numbering began, in milliseconds since 1970. It distinguishes a stream from a deleted one of
    /// the same name.
    pub epoch: u64,
    /// Offset of the oldest message.
    pub first: u64,
    /// Offset that the next message gets.
    pub end: u64,
}

/// Position of a subscription in a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamPosition {
    /// Start position in the stream that the client has requested. Subscribing again with the same start keeps the
    /// position.
    pub start: Box<str>,
    pub cursor: Cursor,
}

/// First message of a stream that a reader needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cursor {
    /// The first message that was accepted at this time or later, in milliseconds since 1970.
    Time(u64),
    /// The message with this offset. An `epoch` of 0 stands for the current one.
    Offset { epoch: u64, offset: u64 },
    /// The reader starts with the newest message of each topic, leaving out those before `offset`. `epoch` is the
    /// creation time of the stream to which the offset belongs.
    LastValues { epoch: u64, offset: u64 },
}

impl Cursor {
    /// Cursor at the end of the stream: the reader only gets messages that are published from now on.
    pub const LATEST: Cursor = Cursor::Offset {
        epoch: 0,
        offset: u64::MAX,
    };

    /// Returns the tag, the epoch and the time or offset, as records and frames between nodes have them.
    pub fn to_numbers(self) -> (u8, u64, u64) {
        match self {
            Cursor::Time(ms) => (0, 0, ms),
            Cursor::Offset { epoch, offset } => (1, epoch, offset),
            Cursor::LastValues { epoch, offset } => (2, epoch, offset),
        }
    }

    /// Reverses [`Cursor::to_numbers`]. Returns `None` for an unknown tag.
    pub fn from_numbers(tag: u8, epoch: u64, offset: u64) -> Option<Cursor> {
        match tag {
            0 => Some(Cursor::Time(offset)),
            1 => Some(Cursor::Offset { epoch, offset }),
            2 => Some(Cursor::LastValues { epoch, offset }),
            _ => None,
        }
    }
}

/// Change to the [`Progress`] of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProgressChange {
    /// Numbers the session's messages consecutively, so that they can be read by offset. The oldest gets `first`.
    /// `epoch` is the time at which the numbering began, which distinguishes a stream from a deleted one of the same
    /// name.
    Numbered { epoch: u64, first: u64 },
    /// Sets the gaps in the offsets of a stream.
    GapsSet(Gaps),
    /// Sets the arrival times of the session's messages, and makes the store record those of later messages.
    ArrivalsSet(Box<Arrivals>),
    /// Sets the position up to which the subscription with this `filter` has read its stream. The stored position is
    /// deleted when the client unsubscribes.
    Positioned {
        filter: Box<str>,
        /// Index of the partition, if the stream has partitions.
        partition: Option<u16>,
        position: StreamPosition,
    },
    /// A queued message has failed this number of times.
    Failed { message: MessageId, failures: u32 },
    /// Messages were removed from the queue, in any order. The IDs are sorted.
    Consumed(Vec<MessageId>),
}

/// Approximate size of a change in the log, without its texts.
const CHANGE_BYTES: usize = 16;

impl Progress {
    /// Returns the changes that recreate this progress in a new session.
    pub fn changes(&self) -> impl Iterator<Item = ProgressChange> {
        let numbered = self
            .offsets
            .iter()
            .map(|&Offsets { epoch, first, .. }| ProgressChange::Numbered { epoch, first });
        let gaps = self
            .offsets
            .map(|_| ProgressChange::GapsSet(self.gaps.clone()));
        let positioned = self
            .positions
            .iter()
            .map(|((filter, partition), position)| {
                let filter = filter.clone();
                let position = position.clone();
                ProgressChange::Positioned {
                    filter,
                    partition: *partition,
                    position,
                }
            });
        let failed = self
            .failures
            .iter()
            .map(|(&message, &failures)| ProgressChange::Failed { message, failures });
        let arrivals = self
            .arrivals
            .clone()
            .map(Box::new)
            .map(ProgressChange::ArrivalsSet);
        numbered
            .chain(gaps)
            .chain(arrivals)
            .chain(positioned)
            .chain(failed)
    }

    /// Returns the progress with which a copy of the session starts in another store, before its messages are added.
    /// The range of offsets is empty, and the counts of failed deliveries are dropped, because the messages get other
    /// IDs.
    #[must_use]
    pub fn for_session_copy_without_messages(&self) -> Self {
        Progress {
            offsets: self.offsets.map(|offsets| Offsets {
                end: offsets.first,
                ..offsets
            }),
            gaps: self.gaps.clone(),
            arrivals: self.arrivals.clone(),
            positions: self.positions.clone(),
            failures: BTreeMap::new(),
        }
    }

    /// Approximate size in the log, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        let positions = self.positions.iter();
        let texts: usize = positions
            .map(|((filter, _), position)| filter.len() + position.start.len())
            .sum();
        let changes = 1 + self.gaps.0.len() + self.positions.len() + self.failures.len();
        (texts + changes * CHANGE_BYTES) as u64
    }
}
