//! Recording of sent and acknowledged messages in the store, from which sessions are restored after a restart.

use dunlin_codec::{PacketId, Qos, ReasonCode};
use dunlin_journal::{Change, EntryKey};
use dunlin_metrics::Counter;
use dunlin_router::ports::Urgency;
use dunlin_session::{AckOutcome, Delivery, FinishedDelivery, SendOutcome};

use crate::client::Client;
use crate::worker::turn::Turn;

impl Client {
    /// Records in the store that a message from the stored queue was sent to the client or dropped.
    pub fn record_sent(&self, turn: &mut Turn<'_, '_>, sent: &SendOutcome, delivery: &Delivery) {
        let session = self.session.id;
        if *sent != SendOutcome::Sent || delivery.qos == Qos::AtMostOnce {
            let entry = EntryKey::from_delivery(delivery);
            return turn.buffer_store_change(Change::Dequeued { session, entry });
        }
        let change = Change::Sent {
            session,
            entry: EntryKey::from_delivery(delivery),
            packet_id: self.mqtt.last_packet_id(),
        };
        // For QoS 1, the packet ID is only needed for retransmission. For QoS 2, losing it could duplicate the message.
        match delivery.qos {
            Qos::ExactlyOnce => turn.record(change, Urgency::Now),
            _ => turn.buffer_store_change(change),
        }
    }

    /// Records in the store that a queued message won't be sent to the client. Does nothing if the message isn't
    /// stored.
    pub fn record_dropped(&self, turn: &mut Turn<'_, '_>, delivery: &Delivery) {
        let session = self.session.id;
        if delivery.stored {
            let entry = EntryKey::from_delivery(delivery);
            turn.buffer_store_change(Change::Dequeued { session, entry });
        }
    }

    /// Records in the store that unacknowledged messages won't be retransmitted, and counts them in the metric `cause`.
    pub fn drop_inflight(
        &self,
        turn: &mut Turn<'_, '_>,
        dropped: Vec<(PacketId, Delivery)>,
        cause: Counter,
    ) {
        for (packet_id, delivery) in dropped {
            turn.worker.counters.add(cause, 1);
            let awaits_pubcomp = delivery.qos == Qos::ExactlyOnce;
            let finished = FinishedDelivery {
                delivery,
                packet_id,
                awaits_pubcomp,
                was_oldest: false,
                reason: ReasonCode::Success,
            };
            self.record_finished(turn, &finished);
        }
        turn.record_buffered_store_changes();
    }

    /// Records in the store how an acknowledgement from the client has changed the state of a message.
    #[inline]
    pub fn record_ack(&mut self, turn: &mut Turn<'_, '_>, outcome: &AckOutcome) {
        if let (Some(consumers), AckOutcome::Finished(finished)) = (&mut self.consumers, outcome) {
            let meter = &turn.worker.delivery_meter;
            consumers.acknowledge(&mut self.mqtt, meter, finished.packet_id, finished.reason);
        }
        match outcome {
            AckOutcome::Nothing => {}
            AckOutcome::Finished(finished) => self.record_finished(turn, finished),
            AckOutcome::Completed(packet_id) => self.record_pubcomp(turn, *packet_id),
            AckOutcome::Released(packet_id) => self.record_pubrel(turn, *packet_id),
        }
    }

    /// Records in the store that the client has accepted or refused a message.
    fn record_finished(&self, turn: &mut Turn<'_, '_>, finished: &FinishedDelivery) {
        let session = self.session.id;
        let packet_id = finished.packet_id;
        if !finished.delivery.stored {
            return;
        }
        if finished.awaits_pubcomp {
            // The change must be durable before PUBREL is sent, because the message must not be retransmitted after
            // PUBREL.
            return turn.record(Change::PubrecReceived { session, packet_id }, Urgency::Now);
        }
        if finished.delivery.qos == Qos::ExactlyOnce
            || !finished.was_oldest && self.has_inflight_duplicate(&finished.delivery)
        {
            // The stored queue may have this message twice, and `Change::Dequeued` could remove the other entry. Only
            // the packet ID identifies the right one.
            return self.record_pubcomp(turn, packet_id);
        }
        self.record_dropped(turn, &finished.delivery);
    }

    /// Returns whether a message is also in flight for another shared subscription or Subscription Identifier.
    fn has_inflight_duplicate(&self, delivery: &Delivery) -> bool {
        let mut inflight = self.mqtt.inflight_deliveries();
        let is_duplicate = |other: &Delivery| {
            other.stored
                && other.group.is_some() == delivery.group.is_some()
                && other.message.id() == delivery.message.id()
        };
        // A copy without an identifier precedes the other copies with its QoS, so `Change::Dequeued` finds it.
        let may_follow_duplicate =
            delivery.group.is_some() || !delivery.identifiers.as_slice().is_empty();
        may_follow_duplicate && inflight.any(is_duplicate)
    }

    /// Records in the store that the exchange with this packet ID is complete, usually after PUBCOMP.
    fn record_pubcomp(&self, turn: &mut Turn<'_, '_>, packet_id: PacketId) {
        let session = self.session.id;
        if self.session.is_stored() {
            turn.buffer_store_change(Change::PubcompReceived { session, packet_id });
        }
    }

    /// Records in the store that the client has sent PUBREL.
    fn record_pubrel(&self, turn: &mut Turn<'_, '_>, packet_id: PacketId) {
        let session = self.session.id;
        if self.session.is_stored() {
            turn.record(Change::PubrelReceived { session, packet_id }, Urgency::Now);
        }
    }
}
