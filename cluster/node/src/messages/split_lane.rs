//! Pair of lanes that keeps large messages from delaying small ones of other publishers.
//!
//! A large message is sent in a second lane, which has its own connection. Its publisher's messages stay in order:
//!
//! - The large message is only sent after the node has confirmed all earlier batches of the small lane.
//! - Later messages of the publisher follow in the large lane, until the node has confirmed all of them.

use std::collections::HashMap;
use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::Bytes;
use dunlin_meta::Epoch;
use dunlin_peer::SendError;
use dunlin_router::ports::PendingAcks;
use dunlin_session::{MessageParts, SessionId};

use crate::frames::messages::BatchHeader;
use crate::messages::lane::{
    AckWaiters, AwaitedConfirmation, LaneMode, MAX_BATCH_BYTES, OutgoingBatchLane,
};
use crate::messages::window::Window;

/// Bit in the number of a lane for large messages. The other bits are the number of the small lane.
pub(super) const LARGE_MESSAGE_LANE_BIT: u16 = 1 << 15;

/// For each this many bytes of unconfirmed large messages, the receiving node gets another 100 ms to confirm small
/// messages, because the small ones may have to wait for the same disk.
const BYTES_PER_EXTRA_TIMEOUT_TICK: usize = 1 << 20;
/// Maximum extension of the timeout for confirming small messages while large ones are in transit, in 100 ms ticks.
const MAX_CONFIRMATION_TIMEOUT_EXTENSION_TICKS: usize = 50;
/// Slowest accepted transfer rate for large messages, in bytes per 100 ms tick. The timeout for confirming them grows
/// by one tick for each this many unconfirmed bytes.
const MIN_TRANSFER_BYTES_PER_TICK: usize = 10_000;

/// Properties of a message that decide whether it is sent with the small messages, or separately with the large ones.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LaneKey {
    pub publisher: SessionId,
    pub payload_bytes: usize,
}

impl LaneKey {
    #[inline]
    pub fn of(message: &MessageParts<'_>) -> Self {
        LaneKey {
            publisher: message.publisher,
            payload_bytes: message.payload.len(),
        }
    }
}

pub(super) struct SplitLane {
    pub small: OutgoingBatchLane,
    large: OutgoingBatchLane,
    /// Publishers with unconfirmed messages in the large lane, each with the number of its last batch.
    large_publishers: HashMap<SessionId, u64>,
}

impl SplitLane {
    pub fn new(small: Arc<Window>, large: Arc<Window>) -> Self {
        SplitLane {
            small: OutgoingBatchLane::new(small),
            large: OutgoingBatchLane::new(large),
            large_publishers: HashMap::new(),
        }
    }

    /// Returns whether a message must use the separate connection for large messages, because it is large itself or its
    /// publisher has unconfirmed messages there.
    #[inline]
    pub fn needs_large_message_connection(&self, key: &LaneKey) -> bool {
        key.payload_bytes > MAX_BATCH_BYTES
            || !self.large_publishers.is_empty()
                && self.large_publishers.contains_key(&key.publisher)
    }

    /// Returns whether too many bytes of large messages are unconfirmed. Further ones are then only accepted if a
    /// publisher waits for them.
    pub fn is_large_message_buffer_full(&self) -> bool {
        self.large.is_full_ignoring_oldest_batch()
    }

    /// Returns the batch sequence (lane) for large messages, after making sure that it won't overtake earlier small
    /// messages of `publisher`. Also returns a copy of `header` with the number of that lane.
    pub fn large_lane_for(
        &mut self,
        publisher: SessionId,
        header: BatchHeader,
    ) -> (&mut OutgoingBatchLane, BatchHeader) {
        let number = self.large.number_next_batch();
        if self.large_publishers.insert(publisher, number).is_none() {
            self.small.add(header, |_| ());
            self.large
                .hold_until_small_batch_confirmed(self.small.batch_number_covering_all_messages());
        }
        let thread = header.thread | LARGE_MESSAGE_LANE_BIT;
        (&mut self.large, BatchHeader { thread, ..header })
    }

    /// Makes `acks` wait for the confirmation of everything in both lanes. Flush afterwards.
    pub fn wait_for_all(&mut self, acks: &Arc<PendingAcks>, awaited: AwaitedConfirmation) {
        self.small.wait_for_all(acks, awaited);
        self.large.wait_for_all(acks, awaited);
    }

    /// Makes `acks` wait for the confirmation of the messages of `publisher`, without waiting for large messages of
    /// others. Flush afterwards.
    pub fn track_unconfirmed_messages_of(
        &mut self,
        publisher: SessionId,
        acks: &Arc<PendingAcks>,
        awaited: AwaitedConfirmation,
    ) {
        self.small.wait_for_all(acks, awaited);
        if self.large_publishers.contains_key(&publisher) {
            self.large.wait_for_all(acks, awaited);
        }
    }

