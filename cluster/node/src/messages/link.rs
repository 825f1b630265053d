//! Way of messages to one other node. They are collected per thread and sent in batches, which are kept until the node
//! confirms them. Above a [`Window`] of unconfirmed batches, publishers take turns.
//!
//! The QoS 1 messages of a thread form one numbered sequence. If the node doesn't confirm them, the sequence continues
//! in the queue for that node, from its first unconfirmed message on. The node drops the numbers that it already has.
//!
//! ```text
//!            ┌────────── no confirmation for 2 s ──────────┬───────────────────────────┐
//!            ▼                                             │                           │
//!         Silent ── confirmation ──▶ Queued ── short ──▶ Draining ── queue empty ──▶ Direct
//!                                      ▲       queue       ▲                           │
//!  any stage ──▶ Down ── marked up ────┘                   └── late message queued ────┘
//! ```
//!
//! This file has all changes of the [`Stage`]. Decision 071 gives the reasons.

#[cfg(test)]
mod tests;

use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

use bytes::Bytes;
use dunlin_codec::Qos;
use dunlin_meta::{Epoch, NodeId, StoreId};
use dunlin_peer::{Channel, MessagePath, SendError, Transport};
use dunlin_router::ports::PendingAcks;
use dunlin_session::{MessageNumber, MessageParts, SessionId};
use parking_lot::Mutex;

use crate::frames::control::BulkFrame;
use crate::frames::encode;
use crate::frames::messages::{BatchHeader, encode_queues_delivered};
use crate::messages::lane::{AwaitedConfirmation, LaneMode};
use crate::messages::split_lane::{LARGE_MESSAGE_LANE_BIT, SplitLane};
use crate::messages::window::Window;

pub(crate) use crate::messages::lane::AckWaiters;
pub(crate) use crate::messages::split_lane::LaneKey;

/// Thread number in the header of batches whose messages came from another node, or were rerouted. The receiver
/// recognises such batches by this number and confirms them without waiting for further nodes, so that no two nodes
/// wait for each other.
pub(crate) const REFORWARDING_THREAD_NUMBER: u16 = 0;
/// Thread number of the first worker. The other workers follow, and then all other threads.
pub(crate) const FIRST_WORKER_THREAD: u16 = 1;

/// State of the way of QoS 1 messages to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Stage {
    /// The metadata log doesn't list the node as up. Messages for its persistent sessions are queued.
    Down,
    /// The node has stopped confirming batches. Messages are queued.
    Silent,
    /// The node responds, and takes its queue. Messages are queued behind the others.
    Queued,
    /// The queue is short. New messages wait on the link until it is empty.
    Draining,
    /// Messages are sent at once.
    Direct,
}

impl Stage {
    /// All stages, in the order of their numbers.
    const ALL: [Stage; 5] = [
        Stage::Down,
        Stage::Silent,
        Stage::Queued,
        Stage::Draining,
        Stage::Direct,
    ];

    fn may_become(self, next: Stage) -> bool {
        use Stage::{Direct, Down, Draining, Queued, Silent};
        matches!(
            (self, next),
            (_, Down)
                | (Down | Silent, Queued)
                | (Queued | Direct, Draining)
                | (Draining, Direct)
                | (Draining | Direct, Silent)
        )
    }
}

/// Handling of a message if the receiving node does not respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeliveryClass {
    /// QoS 1 for non-shared subscriptions. The message moves to the queue for the node, and its publisher is
    /// acknowledged. If it is retained, the publisher also waits until the node has the value, which is sent separately.
    Numbered { is_retained: bool },
    /// QoS 1 for a shared subscription. The message goes to another member, or to a queue.
    Shared,
    /// QoS 2 for non-shared subscriptions. The message stays on the link until the node confirms it, and the publisher's
    /// next one doesn't enter the queue before that.
    Qos2,
    /// QoS 2 for a shared subscription, or a retained value without a delivery. The message stays on the link until the
    /// node confirms it.
    Awaited,
    /// QoS 0: no publisher waits for the message. It can be lost if the link breaks, and is dropped if
    /// too much is waiting.
    AtMostOnce,
}

/// Error for a message that a link doesn't send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NotSent {
    /// Number with which a message of [`DeliveryClass::Numbered`] enters the queue for the node.
    pub number: Option<MessageNumber>,
}

