//! Switching between direct and queued delivery to a node.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use dunlin_router::ports::PendingAcks;

use super::{AckWaiters, Link, LinkMode, REFORWARDING_THREAD_NUMBER};
use crate::frames::messages::BatchHeader;
use crate::messages::lane::AwaitedConfirmation;

impl Link {
    pub fn mode(&self) -> LinkMode {
        match self.mode.load(Ordering::SeqCst) {
            mode if mode == LinkMode::Queued as u8 => LinkMode::Queued,
            mode if mode == LinkMode::Draining as u8 => LinkMode::Draining,
            _ => LinkMode::Direct,
        }
    }

    fn set_mode(&self, mode: LinkMode) {
        self.mode.store(mode as u8, Ordering::SeqCst);
    }

    /// Returns whether QoS 1 messages of this thread must be queued instead of sent to the node.
    pub fn must_queue_qos_1_messages(&self, thread: u16) -> bool {
        match self.mode() {
            LinkMode::Direct => false,
            // The caller with `REFORWARDING_THREAD_NUMBER` may already hold the lock of its lane (its sequence of
            // batches). So use the mode of the whole link instead of the lane's copy, to avoid a deadlock.
            mode if thread == REFORWARDING_THREAD_NUMBER => mode == LinkMode::Queued,
            _ => self.lanes[2 * usize::from(thread)].lock().mode() == LinkMode::Queued,
        }
    }

    /// Blocks while another thread changes the link's mode, which can move unconfirmed messages from the link to the
    /// queue for the node. Call it before a QoS 1 message is added to that queue, so that it comes after them.
    pub fn block_during_mode_change(&self) {
        drop(self.switching.lock());
    }

    /// Returns whether the node is up and its messages are not queued.
    pub fn is_responsive(&self) -> bool {
        self.is_up() && self.mode() != LinkMode::Queued
    }

    /// Returns whether the node has not confirmed messages for too long.
    pub fn is_unresponsive(&self) -> bool {
        let mut lanes = self.lanes.iter();
        let unconfirmed_large_message_bytes = self.large_window.unconfirmed_bytes();
        lanes.any(|lane| lane.lock().is_unresponsive(unconfirmed_large_message_bytes))
    }

    /// Returns whether the node has confirmed nothing since [`Link::start_queueing`]. Takes no lock.
    pub fn is_silent(&self) -> bool {
        self.is_silent.load(Ordering::Relaxed)
    }

    /// Starts queueing QoS 1 messages for the node instead of sending them. Passes each unconfirmed batch of QoS 1
    /// messages to `requeue_batch`, which must add the messages to the queue. Returns two lists of publishers: those
    /// that wait until the messages are queued, and those that wait until the receiving node has stored them.
    pub fn start_queueing(&self, requeue_batch: impl FnMut(&[u8])) -> (AckWaiters, AckWaiters) {
        let _switching = self.switching.lock();
        self.is_silent.store(true, Ordering::Relaxed);
        self.switch_to_queued_delivery(requeue_batch)
    }

    fn switch_to_queued_delivery(
        &self,
        mut requeue_batch: impl FnMut(&[u8]),
    ) -> (AckWaiters, AckWaiters) {
        self.set_mode(LinkMode::Queued);
        let (mut waiters, mut node_waiters) = Default::default();
        for lane in self.lanes.iter().step_by(2) {
            let mut lane = lane.lock();
            self.flush_lane(&mut lane);
            lane.drain_unconfirmed_batches(&mut requeue_batch, &mut waiters, &mut node_waiters);
            // The lock has blocked the sending thread until now, so its next messages are queued
            // after the earlier ones.
            lane.set_mode(LinkMode::Queued);
        }
        // The lanes that aren't queued can still use up a window, but queued messages need no credit from it.
        self.small_window.wake_all();
        self.large_window.wake_all();
        (waiters, node_waiters)
    }

    /// Records that the linked node is down, which ends all its clean sessions. Passes unconfirmed batches to
    /// `requeue_batch`, which must queue or reroute their messages, and returns the publishers that wait for them.
    pub fn set_down(&self, mut requeue_batch: impl FnMut(&[u8])) -> AckWaiters {
        let _switching = self.switching.lock();
        self.epoch.store(0, Ordering::Relaxed);
        self.has_missed_retained.store(false, Ordering::Relaxed);
        let (mut waiters, mut node_waiters) = self.switch_to_queued_delivery(&mut requeue_batch);
        for lane in self.lanes.iter().skip(1).step_by(2) {
            let mut lane = lane.lock();
            self.flush_lane(&mut lane);
            lane.drain_unconfirmed_batches(&mut requeue_batch, &mut waiters, &mut node_waiters);
        }
        waiters.append(&mut node_waiters);
        waiters
    }

    /// Sends encoded retained messages to the node, which must be up. The caller sets `is_unresponsive` if the node has
    /// just timed out. The node then keeps counting as unresponsive until it confirms these messages.
    pub fn send_retained_values(
        &self,
        header: BatchHeader,
        values: &[u8],
        is_unresponsive: bool,
    ) -> Arc<PendingAcks> {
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
        if is_unresponsive {
            lane.small.set_unresponsive();
        }
        sent
    }

    /// Stops adding new QoS 1 messages to this node's queue for the linked node. They wait on the link until that node
    /// has received the queued ones, and are then sent directly. Other QoS levels don't depend on the link's mode.
    pub fn start_draining(&self) {
        self.switch_to_draining(LinkMode::Queued);
    }

    fn switch_to_draining(&self, from: LinkMode) {
        let _switching = self.switching.lock();
        if self.mode() != from || !self.is_up() {
            return;
        }
        for lane in self.lanes.iter().step_by(2) {
            lane.lock().set_mode(LinkMode::Draining);
        }
        self.set_mode(LinkMode::Draining);
    }

    /// Records that a QoS 1 message was added to the queue for the linked node. If the link has returned to direct
    /// delivery since the decision to queue it, newer messages are held back again, so that they can't overtake it.
    pub fn message_queued(&self) {
        self.queued_count.fetch_add(1, Ordering::SeqCst);
        if self.mode() == LinkMode::Direct {
            self.switch_to_draining(LinkMode::Direct);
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
        if self.mode() != LinkMode::Draining {
            return;
        }
        // The mode is set before the count is read. So either this thread sees the count of a concurrent
        // `message_queued`, or that call sees the new mode.
        self.set_mode(LinkMode::Direct);
        if self.queued_count() != delivered {
            return self.set_mode(LinkMode::Draining);
        }
        for lane in self.lanes.iter().step_by(2) {
            let mut lane = lane.lock();
            lane.set_mode(LinkMode::Direct);
            self.send_unsent(&mut lane);
        }
    }
}
