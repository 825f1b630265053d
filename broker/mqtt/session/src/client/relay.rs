//! Single steps of QoS 2 exchanges, for a bridge that passes each step on to another server.

use dunlin_codec::PacketId;

use crate::client::session::Client;

impl Client {
    /// Returns whether an unacknowledged message or request has this packet ID [MQTT-2.2.1-3].
    pub fn uses_packet_id(&self, packet_id: PacketId) -> bool {
        self.outbound.uses(packet_id) || self.requests.uses(packet_id)
    }

    /// Continues to number messages and requests at this packet ID, unless it is in use.
    pub fn prefer_packet_id(&mut self, packet_id: PacketId) {
        self.outbound.prefer_packet_id(packet_id);
    }

    /// Processes a successful PUBREC instead of [`Client::receive`]. Returns whether a QoS 2 message was waiting for it.
    /// The caller must then send PUBREL on this connection. The next connection sends it without being asked.
    pub fn receive_pubrec_without_release(&mut self, packet_id: PacketId) -> bool {
        self.pinged = None;
        self.outbound.pubrec_without_release(packet_id)
    }

    /// Sends PUBREL for an unused packet ID that the server may hold. The ID is in use until PUBCOMP.
    /// [`Client::send_quota`] must be greater than 0.
    pub fn release_packet_id(&mut self, packet_id: PacketId, out: &mut Vec<u8>) {
        debug_assert!(self.send_quota() > 0 && !self.uses_packet_id(packet_id));
        self.outbound.release(packet_id, self.version, out);
    }
}