    /// Makes `acks` wait for the confirmation of the QoS 2 messages of `publisher`. Flush afterwards.
    pub fn wait_for_qos_2_messages(
        &mut self,
        publisher: SessionId,
        acks: &mut Option<Arc<PendingAcks>>,
    ) {
        self.small.wait_for_qos_2_messages(publisher, acks);
        self.large.wait_for_qos_2_messages(publisher, acks);
    }

    /// Gives each of the two lanes a new sequence of numbers. Flush before.
    pub fn start_numbering(&mut self, mut new_sequence: impl FnMut() -> NonZeroU64) {
        self.small.start_numbering(new_sequence());
        self.large.start_numbering(new_sequence());
    }

    pub fn unconfirmed_messages(&self) -> usize {
        self.small.unconfirmed_messages() + self.large.unconfirmed_messages()
    }

    pub fn mode(&self) -> LaneMode {
        self.small.mode
    }

    pub fn set_mode(&mut self, mode: LaneMode) {
        self.small.mode = mode;
        self.large.mode = mode;
    }

    /// Completes and sends the next batches of both lanes, see [`OutgoingBatchLane::flush`].
    pub fn flush(
        &mut self,
        receiver_epoch: Epoch,
        send: impl Fn(u16, Bytes) -> Result<(), SendError>,
    ) {
        self.small.flush(receiver_epoch, &send);
        self.large
            .record_small_batch_confirmed(self.small.last_confirmed());
        self.large.flush(receiver_epoch, &send);
    }

    /// Sends the waiting batches of both lanes, see [`OutgoingBatchLane::send_unsent`].
    pub fn send_unsent(&mut self, send: impl Fn(u16, Bytes) -> Result<(), SendError>) {
        self.small.send_unsent(&send);
        self.large
            .record_small_batch_confirmed(self.small.last_confirmed());
        self.large.send_unsent(&send);
    }

    /// Sends waiting batches, and requests missing confirmations. Call this 10 times per second.
    pub fn retry(
        &mut self,
        receiver_epoch: Epoch,
        send: impl Fn(u16, Bytes) -> Result<(), SendError>,
    ) {
        // Transferring a large message can take long. Meanwhile, send empty batches on the connection for small
        // messages, whose confirmations show that the node still responds.
        if self.large.unconfirmed_bytes() > 0 && self.small.unconfirmed_bytes() == 0 {
            self.small.number_next_batch();
            self.flush(receiver_epoch, &send);
        }
        self.send_unsent(&send);
        for lane in [&mut self.small, &mut self.large] {
            if let Some((number, frame)) = lane.tick_and_build_confirmation_request() {
                // If there is no connection, all batches are sent again later.
                let _ = send(number, frame);
            }
        }
    }

    /// Marks all unconfirmed batches as unsent after the connection has broken.
    pub fn disconnected(&mut self) {
        self.small.disconnected();
        self.large.disconnected();
    }

    /// Handles a confirmation for the lane with the number `lane`, see [`OutgoingBatchLane::confirm`].
    pub fn confirm(&mut self, lane: u16, epoch: Epoch, number: u64) -> AckWaiters {
        if lane & LARGE_MESSAGE_LANE_BIT == 0 {
            return self.small.confirm(epoch, number);
        }
        let waiters = self.large.confirm(epoch, number);
        let confirmed = self.large.last_confirmed();
        self.large_publishers.retain(|_, last| *last > confirmed);
        waiters
    }

    /// Returns whether the node has not confirmed messages for too long. `unconfirmed_large_message_bytes` is the size
    /// of all large messages that it has not confirmed.
    pub fn is_unresponsive(&self, unconfirmed_large_message_bytes: usize) -> bool {
        let extra_ticks = (unconfirmed_large_message_bytes / BYTES_PER_EXTRA_TIMEOUT_TICK)
            .min(MAX_CONFIRMATION_TIMEOUT_EXTENSION_TICKS);
        self.small.is_unresponsive(extra_ticks)
            || self
                .large
                .is_unresponsive(unconfirmed_large_message_bytes / MIN_TRANSFER_BYTES_PER_TICK)
    }

    /// Removes all unconfirmed batches and passes them to `keep`, those with small messages first. This preserves each
    /// publisher's order, because after a large message, its later messages also travel with the large ones.
    pub fn drain_unconfirmed_batches(
        &mut self,
        keep: &mut impl FnMut(&[u8]),
        waiters: &mut AckWaiters,
        node_waiters: &mut AckWaiters,
    ) {
        self.small.take(keep, waiters, node_waiters);
        self.large.take(keep, waiters, node_waiters);
        self.large_publishers.clear();
    }
}
