//! Acknowledgements whose Reason String tells the client why its request is refused.

use dunlin_codec::{
    Ack, AckKind, Packet, PacketId, PropertiesBuf, Property, ReasonCode, ReasonCodesBuf, Suback,
    encoded_len,
};

use crate::encode::{push_property, write_packet};
use crate::{Acknowledgement, Server};

impl Server {
    /// Refuses a PUBLISH like [`Server::acknowledge`], with `message` as Reason String. The string is omitted if the
    /// client doesn't accept it, or while other acknowledgements are postponed.
    #[cold]
    pub fn refuse_publish(
        &mut self,
        acknowledgement: Acknowledgement,
        reason: ReasonCode,
        message: &str,
        out: &mut Vec<u8>,
    ) {
        let properties = reason_string(message);
        let ack = Ack {
            packet_id: acknowledgement.packet_id,
            reason,
            properties: properties.as_properties(),
        };
        let packet = match acknowledgement.kind {
            AckKind::Puback => Packet::Puback(ack),
            _ => Packet::Pubrec(ack),
        };
        if self.deferred_len() == 0 && self.accepts_with_reason_string(&packet) {
            // `acknowledge` is called only to update the state of the packet ID. The plain PUBACK or PUBREC that it
            // writes goes to a throwaway buffer, because `packet`, which has the Reason String, is sent instead.
            self.acknowledge(acknowledgement, reason, &mut Vec::new());
            write_packet(&packet, self.version, out);
        } else {
            self.acknowledge(acknowledgement, reason, out);
        }
    }

    /// Sends SUBACK like [`Server::send_suback`], with `message` as Reason String if the client accepts it.
    #[cold]
    pub fn refuse_subscriptions(
        &self,
        packet_id: PacketId,
        reasons: &ReasonCodesBuf,
        message: &str,
        out: &mut Vec<u8>,
    ) {
        let properties = reason_string(message);
        let packet = Packet::Suback(Suback {
            packet_id,
            properties: properties.as_properties(),
            reasons: reasons.as_reason_codes(),
        });
        if self.accepts_with_reason_string(&packet) {
            write_packet(&packet, self.version, out);
        } else {
            self.send_suback(packet_id, reasons, out);
        }
    }

    /// Returns whether the client accepts an acknowledgement that has a Reason String [MQTT-3.1.2-29] [MQTT-3.4.2-2]
    /// [MQTT-3.5.2-2] [MQTT-3.9.2-1].
    fn accepts_with_reason_string(&self, packet: &Packet<'_>) -> bool {
        self.wants_problem_information
            && self.version.has_properties()
            && encoded_len(packet, self.version) <= self.maximum_packet_size as usize
    }
}

fn reason_string(message: &str) -> PropertiesBuf {
    let mut properties = PropertiesBuf::new();
    push_property(&mut properties, Property::ReasonString(message));
    properties
}