/// Connection for messages to another node.
pub(crate) struct Link {
    pub node: NodeId,
    pub store: StoreId,
    transport: Arc<dyn Transport>,
    /// Epoch of the node (the period since the metadata log marked it as up), or 0 while it is
    /// down.
    epoch: AtomicU64,
    /// Random number that identifies the node's process in the metadata log.
    process: AtomicU64,
    /// The node's last epoch before another node took its store over, or `u64::MAX` if there is none.
    replaced_epoch: AtomicU64,
    /// Whether a retained message for the node was dropped, so that the node must be told.
    has_missed_retained: AtomicBool,
    /// [`Stage`] as a number.
    stage: AtomicU8,
    /// Held while the stage changes, which includes moving unconfirmed messages to the queue. Locked before any lane.
    switching: Mutex<()>,
    /// Number of QoS 1 messages that were added to the queue for the node.
    queued_count: AtomicU64,
    /// Two lanes (ordered sequences of messages) for each sending thread: one for QoS 1, and one for other messages.
    lanes: Vec<Mutex<SplitLane>>,
    small_window: Arc<Window>,
    /// Large messages have their own window, so that they don't stop the publishers of small ones.
    large_window: Arc<Window>,
}

impl Link {
    /// Creates a link in the stage [`Stage::Down`].
    pub fn new(
        node: NodeId,
        store: StoreId,
        transport: Arc<dyn Transport>,
        threads: usize,
    ) -> Self {
        let small_window = Arc::<Window>::default();
        let large_window = Arc::<Window>::default();
        let lane = || Mutex::new(SplitLane::new(small_window.clone(), large_window.clone()));
        let lanes = (0..2 * threads).map(|_| lane()).collect();
        let link = Link {
            node,
            store,
            transport,
            epoch: AtomicU64::new(0),
            process: AtomicU64::new(0),
            replaced_epoch: AtomicU64::new(u64::MAX),
            has_missed_retained: AtomicBool::new(false),
            stage: AtomicU8::new(Stage::Down as u8),
            switching: Mutex::default(),
            queued_count: AtomicU64::new(0),
            lanes,
            small_window,
            large_window,
        };
        link.set_lane_mode(LaneMode::Queue);
        link
    }

    /// Numbers all later QoS 1 messages. Call it once, when all nodes understand numbers.
    pub fn start_numbering(&self, mut new_sequence: impl FnMut() -> NonZeroU64) {
        for lane in self.qos_1_lanes() {
            let mut lane = lane.lock();
            self.flush_lane(&mut lane);
            lane.start_numbering(&mut new_sequence);
        }
    }

    fn qos_1_lanes(&self) -> impl Iterator<Item = &Mutex<SplitLane>> {
        self.lanes.iter().step_by(2)
    }

    pub fn is_up(&self) -> bool {
        self.epoch.load(Ordering::Relaxed) != 0
    }

    /// Records that a failover has given the linked node's session store to another node. `epoch` is the last epoch in
    /// which the linked node served the store.
    pub fn record_store_failover(&self, epoch: Epoch) {
        self.replaced_epoch.store(epoch.0, Ordering::Relaxed);
    }

    pub fn was_store_failed_over_in(&self, epoch: Epoch) -> bool {
        self.replaced_epoch.load(Ordering::Relaxed) == epoch.0
    }

    /// Returns the current epoch of the node, or `None` while it is down.
    pub fn epoch(&self) -> Option<Epoch> {
        let epoch = self.epoch.load(Ordering::Relaxed);
        (epoch != 0).then_some(Epoch(epoch))
    }

    /// Returns the random ID that identified the linked node's process in the metadata log when the node last came up.
    pub fn peer_process_id(&self) -> u64 {
        self.process.load(Ordering::Relaxed)
    }

