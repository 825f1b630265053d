//! Ordered sequence of messages from one thread to another node. Batches that need a confirmation
//! are kept until they are confirmed.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::Bytes;
use dunlin_meta::Epoch;
use dunlin_peer::SendError;
use dunlin_router::ports::PendingAcks;
use dunlin_session::{MessageNumber, SessionId};
use foldhash::HashMap;

use crate::frames::messages::BatchHeader;
use crate::messages::window::Window;

/// Maximum size of unconfirmed batches in a lane. Messages that a publisher waits for may exceed
/// the limit, because the link's [`Window`] limits them.
pub(super) const MAX_UNCONFIRMED_BYTES: usize = 16 << 20;
/// Size at which a batch of messages is sent without waiting for more messages.
pub(super) const MAX_BATCH_BYTES: usize = 256 << 10;
/// Space for the header in front of the messages of a batch, so that a large batch needs no copy.
const HEADER_SPACE: usize = 64;

/// Calls of [`OutgoingBatchLane::tick_and_build_confirmation_request`] (10 per second) after which a missing
/// confirmation is requested again.
const TICKS_BEFORE_CONFIRMATION_REQUEST: u32 = 10;
/// Number of 100 ms ticks without a confirmation after which the receiving node counts as unresponsive.
const TICKS_BEFORE_UNRESPONSIVE: u32 = 20;

/// Publishers that wait for the same confirmation, each with the number of its messages that are
/// confirmed by it.
pub(crate) type AckWaiters = Vec<(Arc<PendingAcks>, usize)>;

/// Confirmation for which a publisher waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AwaitedConfirmation {
    /// The publisher waits until the receiving node has stored the message, or the sending node has put it into its
    /// queue for that node.
    Queue,
    /// The publisher waits until the receiving node has stored the message. Queueing it on the sending node is not
    /// enough.
    Node,
}

/// What a lane does with its QoS 1 messages. Follows the stage of its link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LaneMode {
    #[default]
    Send,
    /// The lane numbers messages for the queue, and has no batches.
    Queue,
    /// Batches wait until the node has received all QoS 1 messages in its queue.
    Hold,
}

#[derive(Default)]
pub(super) struct OutgoingBatchLane {
    /// Encoded messages for the next batch, after [`HEADER_SPACE`] unused bytes.
    pending_messages: Vec<u8>,
    /// Count of the messages above QoS 0 in the next batch.
    pending_count: usize,
    /// Header of the next batch.
    header: BatchHeader,
    /// Number of the next numbered message. `None` until all nodes understand numbers.
    next_message: Option<MessageNumber>,
    /// Number of the first numbered message in the next batch.
    first_pending_message: Option<MessageNumber>,
    /// Publishers that wait until the receiving node has stored the next batch, or until this node has moved the
    /// batch's messages to its queue for that node.
    waiters: AckWaiters,
    /// Publishers that wait until the node itself has stored the next batch.
    node_waiters: AckWaiters,
    /// Whether the next batch gets a sequence number even if no publisher waits for it. The receiving node only
    /// confirms batches with a sequence number.
    is_next_numbered: bool,
    /// Whether a batch that needs no confirmation was sent after the last batch that needs one.
    has_unnumbered: bool,
    /// For a lane of large messages: sequence number of the batch of small messages that must be confirmed before this
    /// lane's next batch is sent. [`OutgoingBatchLane::record_small_batch_confirmed`] reports these confirmations.
    held_until: u64,
    released: u64,
    /// Number of the last batch that needs a confirmation.
    last: u64,
    unconfirmed: VecDeque<Batch>,
    unconfirmed_bytes: usize,
    /// Window that includes `unconfirmed_bytes`.
    window: Arc<Window>,
    /// Publishers of the unconfirmed QoS 2 messages, each with the number of its last batch.
    qos_2_publishers: HashMap<SessionId, u64>,
    /// Entries that were made in `qos_2_publishers`, oldest first.
    qos_2_entries: VecDeque<(SessionId, u64)>,
    /// Number of unconfirmed batches that were sent over the current connection.
    sent: usize,
    /// Number of calls of [`OutgoingBatchLane::tick_and_build_confirmation_request`] since the last confirmation.
    ticks_without_confirmation: u32,
    /// Always [`LaneMode::Send`] in a lane that isn't for QoS 1.
    pub mode: LaneMode,
}

struct Batch {
    header: BatchHeader,
    frame: Bytes,
    /// Count of the messages above QoS 0.
    count: usize,
    /// Whether the batch was sent over this connection or an earlier one.
    was_sent: bool,
    held_until: u64,
    waiters: AckWaiters,
    node_waiters: AckWaiters,
}

impl OutgoingBatchLane {
    pub fn new(window: Arc<Window>) -> Self {
        OutgoingBatchLane {
            window,
            ..OutgoingBatchLane::default()
        }
    }

