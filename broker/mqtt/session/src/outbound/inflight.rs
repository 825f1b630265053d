//! Inflight messages and their packet IDs. Messages have increasing sequence numbers, and the packet ID is derived from
//! the sequence number modulo 65,535.

use std::collections::VecDeque;

use dunlin_codec::PacketId;

use crate::Delivery;

/// Number of valid packet IDs: 1 to 65,535.
const PACKET_ID_COUNT: u64 = 65_535;

fn packet_id(sequence: u64) -> PacketId {
    // The value is in the range 1..=65,535, because sequence numbers start at 1.
    PacketId::new(((sequence - 1) % PACKET_ID_COUNT + 1) as u16).unwrap_or(PacketId::MAX)
}

/// Messages that aren't fully acknowledged yet, in the order in which they were first sent.
#[derive(Clone, Debug, Default)]
pub(super) struct InflightMessages {
    pub messages: VecDeque<Inflight>,
    /// Sequence number of the last assigned packet ID.
    sequence: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Inflight {
    sequence: u64,
    /// Message to retransmit. `None` after PUBREC, or if the message must not be sent again: then only PUBREL is
    /// retransmitted.
    pub delivery: Option<Delivery>,
}

impl Inflight {
    pub fn packet_id(&self) -> PacketId {
        packet_id(self.sequence)
    }
}

impl InflightMessages {
    /// Returns the packet ID of the next message.
    pub fn next_packet_id(&self) -> PacketId {
        packet_id(self.next_sequence_with_unused_packet_id())
    }

    /// Returns the packet ID that was assigned last.
    pub fn last_packet_id(&self) -> PacketId {
        packet_id(self.sequence.max(1))
    }

    /// Assigns the next packet ID.
    #[inline]
    pub fn reserve_packet_id(&mut self) -> PacketId {
        self.sequence = self.next_sequence_with_unused_packet_id();
        packet_id(self.sequence)
    }

    /// Makes this packet ID, which must be free, the next one to be assigned.
    pub fn skip_to(&mut self, id: PacketId) {
        self.reserve(id);
        self.sequence -= 1;
    }

    /// Assigns this packet ID, which must be free.
    pub fn reserve(&mut self, id: PacketId) {
        // Number of sequence numbers to skip before the next one that maps to this packet ID.
        let distance =
            (u64::from(id.get()) + PACKET_ID_COUNT - 1 - self.sequence % PACKET_ID_COUNT)
                % PACKET_ID_COUNT;
        self.sequence += distance + 1;
    }

    /// Adds a message with the packet ID that was assigned last.
    #[inline(always)]
    pub fn push(&mut self, delivery: Option<Delivery>) {
        debug_assert!(
            self.find(self.last_packet_id()).is_none(),
            "a packet ID must not be used for two inflight messages"
        );
        debug_assert!(
            self.messages
                .back()
                .is_none_or(|last| last.sequence < self.sequence),
            "inflight messages must be in the order in which they were first sent"
        );
        let sequence = self.sequence;
        self.messages.push_back(Inflight { sequence, delivery });
    }

    /// Removes a message, which frees its packet ID.
    #[inline(always)]
    pub fn remove(&mut self, at: usize) -> Option<Delivery> {
        let message = match at {
            0 => self.messages.pop_front()?,
            _ => self.messages.remove(at)?,
        };
        if self.messages.is_empty() && self.messages.capacity() > 64 {
            self.messages = VecDeque::new();
        }
        message.delivery
    }

    /// Returns the index of the inflight message with this packet ID. Several sequence numbers map to one ID, but at
    /// most one of them is in flight, because IDs are reused only when they are free.
    pub fn find(&self, id: PacketId) -> Option<usize> {
        if self.messages.front().map(|entry| packet_id(entry.sequence)) == Some(id) {
            return Some(0);
        }
        let (first, last) = (self.messages.front()?.sequence, self.sequence);
        let distance = (last + PACKET_ID_COUNT - u64::from(id.get())) % PACKET_ID_COUNT;
        let mut sequence = last.checked_sub(distance)?;
        // Fast path for peers that acknowledge in order, so that the inflight messages have consecutive sequence
        // numbers.
        let expected_index = usize::try_from(sequence.wrapping_sub(first)).unwrap_or(usize::MAX);
        if self
            .messages
            .get(expected_index)
            .map(|entry| entry.sequence)
            == Some(sequence)
        {
            return Some(expected_index);
        }
        // The loop below does one binary search for each time that the packet IDs have wrapped around between `first`
        // and `last`. `reserve` can skip almost all IDs for each message, so there may be more wraparounds than
        // messages, and a linear search is then faster.
        if last - first > 2 * PACKET_ID_COUNT {
            return self.find_by_linear_search(sequence);
        }
        while sequence >= first {
            let at = self
                .messages
                .binary_search_by_key(&sequence, |entry| entry.sequence);
            if let Ok(at) = at {
                return Some(at);
            }
            sequence = sequence.checked_sub(PACKET_ID_COUNT)?;
        }
        None
    }

    /// Returns the next sequence number whose packet ID no inflight message uses. The packet ID is derived from the
    /// sequence number modulo 65,535. Call it only if fewer messages are in flight than there are IDs.
    #[inline]
    fn next_sequence_with_unused_packet_id(&self) -> u64 {
        let oldest = self
            .messages
            .front()
            .map_or(u64::MAX, |entry| entry.sequence);
        let mut sequence = self.sequence + 1;
        while sequence.saturating_sub(oldest) >= PACKET_ID_COUNT
            && self.find_by_linear_search(sequence).is_some()
        {
            sequence += 1;
        }
        sequence
    }

    #[cold]
    fn find_by_linear_search(&self, sequence: u64) -> Option<usize> {
        self.messages
            .iter()
            .position(|entry| packet_id(entry.sequence) == packet_id(sequence))
    }
}
