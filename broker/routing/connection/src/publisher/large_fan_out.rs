//! Message of a client that the router queues in the background, because it has very many recipients.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use dunlin_codec::ReasonCode;
use dunlin_router::Published;
use dunlin_router::ports::PendingAcks;
use dunlin_session::{Acknowledgement, DeferredAck};

use crate::client::Client;
use crate::worker::turn::Turn;

/// Message that is not in all its queues yet. Its acknowledgement and the client's next packets wait for it.
pub(crate) struct UnfinishedPublish {
    published: Published,
    /// PUBACK or PUBREC to send afterwards; `None` for QoS 0.
    deferred_ack: Option<DeferredAck>,
    /// Acknowledgements that other nodes owe for the message.
    node_acks: Option<Arc<PendingAcks>>,
    /// Arrival of the message, in microseconds of the process clock.
    arrived_us: u64,
}

impl UnfinishedPublish {
    /// Postpones the acknowledgement of a message that the client has just published.
    #[cold]
    pub fn new(
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        published: Published,
        acknowledgement: Option<Acknowledgement>,
    ) -> Self {
        let deferred_ack = acknowledgement.map(|one| client.mqtt.defer(one));
        Self::with_deferred_ack(turn, published, deferred_ack)
    }

    pub fn with_deferred_ack(
        turn: &mut Turn<'_, '_>,
        published: Published,
        deferred_ack: Option<DeferredAck>,
    ) -> Self {
        // These pending acknowledgements also cover the earlier messages of this turn, so the turn's output waits for them.
        let mut dispatch = turn.worker.dispatch.borrow_mut();
        let node_acks = deferred_ack.and_then(|_| dispatch.take_pending_acks());
        turn.conditions
            .withhold_output_until_nodes_acknowledge(node_acks.clone());
        UnfinishedPublish {
            published,
            deferred_ack,
            node_acks,
            arrived_us: turn.worker.counters.turn_start_us(),
        }
    }

    /// Returns whether the client gets an acknowledgement for the message.
    pub fn is_acknowledged(&self) -> bool {
        self.deferred_ack.is_some()
    }

    /// Acknowledges the message once it is in all its queues and other nodes have confirmed it. Returns the complete
    /// result.
    pub fn poll_acknowledge(
        &mut self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
    ) -> Poll<Published> {
        ready!(self.published.poll_complete(turn.context));
        let mut node_acks = self.node_acks.iter();
        if node_acks.any(|acks| acks.wake_on_complete(turn.context.waker())) {
            return Poll::Pending;
        }
        if let Some(deferred_ack) = self.deferred_ack.take() {
            turn.conditions.hold_for_commit(self.published.commit);
            turn.conditions.acked.add(self.arrived_us);
            let reason = self.published.reason();
            client
                .mqtt
                .acknowledge_deferred(deferred_ack, reason, turn.out);
        }
        Poll::Ready(std::mem::take(&mut self.published))
    }

    /// Waits until the message is in all its queues, although the connection has ended. The client gets no
    /// acknowledgement, but its session must recognize a retransmission of a QoS 2 message [MQTT-4.3.3-10].
    pub fn poll_fan_out_after_disconnect(
        &mut self,
        client: &mut Client,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        ready!(self.published.poll_complete(context));
        let reason = self.published.reason();
        // A refused message isn't recorded as received, so that the client's retransmission is handled as a new message.
        if let Some(deferred_ack) = self.deferred_ack.take()
            && reason != ReasonCode::QuotaExceeded
        {
            let discarded = &mut Vec::new();
            client
                .mqtt
                .acknowledge_deferred(deferred_ack, reason, discarded);
        }
        Poll::Ready(())
    }
}