    /// Returns whether the unconfirmed batches exceed their size limit. The lane then only accepts messages that a
    /// publisher waits for.
    pub fn is_full(&self) -> bool {
        self.unconfirmed_bytes > MAX_UNCONFIRMED_BYTES
    }

    /// Returns whether the unconfirmed batches exceed their size limit without counting the oldest batch, which may
    /// exceed the limit by itself.
    pub fn is_full_ignoring_oldest_batch(&self) -> bool {
        let first = self.unconfirmed.front().map_or(0, |it| it.frame.len());
        self.unconfirmed_bytes - first > MAX_UNCONFIRMED_BYTES
    }

    pub fn unconfirmed_bytes(&self) -> usize {
        self.unconfirmed_bytes
    }

    /// Counts a message in the next batch for which a publisher waits.
    #[inline]
    pub fn count_message(&mut self) {
        self.pending_count += 1;
    }

    /// Returns how many [counted](OutgoingBatchLane::count_message) messages the node has not confirmed.
    pub fn unconfirmed_messages(&self) -> usize {
        let counts = self.unconfirmed.iter().map(|batch| batch.count);
        self.pending_count + counts.sum::<usize>()
    }

    /// Returns the highest batch number up to which no batch waits for a confirmation.
    pub fn last_confirmed(&self) -> u64 {
        self.last - self.unconfirmed.len() as u64
    }

    /// Makes the next batch get a sequence number, even if it is empty, so that the receiving node confirms it. Returns
    /// that number.
    pub fn number_next_batch(&mut self) -> u64 {
        self.is_next_numbered = true;
        self.last + 1
    }

    /// Returns the sequence number of a batch whose confirmation covers all messages that were added so far. If no such
    /// batch exists yet, the next batch is given a sequence number for this purpose.
    pub fn batch_number_covering_all_messages(&mut self) -> u64 {
        if self.has_unnumbered || self.has_pending_messages() {
            self.number_next_batch()
        } else {
            self.last
        }
    }

    fn has_pending_messages(&self) -> bool {
        self.pending_messages.len() > HEADER_SPACE
    }

    /// Holds back the next batch and all later ones until the paired lane for small messages has had its batch with the
    /// sequence number `number` confirmed, which the caller reports with
    /// [`OutgoingBatchLane::record_small_batch_confirmed`].
    pub fn hold_until_small_batch_confirmed(&mut self, number: u64) {
        self.held_until = number;
    }

    /// Reports that the paired lane for small messages is confirmed up to the batch with the sequence number `number`.
    /// Batches of this lane that were held back for those batches can then be sent.
    pub fn record_small_batch_confirmed(&mut self, number: u64) {
        self.released = number;
    }

    /// Makes `acks` wait for the confirmation of all messages that were added so far, if any is missing.
    pub fn wait_for_all(&mut self, acks: &Arc<PendingAcks>, awaited: AwaitedConfirmation) {
        if self.batch_number_covering_all_messages() > self.last {
            self.add_waiter(acks, awaited);
        } else if let Some(last) = self.unconfirmed.back_mut() {
            acks.expect_one_more_ack();
            match awaited {
                AwaitedConfirmation::Queue => last.waiters.push((acks.clone(), 1)),
                AwaitedConfirmation::Node => last.node_waiters.push((acks.clone(), 1)),
            }
        }
    }

    /// Makes a publisher wait for the confirmation of the next batch.
    pub fn add_waiter(&mut self, acks: &Arc<PendingAcks>, awaited: AwaitedConfirmation) {
        acks.expect_one_more_ack();
        let waiters = match awaited {
            AwaitedConfirmation::Queue => &mut self.waiters,
            AwaitedConfirmation::Node => &mut self.node_waiters,
        };
        match waiters.last_mut() {
            Some((last, count)) if Arc::ptr_eq(last, acks) => *count += 1,
            _ => waiters.push((acks.clone(), 1)),
        }
    }

    /// Gives numbers of this sequence to later messages. The next batch must be empty.
    pub fn start_numbering(&mut self, sequence: NonZeroU64) {
        debug_assert!(
            self.next_message.is_none() && !self.has_pending_messages(),
            "a lane has one sequence, which begins with a batch"
        );
        self.next_message = Some(MessageNumber {
            sequence,
            position: 0,
        });
    }

    /// Gives the next number to a message that is about to be added to the next batch.
    #[inline]
    pub fn number_message(&mut self) {
        let number = self.next_message.as_mut().map(MessageNumber::take);
        self.first_pending_message = self.first_pending_message.or(number);
    }

    /// Returns the next number, for a message that goes to the queue.
    pub fn number_queued_message(&mut self) -> Option<MessageNumber> {
        debug_assert!(
            self.mode == LaneMode::Queue
                && self.unconfirmed.is_empty()
                && self.first_pending_message.is_none(),
            "a message only enters the queue behind all earlier ones of its lane"
        );
        self.next_message.as_mut().map(MessageNumber::take)
    }

