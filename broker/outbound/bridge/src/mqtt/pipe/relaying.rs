//! Connects the messages of a pipe with the QoS 2 exchanges in its relay.

use dunlin_codec::Qos;

use super::Pipe;
use crate::client::connection::Connection;

impl Pipe {
    /// Stops relaying the exchanges of the messages that have arrived so far. After a new connection to either broker,
    /// the source may have no exchange for them any more.
    pub fn exclude_received_from_relay(&mut self) {
        self.relay.exclude_messages_up_to(self.intake.last_number());
    }

    /// Passes on the PUBREC packets that the destination has just sent. The messages stay in flight until PUBCOMP, so
    /// that they are published again if the destination loses its session.
    pub fn receive_pubrecs(&mut self, to: &mut Connection) {
        for id in self.relay.take_pubrecs(to) {
            let outbound = self.in_flight.get(&id);
            let outbound = outbound.filter(|outbound| outbound.needs_outcome_recorded());
            let origin = outbound.map(|outbound| outbound.origin).unwrap_or_default();
            if self.relay.on_pubrec(id, origin.number) {
                self.intake.acknowledgements.finish(origin);
            }
        }
    }

    /// Sends the PUBREL packets that are due. Call this after [`Pipe::map`], and before the source gets a PUBCOMP.
    /// `is_source_read` is `false` while no PUBREL can arrive from the source.
    pub fn send_releases(&mut self, to: Option<&mut Connection>, is_source_read: bool) {
        let queued = self.pending.iter().chain(&self.deferred);
        self.relay
            .keep_inherited(queued.filter_map(|outbound| outbound.origin.packet_id));
        let Some(to) = to else {
            return;
        };
        // The source gets its PUBREC packets in order. So held messages would wait for an earlier message, which may
        // need their part of the send quota.
        let mut next = self.pending.front().into_iter().chain(&self.deferred);
        let waits_for_earlier = !self.intake.dead_letters.is_empty()
            || next.any(|outbound| self.relay.has_overtaken(outbound.origin.number));
        if waits_for_earlier || !is_source_read && to.send_quota() == 0 {
            self.relay.release_held();
        }
        self.relay.send_releases(to);
    }

    /// Whether a process that starts after a crash may continue the exchanges with the destination `to`.
    pub fn is_settled(&self, to: &Connection) -> bool {
        // The MQTT client has more than the messages in flight while it releases single packet IDs.
        if !to.has_released_ids() || to.client.unacknowledged() > self.in_flight.len() {
            return false;
        }
        let all = self
            .in_flight
            .values()
            .chain(&self.pending)
            .chain(&self.deferred);
        let qos_2 = all.filter(|outbound| outbound.message.qos() == Qos::ExactlyOnce);
        self.relay
            .is_settled(qos_2.map(|outbound| outbound.origin.number))
    }

    /// Whether a message in flight can still be completed. Held messages need the source for that.
    pub fn can_complete_message(&self, is_source_up: bool) -> bool {
        let stuck = if is_source_up {
            0
        } else {
            self.relay.held().len()
        };
        self.in_flight.len() > stuck
    }
}
