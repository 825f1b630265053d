//! Decides which deliveries to a client count for the delivery times, and for which kind of recipient.

use dunlin_metrics::RecipientKind;
use dunlin_queues::FeedKind;
use dunlin_session::{AckOutcome, Delivery, Message};

use super::Subscriber;
use crate::client::Client;
use crate::client::consumer::Consumer;
use crate::listener::ClientKind;
use crate::worker::Worker;
use crate::worker::delivery_meter::Measurement;

impl Subscriber {
    /// Measures the delivery that an acknowledgement has completed, unless the client has refused the message.
    #[inline]
    pub fn measure_ack(&self, worker: &Worker, kind: ClientKind, outcome: &AckOutcome) {
        if let AckOutcome::Finished(finished) = outcome
            && !finished.reason.is_error()
        {
            self.measure(worker, kind, &finished.delivery);
        }
    }

    /// Measures a delivery that the current turn has completed, if it is in the sample.
    #[inline(always)]
    pub fn measure(&self, worker: &Worker, kind: ClientKind, delivery: &Delivery) {
        if let Some(measurement) = self.sample(worker, kind, delivery) {
            worker.delivery_meter.finish(measurement);
        }
    }

    /// Starts to measure a delivery from the session's queue, if it counts and is in the sample.
    #[inline(always)]
    pub(super) fn sample(
        &self,
        worker: &Worker,
        kind: ClientKind,
        delivery: &Delivery,
    ) -> Option<Measurement> {
        let recipient = match kind {
            ClientKind::Ordinary => RecipientKind::Subscriber,
            ClientKind::Bridge => RecipientKind::Bridge,
            // The node of the final recipient measures the whole way.
            ClientKind::Node => return None,
        };
        let mut measurement = worker.delivery_meter.sample(recipient, &delivery.message)?;
        if delivery.retain && self.may_hold_old_retained {
            return None;
        }
        if kind == ClientKind::Ordinary && measurement.was_accepted_before(self.connected_at_us) {
            measurement.path.recipient = RecipientKind::OfflineSession;
        }
        Some(measurement)
    }

    /// Lets deliveries with the RETAIN flag count again, if the client has all retained messages for its subscriptions.
    #[cold]
    pub(super) fn check_old_retained_are_delivered(&mut self, client: &Client) {
        self.may_hold_old_retained = self.may_have_retained
            || client.mqtt.unacknowledged() > 0
            || client.session.queue_len() > 0;
    }
}

/// Starts to measure a delivery from a queue or stream, if it counts and is in the sample.
pub(super) fn sample_from_feed(
    worker: &Worker,
    consumer: &Consumer,
    message: &Message,
) -> Option<Measurement> {
    let meter = &worker.delivery_meter;
    match consumer.address.id.kind() {
        FeedKind::Queue => meter.sample(RecipientKind::Queue, message),
        FeedKind::Stream => {
            let measurement = meter.sample(RecipientKind::Stream, message);
            // The history of a stream is old, but not late.
            measurement
                .filter(|measurement| !measurement.was_accepted_before(consumer.opened_at_us))
        }
    }
}