    /// Records that the next batch contains a QoS 2 message. The caller must have requested its confirmation.
    pub fn note_qos_2_message(&mut self, publisher: SessionId) {
        let batch = self.last + 1;
        if self.qos_2_publishers.insert(publisher, batch) != Some(batch) {
            self.qos_2_entries.push_back((publisher, batch));
        }
    }

    /// Makes `acks` wait for the confirmation of the QoS 2 messages of `publisher`, if any is missing.
    pub fn wait_for_qos_2_messages(
        &mut self,
        publisher: SessionId,
        acks: &mut Option<Arc<PendingAcks>>,
    ) {
        let Some(&number) = self.qos_2_publishers.get(&publisher) else {
            return;
        };
        let acks = acks.get_or_insert_default();
        let place = number - self.last_confirmed() - 1;
        match self.unconfirmed.get_mut(place as usize) {
            Some(batch) => {
                acks.expect_one_more_ack();
                batch.node_waiters.push((acks.clone(), 1));
            }
            None => self.add_waiter(acks, AwaitedConfirmation::Node),
        }
    }

    /// Adds messages to the next batch. `put` encodes them. Returns whether the batch is so large
    /// that it must be sent now.
    #[inline]
    pub fn add(&mut self, header: BatchHeader, put: impl FnOnce(&mut Vec<u8>)) -> bool {
        if self.pending_messages.is_empty() {
            self.pending_messages.resize(HEADER_SPACE, 0);
        }
        put(&mut self.pending_messages);
        self.header = header;
        self.pending_messages.len() > MAX_BATCH_BYTES
    }

    /// Completes the next batch, if there is one, and sends it unless earlier batches are waiting.
    /// `receiver_epoch` is the current epoch of the node.
    pub fn flush(
        &mut self,
        receiver_epoch: Epoch,
        send: impl Fn(u16, Bytes) -> Result<(), SendError>,
    ) {
        let is_confirmed = std::mem::take(&mut self.is_next_numbered)
            || !(self.waiters.is_empty() && self.node_waiters.is_empty());
        if !is_confirmed && !self.has_pending_messages() {
            return;
        }
        debug_assert!(
            is_confirmed || self.first_pending_message.is_none(),
            "a numbered message is kept until it is confirmed"
        );
        self.has_unnumbered = !is_confirmed;
        let batch_id = if is_confirmed { self.last + 1 } else { 0 };
        let header = BatchHeader {
            batch_id,
            receiver_epoch,
            first_message: self.first_pending_message.take(),
            ..self.header
        };
        let frame = self.take_frame(header);
        if is_confirmed {
            self.store_unconfirmed_batch(header, frame);
            self.send_unsent(send);
        } else if self.sent == self.unconfirmed.len() {
            // Batches that need no confirmation are not kept. They are only sent if all earlier
            // batches have been sent.
            let _ = send(header.thread, frame);
        }
    }

    /// Encodes the next batch and removes its messages.
    fn take_frame(&mut self, header: BatchHeader) -> Bytes {
        let is_large = self.pending_messages.len() > 2 * MAX_BATCH_BYTES;
        let messages = self.pending_messages.get(HEADER_SPACE..);
        let copied = messages.filter(|_| !is_large).unwrap_or_default();
        let mut frame = Vec::with_capacity(HEADER_SPACE + copied.len());
        header.put(&mut frame);
        if is_large {
            let start = HEADER_SPACE - frame.len();
            self.pending_messages[start..HEADER_SPACE].copy_from_slice(&frame);
            return Bytes::from(std::mem::take(&mut self.pending_messages)).slice(start..);
        }
        frame.extend_from_slice(copied);
        self.pending_messages.clear();
        frame.into()
    }

    fn store_unconfirmed_batch(&mut self, header: BatchHeader, frame: Bytes) {
        let before = self.unconfirmed.back().map(|batch| batch.header.batch_id);
        debug_assert!(
            before.is_none_or(|before| header.batch_id == before + 1),
            "the numbers of batches grow by one: {} follows {before:?}",
            header.batch_id
        );
        self.last = header.batch_id;
        self.unconfirmed_bytes += frame.len();
        self.window.add(frame.len());
        self.unconfirmed.push_back(Batch {
            header,
            frame,
            count: std::mem::take(&mut self.pending_count),
            was_sent: false,
            held_until: self.held_until,
            waiters: std::mem::take(&mut self.waiters),
            node_waiters: std::mem::take(&mut self.node_waiters),
        });
    }