    /// Adds a message to the next batch that a thread sends to the linked node. `put` encodes the message, and `key`
    /// names its publisher and size. To request only a confirmation, pass no `key` and a `put` that writes nothing.
    ///
    /// # Errors
    /// The node is down, or the message must be queued. Or too much data is unconfirmed, and no publisher waits for
    /// this message.
    pub fn add(
        &self,
        header: BatchHeader,
        class: DeliveryClass,
        key: Option<LaneKey>,
        acks: Option<&Arc<PendingAcks>>,
        put: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), NotSent> {
        let is_numbered = matches!(class, DeliveryClass::Numbered { .. });
        let is_other = !is_numbered && class != DeliveryClass::Shared;
        let number = 2 * header.thread + u16::from(is_other);
        let mut lanes = self.lanes[usize::from(number)].lock();
        // Messages that are passed on from another node never use the separate lane for large messages: the receiver
        // recognises them by their lane number, which would be different there.
        let large = key.filter(|key| {
            header.thread != REFORWARDING_THREAD_NUMBER && lanes.needs_large_message_connection(key)
        });
        let is_full = match large {
            Some(_) => lanes.is_large_message_buffer_full(),
            None => lanes.small.is_full(),
        };
        let is_awaited = acks.is_some() && class != DeliveryClass::AtMostOnce;
        let is_queued = lanes.mode() == LaneMode::Queue;
        if is_numbered {
            debug_assert!(is_awaited, "a publisher waits for each numbered message");
            // Only the lane decides. While a change of the stage hasn't reached it, the message joins the unconfirmed
            // ones, and moves to the queue with them.
            if is_queued {
                let number = lanes.small.number_queued_message();
                return Err(NotSent { number });
            }
        } else if !is_awaited && is_full || is_queued || !self.is_up() {
            return Err(NotSent { number: None });
        }
        let header = BatchHeader {
            thread: number,
            ..header
        };
        let (lane, header) = match large {
            Some(key) => lanes.large_lane_for(key.publisher, header),
            None => (&mut lanes.small, header),
        };
        if let Some(acks) = acks {
            let awaited = match class {
                DeliveryClass::Numbered { is_retained: false } | DeliveryClass::Shared => {
                    AwaitedConfirmation::Queue
                }
                _ => AwaitedConfirmation::Node,
            };
            lane.add_waiter(acks, awaited);
            if let (DeliveryClass::Qos2, Some(key)) = (class, key) {
                lane.note_qos_2_message(key.publisher);
            }
        }
        if is_awaited && key.is_some() {
            lane.count_message();
        }
        if is_numbered {
            lane.number_message();
        }
        if lane.add(header, put) {
            self.flush_lane(&mut lanes);
        }
        Ok(())
    }

    /// Returns how many messages above QoS 0 the node has not confirmed.
    pub fn unconfirmed_messages(&self) -> usize {
        let lanes = self.lanes.iter();
        lanes.map(|lane| lane.lock().unconfirmed_messages()).sum()
    }

    pub fn resize_windows(&self, bytes: usize) {
        self.small_window.set_max_size(bytes);
        self.large_window.set_max_size(bytes);
    }

    /// Returns whether publishers must [request credit](Link::request_credit).
    #[inline]
    pub fn needs_credit(&self) -> bool {
        self.small_window.needs_credit() || self.large_window.needs_credit()
    }

    /// Admits a message above QoS 0 that is published on `thread`, or returns the wait for its publisher's turn.
    pub fn request_credit(
        &self,
        thread: u16,
        message: &MessageParts<'_>,
    ) -> Option<Arc<PendingAcks>> {
        debug_assert!(
            message.qos != Qos::AtMostOnce && thread != REFORWARDING_THREAD_NUMBER,
            "only a publisher that expects an acknowledgement waits"
        );
        let key = LaneKey::of(message);
        let lanes = &self.lanes[2 * usize::from(thread)..][..2];
        let is_large = |lane: &Mutex<SplitLane>| lane.lock().needs_large_message_connection(&key);
        let window = if lanes.iter().any(is_large) {
            &self.large_window
        } else {
            &self.small_window
        };
        window.request(message.publisher, message.memory_bytes())
    }

    /// Returns whether the [wait](Link::request_credit) of a publisher has ended with a turn that it hasn't used yet.
    pub fn has_turn(&self, publisher: SessionId) -> bool {
        self.small_window.has_turn(publisher) || self.large_window.has_turn(publisher)
    }

    /// Makes `acks` wait until the node has confirmed all messages that any thread has published so far, at any QoS.
    /// Each thread sends over its own connection, so a confirmation is needed for every thread.
    pub fn wait_for_all_threads(&self, acks: &Arc<PendingAcks>) {
        let lanes = &self.lanes[2 * usize::from(FIRST_WORKER_THREAD)..];
        self.add_waiters(lanes, |lane, awaited| lane.wait_for_all(acks, awaited));
    }

