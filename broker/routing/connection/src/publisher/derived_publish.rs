//! Message of a client whose acknowledgement waits for the messages that filter plugins have derived from it.

use std::mem;
use std::sync::Arc;
use std::task::Poll;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_router::ports::{Commit, PendingAcks};
use dunlin_router::{Delayed, Origin, Published, QueueFillLevel, Session};
use dunlin_session::{DeferredAck, Message};

use crate::client::Client;
use crate::client::publish_refusal::QUEUE_REFUSAL;
use crate::publisher::derived::{DerivedMessages, publish_even_if_store_busy, report_if_refused};
use crate::publisher::obstacle_wait::StoreOrQueueWait;
use crate::worker::Worker;
use crate::worker::turn::Turn;

/// Progress of publishing a client's message (the *original*) and the messages that plugins have derived from it. They
/// are published in order: each one starts when the previous one is queued for all its subscribers.
pub(crate) struct DerivedPublish {
    current: Step,
    derived: DerivedMessages,
    /// QoS of the original message.
    qos: Qos,
    /// PUBACK or PUBREC to send at the end; `None` for QoS 0.
    deferred_ack: Option<DeferredAck>,
    /// Reason code for the acknowledgement, based on the messages published so far. `None` until the client's own
    /// message is queued for all its subscribers.
    reason: Option<ReasonCode>,
    commit: Commit,
    /// Acknowledgements that other nodes still owe for the messages published so far. Saved here when the next derived
    /// message has to wait.
    node_acks: Option<Arc<PendingAcks>>,
    /// Slow subscriber for which the publisher should pause after all derived messages are published.
    pub slow_consumer: Option<Arc<Session>>,
    /// Whether the client's PUBLISH was refused without a PUBACK or PUBREC, so that the client will send it again.
    pub is_unanswered: bool,
}

/// State of the last message that was passed to the router.
enum Step {
    Routed(Published),
    Delayed(Message, StoreOrQueueWait),
}

impl DerivedPublish {
    pub fn new(
        original: Published,
        qos: Qos,
        deferred_ack: Option<DeferredAck>,
        mut derived: DerivedMessages,
    ) -> Self {
        derived.is_promised = qos != Qos::AtMostOnce;
        DerivedPublish {
            current: Step::Routed(original),
            derived,
            qos,
            deferred_ack,
            reason: None,
            commit: Commit::default(),
            node_acks: None,
            slow_consumer: None,
            is_unanswered: false,
        }
    }

    /// Returns what the current message waits for (the store or a full queue), or `None` if it waits for neither.
    pub fn store_or_queue_wait(&self) -> Option<&StoreOrQueueWait> {
        match &self.current {
            Step::Delayed(_, wait) => Some(wait),
            Step::Routed(_) => None,
        }
    }

    /// Publishes derived messages until one must wait, without registering a waker. Returns `true` if all are published
    /// and the client's PUBLISH, from which they were derived, is acknowledged or refused.
    pub fn advance(
        &mut self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        level: Option<QueueFillLevel>,
    ) -> bool {
        while let Step::Routed(published) = &mut self.current
            && published.is_complete()
        {
            let published = mem::take(published);
            let reason = self.add_result(client, published);
            let next =
                (!reason.is_error()).then(|| self.derived.publish_next(client, turn.worker, level));
            self.current = match next.flatten() {
                Some(Ok(published)) => Step::Routed(published),
                Some(Err(Delayed { message, obstacle })) => {
                    let wait = StoreOrQueueWait::new(obstacle);
                    turn.worker.counters.add(wait.wait_count_metric(), 1);
                    Step::Delayed(message, wait)
                }
                None => {
                    self.answer(client, turn, reason);
                    return true;
                }
            };
        }
        if self.deferred_ack.is_some() {
            // Take the acknowledgements that other nodes still owe. They also cover the client's earlier messages in
            // this poll, so the packets that this poll sends to the client must wait for them too.
            self.node_acks = turn.worker.dispatch.borrow_mut().take_pending_acks();
            turn.conditions
                .withhold_output_until_nodes_acknowledge(self.node_acks.clone());
        }
        false
    }

