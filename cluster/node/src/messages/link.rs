//! Messages to one other node, collected per thread and sent in batches. Batches that need a
//! confirmation are kept until they are confirmed.
//!
//! Publishers of QoS 1 messages do not wait long for an unresponsive node. Their unconfirmed
//! messages are moved to the queue for that node, and new ones are added to the queue.
//!
//! ```text
//!  Direct ── node is down, or unresponsive for 2 s ──▶ Queued
//!     ▲                                                  │
//!     └── no QoS 1 queued ─ Draining ◀── queue is short ─┘
//! ```
//!
//! A publishing thread decides whether to send or queue a message while another thread may be changing the mode.
//! Decision 071 explains how the order is kept.
//!
//! In every mode, publishers take turns while the unconfirmed batches use up a [`Window`].

mod modes;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

use bytes::Bytes;
use dunlin_codec::Qos;
use dunlin_meta::{Epoch, NodeId, StoreId};
use dunlin_peer::{Channel, MessagePath, SendError, Transport};
use dunlin_router::ports::PendingAcks;
use dunlin_session::{MessageParts, SessionId};
use parking_lot::Mutex;

use crate::frames::control::BulkFrame;
use crate::frames::encode;
use crate::frames::messages::BatchHeader;
use crate::messages::lane::AwaitedConfirmation;
use crate::messages::ordered::OrderKey;
use crate::messages::split_lane::{LARGE_MESSAGE_LANE_BIT, SplitLane};
use crate::messages::window::Window;

pub(crate) use crate::messages::lane::{AckWaiters, LinkMode};
pub(crate) use crate::messages::split_lane::LaneKey;

/// Thread number in the header of batches whose messages came from another node, or were rerouted. The receiver
/// recognises such batches by this number and confirms them without waiting for further nodes, so that no two nodes
/// wait for each other.
pub(crate) const REFORWARDING_THREAD_NUMBER: u16 = 0;
/// Thread number of the first worker. The other workers follow, and then all other threads.
pub(crate) const FIRST_WORKER_THREAD: u16 = 1;

/// Handling of a message if the receiving node does not respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeliveryClass {
    /// For QoS 1 messages. If the receiving node does not respond, the message moves to this node's queue for that
    /// node, and its publisher is acknowledged.
    Queued,
    /// For retained QoS 1 messages. If the receiving node does not respond, the message moves to this node's queue for
    /// that node, but its publisher waits until the receiving node has stored the retained copy.
    Retained,
    /// For QoS 2 messages to non-shared subscriptions, and for QoS 1 messages without a subscriber above QoS 0 while others
    /// are queued. The message stays on the link until the receiving node confirms it. If its publisher waits for that,
    /// newer messages with the same key wait too before they take another way.
    Ordered(OrderKey),
    /// For messages that are never queued: QoS 2 messages for shared subscriptions, and messages that only update the
    /// retained copy. The message stays on the link until the receiving node confirms it.
    Awaited,
    /// QoS 0: no publisher waits for the message. It can be lost if the link breaks, and is dropped if
    /// too much is waiting.
    AtMostOnce,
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
    /// [`LinkMode`] as a number.
    mode: AtomicU8,
    /// Held while the mode changes, which includes moving unconfirmed messages to the queue. Locked before any lane.
    switching: Mutex<()>,
    /// Number of QoS 1 messages that were added to the queue for the node.
    queued_count: AtomicU64,
    /// Two lanes (ordered sequences of messages) for each sending thread: one for
    /// [`DeliveryClass::Queued`] and [`DeliveryClass::Retained`], and one for other messages.
    lanes: Vec<Mutex<SplitLane>>,
    /// Whether the node has confirmed nothing since [`Link::start_queueing`].
    is_silent: AtomicBool,
    small_window: Arc<Window>,
    /// Large messages have their own window, so that they don't stop the publishers of small ones.
    large_window: Arc<Window>,
}

impl Link {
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
        Link {
            node,
            store,
            transport,
            epoch: AtomicU64::new(0),
            process: AtomicU64::new(0),
            replaced_epoch: AtomicU64::new(u64::MAX),
            has_missed_retained: AtomicBool::new(false),
            mode: AtomicU8::new(LinkMode::Direct as u8),
            switching: Mutex::default(),
            queued_count: AtomicU64::new(0),
            lanes,
            is_silent: AtomicBool::new(false),
            small_window,
            large_window,
        }
    }

    pub fn is_up(&self) -> bool {
        self.epoch.load(Ordering::Relaxed) != 0
    }

    pub fn set_up(&self, epoch: Epoch, process: u64) {
        self.process.store(process, Ordering::Relaxed);
        self.epoch.store(epoch.0, Ordering::Relaxed);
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
    /// Returns `false` if the node is down or the message must be queued. Also returns `false` if too much data is
    /// unconfirmed and no publisher waits for this message.
    pub fn add(
        &self,
        header: BatchHeader,
        class: DeliveryClass,
        key: Option<LaneKey>,
        acks: Option<&Arc<PendingAcks>>,
        put: impl FnOnce(&mut Vec<u8>),
    ) -> bool {
        let is_other = !matches!(class, DeliveryClass::Queued | DeliveryClass::Retained);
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
        if !is_awaited && is_full || lanes.mode() == LinkMode::Queued || !self.is_up() {
            return false;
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
                DeliveryClass::Queued => AwaitedConfirmation::Queue,
                _ => AwaitedConfirmation::Node,
            };
            lane.add_waiter(acks, awaited);
            if let DeliveryClass::Ordered(order) = class {
                lane.add_ordered_message(order);
            }
        }
        if lane.add(header, put) {
            self.flush_lane(&mut lanes);
        }
        true
    }

    pub fn resize_windows(&self, bytes: usize) {
        self.small_window.resize(bytes);
        self.large_window.resize(bytes);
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

    /// Makes `acks` wait until the node has confirmed a thread's messages of [`DeliveryClass::Ordered`] with `key`.
    /// Creates `acks` only if a confirmation is missing.
    pub fn wait_for_ordered_messages(
        &self,
        thread: u16,
        key: OrderKey,
        acks: &mut Option<Arc<PendingAcks>>,
    ) {
        let mut lane = self.lanes[2 * usize::from(thread) + 1].lock();
        lane.wait_for_ordered_messages(key, acks);
        if acks.is_some() {
            self.flush_lane(&mut lane);
        }
    }

    /// Returns whether any QoS 1 message of [`DeliveryClass::Ordered`] from a thread is unconfirmed.
    pub fn has_ordered_qos_1_messages(&self, thread: u16) -> bool {
        let lane = self.lanes[2 * usize::from(thread) + 1].lock();
        lane.has_ordered_qos_1_messages()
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
            if lane.mode() != LinkMode::Queued && self.is_up() {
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
        if self.is_silent() {
            self.is_silent.store(false, Ordering::Relaxed);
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
}