    /// Makes `acks` wait until all QoS 1 messages published so far are confirmed by the node, or in the queue for it.
    pub fn track_unconfirmed_qos_1_messages(&self, acks: &Arc<PendingAcks>) {
        let lanes = &self.lanes[2 * usize::from(FIRST_WORKER_THREAD)..];
        self.add_waiters(lanes, |lane, awaited| {
            if let AwaitedConfirmation::Queue = awaited {
                lane.wait_for_all(acks, awaited);
            }
        });
    }

    /// Makes `acks` wait until the node has confirmed the messages that `publisher` has published on a thread.
    pub fn track_unconfirmed_messages_of(
        &self,
        thread: u16,
        publisher: SessionId,
        acks: &Arc<PendingAcks>,
    ) {
        let lanes = &self.lanes[2 * usize::from(thread)..][..2];
        self.add_waiters(lanes, |lane, awaited| {
            lane.track_unconfirmed_messages_of(publisher, acks, awaited)
        });
    }

    /// Makes `acks` wait until the node has confirmed the messages of [`DeliveryClass::Qos2`] that `publisher` has
    /// published on a thread. Creates `acks` only if a confirmation is missing.
    pub fn wait_for_qos_2_messages(
        &self,
        thread: u16,
        publisher: SessionId,
        acks: &mut Option<Arc<PendingAcks>>,
    ) {
        let mut lane = self.lanes[2 * usize::from(thread) + 1].lock();
        lane.wait_for_qos_2_messages(publisher, acks);
        if acks.is_some() {
            self.flush_lane(&mut lane);
        }
    }

    /// Calls `add`, which registers a waiter for confirmations, on each of the batch sequences in `lanes`, and then
    /// sends their pending batches. Skips those whose messages are being queued, and all if the linked node is down.
    fn add_waiters(
        &self,
        lanes: &[Mutex<SplitLane>],
        add: impl Fn(&mut SplitLane, AwaitedConfirmation),
    ) {
        let awaited = [AwaitedConfirmation::Queue, AwaitedConfirmation::Node]
            .into_iter()
            .cycle();
        for (lane, awaited) in lanes.iter().zip(awaited) {
            let mut lane = lane.lock();
            if lane.mode() != LaneMode::Queue && self.is_up() {
                add(&mut lane, awaited);
                self.flush_lane(&mut lane);
            }
        }
    }

    /// Sends the messages that a thread has collected for the node.
    pub fn flush(&self, thread: u16) {
        let first = 2 * usize::from(thread);
        let lanes = &self.lanes[first..first + 2];
        lanes
            .iter()
            .for_each(|lane| self.flush_lane(&mut lane.lock()));
    }

    fn flush_lane(&self, lane: &mut SplitLane) {
        let receiver_epoch = Epoch(self.epoch.load(Ordering::Relaxed));
        lane.flush(receiver_epoch, |thread, frame| {
            self.send_frame(thread, frame)
        });
    }

    fn send_unsent(&self, lane: &mut SplitLane) {
        lane.send_unsent(|thread, frame| self.send_frame(thread, frame));
    }

    fn send_frame(&self, lane: u16, frame: Bytes) -> Result<(), SendError> {
        let path = match (lane / 2).checked_sub(FIRST_WORKER_THREAD) {
            _ if lane & LARGE_MESSAGE_LANE_BIT != 0 => MessagePath::Large,
            // Threads that aren't workers have numbers after those of the workers. The transport has no connection for
            // these numbers, and sends their frames on stream 0 of the main connection.
            Some(worker) => MessagePath::Worker(worker),
            // Messages use stream 0, so that they do not delay the confirmations on stream 1.
            None => return self.transport.send(self.node, Channel::Messages, 0, frame),
        };
        self.transport.send_on_path(self.node, path, frame)
    }

    /// Handles the node's confirmation of all batches up to `number` in a lane. `epoch` is the
    /// local node's epoch in which it sent them.
    pub fn confirmed(&self, epoch: Epoch, thread: u16, number: u64) {
        let Some(lane) = self
            .lanes
            .get(usize::from(thread & !LARGE_MESSAGE_LANE_BIT))
        else {
            return;
        };
        if self.stage() == Stage::Silent {
            self.end_silence();
        }
        let mut lane = lane.lock();
        let waiters = lane.confirm(thread, epoch, number);
        self.send_unsent(&mut lane);
        drop(lane);
        waiters
            .iter()
            .for_each(|(acks, count)| acks.confirm(*count));
    }

