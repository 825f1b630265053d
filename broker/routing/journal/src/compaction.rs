//! Writes the live data of old log segments again, so that the segments can be removed.

use std::borrow::Cow;
use std::num::NonZeroU64;

use dunlin_session::{MessageId, SessionId};

use crate::state::message_bytes;
use crate::{Change, ReceivedRange, StoreState, StreamName};

/// The item that [`StoreState::rewrite_next`] has encoded, so that it can be written to the log again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionItem {
    Message(MessageId),
    Session(SessionId),
    /// Nothing was encoded, because the session has too many pages. See [`EncodedPages`](crate::EncodedPages).
    LongSession(SessionId),
    Clock,
    StreamName(StreamName),
    /// The received messages of another node's sequence.
    Received(NonZeroU64, ReceivedRange),
    /// Nothing was encoded, because the next item of the segment was deleted or written to another segment since.
    Obsolete,
    /// Nothing was encoded, because the segment contains no more live data.
    SegmentDone,
}

impl StoreState {
    /// Returns whether the live messages and sessions of `segment` have at most `max_bytes`.
    pub fn live_data_fits(&self, segment: u64, max_bytes: u64) -> bool {
        let Some(contents) = self.segments.get(&segment) else {
            return true;
        };
        let messages = contents
            .messages
            .iter()
            .filter_map(|id| self.messages.get(id))
            .filter(|stored| stored.segment == segment)
            .map(|stored| stored.message.as_ref().map_or(0, message_bytes));
        let sessions = contents
            .sessions
            .iter()
            .filter_map(|id| self.sessions.get(id))
            .filter(|record| record.segment == segment)
            .map(|record| record.bytes);
        // Stops as soon as the data that is still needed exceeds `max_bytes`. The newest messages are counted first,
        // because they are the most likely to be still queued or retained, so the sum reaches the limit sooner.
        let mut sizes = sessions.chain(messages.rev());
        sizes.try_fold(max_bytes, u64::checked_sub).is_some()
    }

    /// Takes the next item written to `segment`: the last clock reading, a message, a session, a stream name or a
    /// sequence. If no newer segment has a copy of the item, encodes it into `out`, so that the caller can append it to
    /// the log again. The caller must then call [`StoreState::record_move`].
    pub fn rewrite_next(&mut self, segment: u64, out: &mut Vec<u8>) -> CompactionItem {
        if let Some((reading, _)) = self.clock.filter(|(_, written_to)| *written_to == segment) {
            Change::Clock(reading).write(out);
            return CompactionItem::Clock;
        }
        let Some(contents) = self.segments.get_mut(&segment) else {
            return CompactionItem::SegmentDone;
        };
        // Messages are written before sessions, which may refer to them.
        if let Some(id) = contents.messages.pop() {
            let stored = self
                .messages
                .get(&id)
                .filter(|stored| stored.segment == segment);
            let Some(message) = stored.and_then(|stored| stored.message.as_ref()) else {
                return CompactionItem::Obsolete;
            };
            let kept = Change::MessageSnapshot {
                message: Cow::Borrowed(message),
                retained: self.retained.get(message.topic()) == Some(id),
            };
            kept.write(out);
            CompactionItem::Message(id)
        } else if let Some(id) = contents.sessions.pop() {
            let record = self
                .sessions
                .get(&id)
                .map(Box::as_ref)
                .filter(|record| record.segment == segment);
            let Some(record) = record else {
                return CompactionItem::Obsolete;
            };
            if record
                .backlog
                .as_ref()
                .is_some_and(|backlog| backlog.pages.is_long())
            {
                // The caller encodes this long session itself, so its ID goes back into the segment's list of sessions
                // to rewrite. Once the caller has written the session to a newer segment, the next call finds the ID
                // obsolete.
                contents.sessions.push(id);
                return CompactionItem::LongSession(id);
            }
            let whole = Change::SessionSnapshot {
                session: id,
                record: Cow::Borrowed(record),
            };
            whole.write(out);
            CompactionItem::Session(id)
        } else if let Some(name) = contents.stream_names.pop() {
            if self.stream_names.get(&name) != Some(&segment) {
                return CompactionItem::Obsolete;
            }
            Change::StreamNamed(name).write(out);
            CompactionItem::StreamName(name)
        } else if let Some(sequence) = contents.sequences.pop() {
            self.rewrite_sequence(sequence, segment, out)
        } else {
            CompactionItem::SegmentDone
        }
    }

    /// Encodes the received range of a sequence into `out`, if its last record is in `segment`.
    fn rewrite_sequence(
        &mut self,
        sequence: NonZeroU64,
        segment: u64,
        out: &mut Vec<u8>,
    ) -> CompactionItem {
        let known = self.received.get(&sequence);
        let Some(&(range, _)) = known.filter(|(_, written_to)| *written_to == segment) else {
            return CompactionItem::Obsolete;
        };
        // No node announces the end of a sequence, so those in the oldest segment make room for new ones.
        if self.received.len() > ReceivedRange::MAX_SEQUENCES {
            self.received.remove(&sequence);
            return CompactionItem::Obsolete;
        }
        Change::NumbersReceived { sequence, range }.write(out);
        CompactionItem::Received(sequence, range)
    }

    /// Records that the item encoded by [`StoreState::rewrite_next`] was written to the log segment `segment`.
    pub fn record_move(&mut self, what: CompactionItem, segment: u64) {
        let contents = self.segments.entry(segment).or_default();
        match what {
            CompactionItem::Message(id) => {
                if let Some(stored) = self.messages.get_mut(&id) {
                    stored.segment = segment;
                    contents.messages.push(id);
                }
            }
            CompactionItem::Session(id) => {
                if let Some(record) = self.sessions.get_mut(&id) {
                    record.segment = segment;
                    contents.sessions.push(id);
                }
            }
            CompactionItem::StreamName(name) => self.apply_one(Change::StreamNamed(name), segment),
            CompactionItem::Received(sequence, range) => {
                self.add_received(sequence, range, segment);
            }
            CompactionItem::Clock => self.clock = self.clock.map(|(reading, _)| (reading, segment)),
            CompactionItem::LongSession(_)
            | CompactionItem::Obsolete
            | CompactionItem::SegmentDone => {}
        }
    }

    /// Forgets a log segment that contained no live data and was removed.
    pub fn forget_segment(&mut self, segment: u64) {
        let contents = self.segments.remove(&segment);
        debug_assert!(
            contents.is_none_or(|left| left.messages.is_empty() && left.sessions.is_empty())
                && self
                    .clock
                    .is_none_or(|(_, written_to)| written_to != segment),
            "a log segment was removed before its data was written again"
        );
    }
}
