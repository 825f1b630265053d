//! Packet IDs that the client may hold although the session doesn't know them. See `outbound/unknown_ids.rs`.

use crate::Server;

impl Server {
    /// Assumes that the client may still hold any QoS 2 packet ID, because a part of the session state was lost. Each
    /// ID is then released with PUBREL before it is used for QoS 2.
    pub fn assume_peer_holds_stale_packet_ids(&mut self) {
        self.outbound.assume_peer_holds_stale_packet_ids();
    }

    /// Returns whether a QoS 2 message may be sent next. If not, it must wait for an acknowledgement from the client.
    /// [`Server::send_quota`] must be greater than 0.
    #[inline]
    pub fn try_choose_qos_2_packet_id(&mut self, out: &mut Vec<u8>) -> bool {
        self.outbound.try_choose_qos_2_packet_id(self.version, out)
    }

    /// After a loss of session state, the server clears QoS 2 packet IDs that the client may still hold by sending
    /// PUBREL. While the first such PUBREL is unanswered, returns the number of connections on which it was sent,
    /// including this one.
    pub fn connections_with_unanswered_pubrel_probe(&self) -> Option<u8> {
        self.outbound.connections_with_unanswered_pubrel_probe()
    }

    /// Stops waiting for the client to answer the [first PUBREL that clears a stale packet
    /// ID](Server::connections_with_unanswered_pubrel_probe), and uses all packet IDs again.
    pub fn stop_clearing_stale_packet_ids(&mut self) {
        self.outbound.stop_clearing_stale_packet_ids();
    }
}