    /// Marks all unconfirmed batches as unsent after the connection has broken. They are sent first
    /// over the next one.
    pub fn handle_connection_lost(&self) {
        self.lanes
            .iter()
            .for_each(|lane| lane.lock().disconnected());
    }

    /// Sends unconfirmed batches to the node over a new connection.
    pub fn connected(&self) {
        let lanes = self.lanes.iter();
        lanes.for_each(|lane| self.send_unsent(&mut lane.lock()));
    }

    /// Records that a retained message for the node was dropped, so that the node is told. Not
    /// needed for a node that is down, because it copies retained messages when it returns.
    pub fn mark_retained_missed(&self) {
        self.has_missed_retained
            .store(self.is_up(), Ordering::Relaxed);
    }

    /// Sends batches and notices that could not be sent before because the connection was full, and
    /// requests missing confirmations.
    pub fn retry(&self) {
        if self.has_missed_retained.swap(false, Ordering::Relaxed) {
            let frame = encode(&BulkFrame::MissedRetained {});
            let sent = self.transport.send(self.node, Channel::Bulk, 0, frame);
            self.has_missed_retained
                .fetch_or(sent.is_err(), Ordering::Relaxed);
        }
        for lane in &self.lanes {
            let mut lane = lane.lock();
            let receiver_epoch = Epoch(self.epoch.load(Ordering::Relaxed));
            lane.retry(receiver_epoch, |lane, frame| self.send_frame(lane, frame));
        }
        self.small_window.tick();
        self.large_window.tick();
    }

    /// Tells the node that `store` has delivered the messages that it has queued before an epoch. If the report is lost,
    /// the node's new publishers only wait longer.
    pub fn report_delivered_queues(&self, store: StoreId, before: Epoch) {
        let frame = encode_queues_delivered(store, before).into();
        let _ = self.transport.send(self.node, Channel::Messages, 1, frame);
    }

    /// Sends encoded retained values to the node, which must be up. The result is complete when the node has them.
    pub fn send_retained_values(&self, header: BatchHeader, values: &[u8]) -> Arc<PendingAcks> {
        let sent = Arc::<PendingAcks>::default();
        let number = 2 * header.thread + 1;
        let mut lane = self.lanes[usize::from(number)].lock();
        let header = BatchHeader {
            thread: number,
            ..header
        };
        lane.small.add_waiter(&sent, AwaitedConfirmation::Node);
        lane.small.add(header, |messages| messages.extend(values));
        self.flush_lane(&mut lane);
        sent
    }
}

/// Changes of the stage.
impl Link {
    #[inline]
    pub fn stage(&self) -> Stage {
        Stage::ALL[usize::from(self.stage.load(Ordering::SeqCst))]
    }

    /// Changes the stage. The caller holds the lock `switching`.
    fn set_stage(&self, next: Stage) {
        let before = self.stage.swap(next as u8, Ordering::SeqCst);
        let before = Stage::ALL[usize::from(before)];
        debug_assert!(before.may_become(next), "{next:?} can't follow {before:?}");
    }

    fn set_lane_mode(&self, mode: LaneMode) {
        for lane in self.qos_1_lanes() {
            let mut lane = lane.lock();
            lane.set_mode(mode);
            self.send_unsent(&mut lane);
        }
    }

    /// Returns whether the node is up and its messages are not queued.
    #[inline]
    pub fn is_responsive(&self) -> bool {
        matches!(self.stage(), Stage::Draining | Stage::Direct)
    }

    /// Returns whether the node has not confirmed messages for too long.
    pub fn is_unresponsive(&self) -> bool {
        let large_bytes = self.large_window.unconfirmed_bytes();
        let mut lanes = self.lanes.iter();
        self.stage() == Stage::Silent || lanes.any(|lane| lane.lock().is_unresponsive(large_bytes))
    }

    /// Records that the node, which was down, is up in a new epoch.
    pub fn set_up(&self, epoch: Epoch, process: u64) {
        let _switching = self.switching.lock();
        self.process.store(process, Ordering::Relaxed);
        self.epoch.store(epoch.0, Ordering::Relaxed);
        self.set_stage(Stage::Queued);
    }