    /// Sends the waiting batches, in order, until the connection is full. Sends nothing while the
    /// lane holds its batches.
    pub fn send_unsent(&mut self, send: impl Fn(u16, Bytes) -> Result<(), SendError>) {
        while self.mode != LaneMode::Hold
            && let Some(batch) = self.unconfirmed.get_mut(self.sent)
            && batch.held_until <= self.released
            && send(batch.header.thread, batch.frame.clone()).is_ok()
        {
            batch.was_sent = true;
            self.sent += 1;
        }
    }

    /// Marks all unconfirmed batches as unsent after the connection has broken. They are sent first
    /// over the next one.
    pub fn disconnected(&mut self) {
        self.sent = 0;
    }

    /// Handles the node's confirmation of all batches up to `number`. `epoch` is the local node's
    /// epoch in which it sent them. Returns the publishers that wait for the confirmation. Batches
    /// that were never sent remain, whatever the node confirms.
    pub fn confirm(&mut self, epoch: Epoch, number: u64) -> AckWaiters {
        let mut confirmed = AckWaiters::new();
        let bytes_before = self.unconfirmed_bytes;
        let is_confirmed = |batch: &mut Batch| {
            batch.was_sent && (batch.header.epoch, batch.header.batch_id) <= (epoch, number)
        };
        while let Some(batch) = self.unconfirmed.pop_front_if(is_confirmed) {
            debug_assert!(
                self.unconfirmed_bytes >= batch.frame.len(),
                "the size of unconfirmed batches never underflows: {} - {}",
                self.unconfirmed_bytes,
                batch.frame.len()
            );
            self.ticks_without_confirmation = 0;
            self.unconfirmed_bytes -= batch.frame.len();
            // The node can confirm a batch that it has received over an earlier connection.
            self.sent = self.sent.saturating_sub(1);
            confirmed.extend(batch.waiters);
            confirmed.extend(batch.node_waiters);
        }
        self.window.confirm(bytes_before - self.unconfirmed_bytes);
        let last = self.last_confirmed();
        while let Some((publisher, batch)) =
            self.qos_2_entries.pop_front_if(|entry| entry.1 <= last)
        {
            if self.qos_2_publishers.get(&publisher) == Some(&batch) {
                self.qos_2_publishers.remove(&publisher);
            }
        }
        self.assert_invariants();
        confirmed
    }

    fn assert_invariants(&self) {
        debug_assert!(
            self.sent <= self.unconfirmed.len(),
            "no more batches are sent than exist: {} of {}",
            self.sent,
            self.unconfirmed.len()
        );
        debug_assert!(
            self.unconfirmed_bytes == 0 || !self.unconfirmed.is_empty(),
            "{} unconfirmed bytes without a batch",
            self.unconfirmed_bytes
        );
        debug_assert!(
            self.unconfirmed_bytes <= self.window.unconfirmed_bytes(),
            "the window counts all unconfirmed bytes of its lanes"
        );
    }

    /// Advances the confirmation timeout by one tick. Call it every 100 ms. If a confirmation is overdue, returns the
    /// lane number and a frame that requests it again: the header of the last batch without its messages. This is
    /// needed because the other node drops a confirmation if its send buffer is full.
    pub fn tick_and_build_confirmation_request(&mut self) -> Option<(u16, Bytes)> {
        let last = self.unconfirmed.back()?;
        self.ticks_without_confirmation += 1;
        let is_due = self
            .ticks_without_confirmation
            .is_multiple_of(TICKS_BEFORE_CONFIRMATION_REQUEST);
        if !is_due || self.sent < self.unconfirmed.len() {
            return None;
        }
        let mut frame = Vec::new();
        last.header.put(&mut frame);
        Some((last.header.thread, frame.into()))
    }

    /// Returns whether the receiving node has not confirmed messages for too long. `extra_ticks` extends the timeout by
    /// 100 ms each.
    pub fn is_unresponsive(&self, extra_ticks: usize) -> bool {
        self.ticks_without_confirmation as usize >= TICKS_BEFORE_UNRESPONSIVE as usize + extra_ticks
    }

    /// Removes all unconfirmed batches and passes them to `keep`. Publishers that wait for these batches are appended
    /// to `waiters` if queueing the messages satisfies them, and to `node_waiters` if the receiving node must store
    /// them.
    pub fn take(
        &mut self,
        keep: &mut impl FnMut(&[u8]),
        waiters: &mut AckWaiters,
        node_waiters: &mut AckWaiters,
    ) {
        for mut batch in self.unconfirmed.drain(..) {
            keep(&batch.frame);
            waiters.append(&mut batch.waiters);
            node_waiters.append(&mut batch.node_waiters);
        }
        self.window.remove(self.unconfirmed_bytes);
        self.unconfirmed_bytes = 0;
        self.qos_2_publishers.clear();
        self.qos_2_entries.clear();
        self.has_unnumbered = false;
        self.sent = 0;
        self.ticks_without_confirmation = 0;
    }
}
