//! Message of a client that waits for the store, the full queue of a subscriber, or another node.

use std::task::Poll;

use dunlin_metrics::Counter;
use dunlin_router::{Delayed, Obstacle, Origin, Published, QueueFillLevel};
use dunlin_session::{DeferredAck, Message};

use crate::client::Client;
use crate::client::publish_refusal::{PublishRefusal, QUEUE_REFUSAL};
use crate::publisher::derived::DerivedMessages;
use crate::publisher::derived_publish::DerivedPublish;
use crate::publisher::large_fan_out::UnfinishedPublish;
use crate::publisher::obstacle_wait::StoreOrQueueWait;
use crate::worker::turn::Turn;

/// Publish that is delayed until the store is no longer busy or a subscriber's queue has room.
pub(crate) struct DelayedPublish {
    /// Message to publish after the wait. `None` if only the client's next packets wait.
    message: Option<PendingMessage>,
    pub wait: StoreOrQueueWait,
    /// Whether the message was refused without an acknowledgement, so that the client will send it again.
    pub is_unanswered: bool,
}

/// Work that remains after the router has taken a delayed message.
pub(crate) enum RemainingWork {
    FanOut(Box<UnfinishedPublish>),
    Derived(Box<DerivedPublish>),
}

struct PendingMessage {
    message: Message,
    origin: Origin,
    /// PUBACK or PUBREC to send when the message is published; `None` for QoS 0.
    deferred_ack: Option<DeferredAck>,
    derived: Option<DerivedMessages>,
}

impl DelayedPublish {
    /// Creates a delayed publish for a message that the router cannot accept yet.
    pub fn new(
        delayed: Delayed,
        origin: Origin,
        deferred_ack: Option<DeferredAck>,
        derived: Option<DerivedMessages>,
    ) -> Self {
        let Delayed { message, obstacle } = delayed;
        DelayedPublish {
            message: Some(PendingMessage {
                message,
                origin,
                deferred_ack,
                derived,
            }),
            ..DelayedPublish::without_message(obstacle)
        }
    }

    /// Creates a wait that holds no message to publish, because the client's last message is already published. It only
    /// delays the client's next packets until `obstacle`, such as a full queue, is gone.
    pub fn without_message(obstacle: Obstacle) -> Self {
        DelayedPublish {
            message: None,
            wait: StoreOrQueueWait::new(obstacle),
            is_unanswered: false,
        }
    }

    pub fn waits_for_store(&self) -> bool {
        self.wait.is_waiting_for_store()
    }

    /// Returns whether the next [`DelayedPublish::poll`] will drop a QoS 1 or 2 message without acknowledging it. That
    /// happens if the connection is closing (`level` is `None`) while the message waits for the store.
    pub fn would_drop_message(&self, level: Option<QueueFillLevel>) -> bool {
        level.is_none()
            && self.waits_for_store()
            && self.message.is_some()
            && !self.holds_qos_0_message()
    }

    pub fn holds_qos_0_message(&self) -> bool {
        self.message
            .as_ref()
            .is_some_and(|it| it.deferred_ack.is_none())
    }

    /// Publishes and acknowledges the delayed message once the store or the subscriber's queue can take it. If it still
    /// has to be queued for very many recipients, or plugins have derived messages from it, returns that work, which
    /// then includes sending the acknowledgement.
    ///
    /// `level` is how full a queue must be to delay the message, or `None` if the connection is closing. Full queues
    /// then don't delay it, but it is dropped if the store is busy. It wasn't acknowledged, so the client can send it
    /// again if it is above QoS 0.
    pub fn poll(
        &mut self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        level: Option<QueueFillLevel>,
    ) -> Poll<Option<RemainingWork>> {
        let (router, counters) = (&turn.worker.router, &turn.worker.counters);
        loop {
            if level.is_none() && self.waits_for_store() {
                counters.add(Counter::PublishesStorageFull, self.message.is_some().into());
                return Poll::Ready(None);
            }
            if self
                .wait
                .must_keep_waiting(router, level, turn.context.waker())
            {
                return Poll::Pending;
            }
            let Some(pending) = &mut self.message else {
                return Poll::Ready(None);
            };
            let mut dispatch = turn.worker.dispatch.borrow_mut();
            let retried = dispatch.retry(&pending.message, pending.origin, level);
            drop(dispatch);
            match retried {
                Ok(published) if published.is_refused => {
                    self.is_unanswered = !pending.refuse(client, turn);
                    return Poll::Ready(None);
                }
                Ok(published) => return Poll::Ready(pending.finish(client, turn, published)),
                Err(obstacle) => self.wait.obstacle = obstacle,
            }
            // The message now waits for the store on a closing connection, so it will be dropped. Leave that to the
            // next poll: the caller checks `would_drop_message` before each poll, and must learn of the drop to discard
            // the client's later messages too.
            if self.would_drop_message(level) {
                turn.schedule_next_poll();
                return Poll::Pending;
            }
        }
    }
}

impl PendingMessage {
    /// Tells the client that a full queue refuses the message. Returns `false` if its MQTT version has no reason codes. It is
    /// then disconnected instead.
    #[cold]
    fn refuse(&self, client: &mut Client, turn: &mut Turn<'_, '_>) -> bool {
        let refusal = PublishRefusal::QueueFull;
        client.report_refused(&turn.worker.counters, &refusal.into(), self.message.topic());
        let has_reason_codes = client.mqtt.version().has_reason_codes();
        if let Some(deferred_ack) = self.deferred_ack.filter(|_| has_reason_codes) {
            (client.mqtt).acknowledge_deferred(deferred_ack, refusal.reason(), turn.out);
        } else {
            client.session.disconnect(refusal.reason(), QUEUE_REFUSAL);
        }
        has_reason_codes
    }

    /// Acknowledges the message after it was published, unless it is still being queued or has derived messages.
    fn finish(
        &mut self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        published: Published,
    ) -> Option<RemainingWork> {
        if let Some(derived) = self.derived.take() {
            let rest =
                DerivedPublish::new(published, self.message.qos(), self.deferred_ack, derived);
            return Some(RemainingWork::Derived(Box::new(rest)));
        }
        if !published.is_complete() {
            let rest = UnfinishedPublish::with_deferred_ack(turn, published, self.deferred_ack);
            return Some(RemainingWork::FanOut(Box::new(rest)));
        }
        let deferred_ack = self.deferred_ack?;
        turn.conditions.hold_for_commit(published.commit);
        if let Some(arrival) = self.message.arrival() {
            turn.conditions.acked.add(arrival.at_us);
        }
        client
            .mqtt
            .acknowledge_deferred(deferred_ack, published.reason(), turn.out);
        None
    }
}