    /// Records that the linked node is down, which ends all its clean sessions. Passes unconfirmed batches to
    /// `requeue_batch`, which must queue or reroute their messages, and returns the publishers that wait for them.
    pub fn set_down(&self, mut requeue_batch: impl FnMut(&[u8])) -> AckWaiters {
        let _switching = self.switching.lock();
        self.set_stage(Stage::Down);
        self.epoch.store(0, Ordering::Relaxed);
        self.has_missed_retained.store(false, Ordering::Relaxed);
        let (mut waiters, mut node_waiters) = self.move_to_queue(&mut requeue_batch);
        for lane in self.lanes.iter().skip(1).step_by(2) {
            let mut lane = lane.lock();
            self.flush_lane(&mut lane);
            lane.drain_unconfirmed_batches(&mut requeue_batch, &mut waiters, &mut node_waiters);
        }
        waiters.append(&mut node_waiters);
        waiters
    }

    /// Records that a [responsive](Link::is_responsive) node has stopped confirming. Passes each unconfirmed batch of
    /// QoS 1 messages to `requeue_batch`, which must add the messages to the queue. Returns two lists of publishers: those
    /// that wait until the messages are queued, and those that also wait until the node has their retained values.
    ///
    /// The caller must then [send these values](Link::send_retained_values), whose confirmation ends the silence.
    pub fn set_silent(&self, requeue_batch: impl FnMut(&[u8])) -> (AckWaiters, AckWaiters) {
        let _switching = self.switching.lock();
        self.set_stage(Stage::Silent);
        self.move_to_queue(requeue_batch)
    }

    fn move_to_queue(&self, mut requeue_batch: impl FnMut(&[u8])) -> (AckWaiters, AckWaiters) {
        let (mut waiters, mut node_waiters) = Default::default();
        for lane in self.qos_1_lanes() {
            let mut lane = lane.lock();
            self.flush_lane(&mut lane);
            lane.drain_unconfirmed_batches(&mut requeue_batch, &mut waiters, &mut node_waiters);
            // The lock has blocked the sending thread until now, so its next messages are queued after these.
            lane.set_mode(LaneMode::Queue);
        }
        // The other lanes can still use up a window, but queued messages need no credit from it.
        self.small_window.wake_all();
        self.large_window.wake_all();
        (waiters, node_waiters)
    }

    fn end_silence(&self) {
        let _switching = self.switching.lock();
        if self.stage() == Stage::Silent {
            self.set_stage(Stage::Queued);
        }
    }

    /// Stops adding QoS 1 messages to the queue for the node, if it responds.
    pub fn start_draining(&self) {
        self.hold_batches(Stage::Queued);
    }

    fn hold_batches(&self, from: Stage) {
        let _switching = self.switching.lock();
        if self.stage() == from {
            self.set_lane_mode(LaneMode::Hold);
            self.set_stage(Stage::Draining);
        }
    }

    /// Records that a numbered message has entered the queue for the node. That happens a moment after it has got its
    /// number, which can also come from the link to the store's previous node. If this link has resumed meanwhile, it
    /// drains the queue again.
    pub fn message_queued(&self) {
        self.queued_count.fetch_add(1, Ordering::SeqCst);
        if self.stage() == Stage::Direct {
            self.hold_batches(Stage::Direct);
        }
    }

    /// Returns the number of calls of [`Link::message_queued`].
    pub fn queued_count(&self) -> u64 {
        self.queued_count.load(Ordering::SeqCst)
    }

    /// Resumes direct sending of QoS 1 messages, after the caller has found none left in the queue for the linked node.
    /// `delivered` is the value that [`Link::queued_count`] had before the caller looked at the queue. Does nothing if
    /// more messages were queued since.
    pub fn finish_draining(&self, delivered: u64) {
        let _switching = self.switching.lock();
        if self.stage() != Stage::Draining {
            return;
        }
        // The stage is set before the count is read. So either this thread sees the count of a concurrent
        // `message_queued`, or that call sees the new stage.
        self.set_stage(Stage::Direct);
        if self.queued_count() == delivered {
            self.set_lane_mode(LaneMode::Send);
        } else {
            self.set_stage(Stage::Draining);
        }
    }
}