    /// Publishes the remaining derived messages, and then acknowledges or refuses the client's PUBLISH. `level` is how
    /// full a subscriber's queue must be to delay a message, or `None` if the connection is closing.
    pub fn poll(
        &mut self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        level: Option<QueueFillLevel>,
    ) -> Poll<()> {
        loop {
            let mut node_acks = self.node_acks.iter();
            if node_acks.any(|acks| acks.wake_on_complete(turn.context.waker())) {
                return Poll::Pending;
            }
            let is_waiting = self.poll_current(client, turn, level).is_pending();
            if self.advance(client, turn, level) {
                return Poll::Ready(());
            } else if is_waiting && self.node_acks.is_none() {
                return Poll::Pending;
            }
        }
    }

    /// Publishes the remaining messages after the connection has ended. The client gets no acknowledgement, but its
    /// session must recognize a retransmission of a QoS 2 message [MQTT-4.3.3-10].
    pub fn publish_remaining_after_disconnect(&mut self, client: &mut Client, worker: &Worker) {
        let mut published = match &mut self.current {
            Step::Routed(published) => mem::take(published),
            Step::Delayed(message, _) => publish_even_if_store_busy(worker, message),
        };
        worker
            .dispatch
            .borrow_mut()
            .finish_fan_out_blocking(&mut published);
        let reason = self.add_result(client, published);
        if !reason.is_error() {
            self.derived.publish_now(client, worker);
        }
        if let Some(deferred_ack) = self.deferred_ack.take() {
            let discarded = &mut Vec::new();
            client
                .mqtt
                .acknowledge_deferred(deferred_ack, reason, discarded);
        }
    }

    /// Makes progress on the message that is being published. If the store or a full queue has delayed it, waits until
    /// the router accepts it. If it is already accepted, waits until it is queued for all its subscribers.
    fn poll_current(
        &mut self,
        client: &Client,
        turn: &mut Turn<'_, '_>,
        level: Option<QueueFillLevel>,
    ) -> Poll<()> {
        let worker = turn.worker;
        loop {
            let (message, wait) = match &mut self.current {
                Step::Routed(published) => return published.poll_complete(turn.context),
                Step::Delayed(message, wait) => (&*message, wait),
            };
            let retried = if level.is_none() && wait.is_waiting_for_store() {
                Ok(publish_even_if_store_busy(worker, message))
            } else if wait.must_keep_waiting(&worker.router, level, turn.context.waker()) {
                return Poll::Pending;
            } else {
                worker
                    .dispatch
                    .borrow_mut()
                    .retry(message, Origin::Untracked, level)
            };
            match retried {
                Ok(published) => {
                    report_if_refused(client, worker, &published, message.topic());
                    self.current = Step::Routed(published);
                    return Poll::Ready(());
                }
                Err(obstacle) => wait.obstacle = obstacle,
            }
        }
    }

    /// Adds the complete result of a message, and returns the reason code for the original. After an error, the client
    /// is expected to send the original again, so no further messages are published.
    fn add_result(&mut self, client: &Client, published: Published) -> ReasonCode {
        let learns_reason = self.deferred_ack.is_some() && client.mqtt.version().has_reason_codes();
        let reason = match self.reason {
            None if learns_reason => published.reason(),
            // A full queue has refused a derived message, after the client's own message was published. At QoS 1,
            // return an error, so that the client sends its message again. At QoS 2, don't: that would publish the
            // client's message twice.
            Some(_) if published.is_refused && self.qos == Qos::AtLeastOnce => {
                ReasonCode::QuotaExceeded
            }
            Some(reason) if published.matched == 0 => reason,
            _ => ReasonCode::Success,
        };
        self.commit = self.commit.max(published.commit);
        self.slow_consumer = published.slow_consumer.or(self.slow_consumer.take());
        *self.reason.insert(reason)
    }

    fn answer(&mut self, client: &mut Client, turn: &mut Turn<'_, '_>, reason: ReasonCode) {
        let Some(deferred_ack) = self.deferred_ack.take() else {
            return;
        };
        if reason.is_error() && !client.mqtt.version().has_reason_codes() {
            self.is_unanswered = true;
            client.session.disconnect(reason, QUEUE_REFUSAL);
            return;
        }
        turn.conditions.hold_for_commit(self.commit);
        turn.conditions.acked.add(self.derived.arrived_us);
        client
            .mqtt
            .acknowledge_deferred(deferred_ack, reason, turn.out);
    }
}
