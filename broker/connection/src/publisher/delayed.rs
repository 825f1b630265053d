//! Message of a client that waits for the store, the full queue of a subscriber, or another node.

use std::task::{Poll, Waker};

use dunlin_metrics::Counter;
use dunlin_router::ports::Commit;
use dunlin_router::{Delayed, FullQueue, Obstacle, Origin, Published, Router, WaitLevel};
use dunlin_session::{DeferredAck, Message};
use dunlin_time::Monotonic;

use crate::client::Client;
use crate::client::publish_refusal::{PublishRefusal, QUEUE_REFUSAL};
use crate::publisher::large_fan_out::UnfinishedPublish;
use crate::worker::turn::Turn;

/// Wait for the store or a queue, and the message to publish afterwards.
pub(crate) struct DelayedPublish {
    /// `None` if only the client's next packets wait.
    message: Option<PendingMessage>,
    obstacle: Obstacle,
    /// Commit for which the connection's waker is registered, or the default value if there is none.
    requested: Commit,
    /// Time at which the wait for a queue may end without a wake-up.
    until: Option<Monotonic>,
    /// Whether the message was refused without an acknowledgement, so that the client will send it again.
    pub is_unanswered: bool,
}

struct PendingMessage {
    message: Message,
    origin: Origin,
    /// PUBACK or PUBREC to send when the message is published; `None` for QoS 0.
    deferred_ack: Option<DeferredAck>,
}

impl DelayedPublish {
    /// Creates the wait of a message that the router has returned.
    pub fn new(delayed: Delayed, origin: Origin, deferred_ack: Option<DeferredAck>) -> Self {
        let Delayed { message, obstacle } = delayed;
        DelayedPublish {
            message: Some(PendingMessage {
                message,
                origin,
                deferred_ack,
            }),
            ..DelayedPublish::without_message(obstacle)
        }
    }

    /// Creates a wait that only delays the client's next packets.
    pub fn without_message(obstacle: Obstacle) -> Self {
        DelayedPublish {
            message: None,
            obstacle,
            requested: Commit::default(),
            until: None,
            is_unanswered: false,
        }
    }

    pub fn waits_for_store(&self) -> bool {
        matches!(self.obstacle, Obstacle::Store)
    }

    /// Returns whether [`DelayedPublish::poll`] drops a message that the client will send again.
    pub fn is_dropped_at(&self, level: Option<WaitLevel>) -> bool {
        level.is_none() && self.waits_for_store() && self.message.is_some() && !self.has_qos_0()
    }

    pub fn has_qos_0(&self) -> bool {
        self.message
            .as_ref()
            .is_some_and(|it| it.deferred_ack.is_none())
    }

    /// Returns when [`DelayedPublish::poll`] must be called at the latest.
    pub fn deadline(&self) -> Option<Monotonic> {
        self.until
    }

    /// Publishes and acknowledges the message once nothing is in its way. Returns the message if it has very many
    /// recipients and is still being queued.
    ///
    /// `level` is `None` if the connection is closing. The message then passes full queues, but is dropped if the store is
    /// busy. It wasn't acknowledged, so the client can send it again if it is above QoS 0.
    pub fn poll(
        &mut self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        level: Option<WaitLevel>,
    ) -> Poll<Option<UnfinishedPublish>> {
        let (router, counters) = (&turn.worker.router, &turn.worker.counters);
        loop {
            if level.is_none() && self.waits_for_store() {
                counters.add(Counter::PublishesStorageFull, self.message.is_some().into());
                return Poll::Ready(None);
            }
            if self.must_wait(router, level, turn.context.waker()) {
                return Poll::Pending;
            }
            let Some(pending) = &self.message else {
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
                Err(obstacle) => self.obstacle = obstacle,
            }
            // The caller must see that the message is dropped.
            if self.is_dropped_at(level) {
                turn.schedule_next();
                return Poll::Pending;
            }
        }
    }

    /// Unregisters the connection's waker from the queue that the message waits for.
    pub fn cancel(&self, waker: &Waker) {
        if let Obstacle::Queue(FullQueue::Local(session)) = &self.obstacle {
            session.cancel_wait(waker);
        }
    }

    /// Returns whether the obstacle remains. If so, `waker` is woken when it may be gone.
    fn must_wait(&mut self, router: &Router, level: Option<WaitLevel>, waker: &Waker) -> bool {
        if let Obstacle::Queue(queue) = &self.obstacle {
            self.until = level.and_then(|level| queue.wait_until(router, level, Some(waker)));
            return self.until.is_some();
        }
        self.until = None;
        if let Obstacle::EarlierMessages(acks) = &self.obstacle {
            return level.is_some() && acks.wake_on_complete(waker);
        }
        while router.is_store_busy() {
            let next = router.next_commit();
            if self.requested == next || router.wake_on_commit(next, waker) {
                self.requested = next;
                return true;
            }
        }
        false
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

    /// Acknowledges the message after it was published, unless it is still being queued.
    fn finish(
        &self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        published: Published,
    ) -> Option<UnfinishedPublish> {
        if !published.is_complete() {
            return Some(UnfinishedPublish::with_deferred_ack(
                turn,
                published,
                self.deferred_ack,
            ));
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
