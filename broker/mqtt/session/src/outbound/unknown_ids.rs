//! Packet IDs of QoS 2 messages after the sender has lost a part of its session state.
//!
//! The peer keeps the ID of a QoS 2 message until PUBREL, and drops other messages with this ID as duplicates
//! [MQTT-4.3.3-10]. A sender that continues from a backup or an outdated replica doesn't know which IDs the peer keeps.
//! The sender therefore releases an ID with PUBREL, and only uses it for QoS 2 after the peer has answered. It releases
//! no more IDs than it needs at once.
//!
//! Some clients ignore a PUBREL for an ID that they don't hold, or disconnect, despite [MQTT-4.3.3-11]. So the first ID
//! is released alone, and the caller can give up if there is no answer.

use dunlin_codec::{AckKind, PacketId, Qos, ReasonCode, Version, encode_ack};

use super::Outbound;

/// Maximum number of packet IDs for which PUBREL is sent in one step, in case the peer still holds them.
const MAX_RELEASED_IDS_PER_STEP: usize = 32;

impl Outbound {
    /// Assumes that the peer may be waiting for a PUBREL for any QoS 2 packet ID, because session state was lost. Each
    /// ID is then cleared with a PUBREL before it is used for QoS 2. Has no effect if IDs are still being cleared after
    /// an earlier call.
    pub fn assume_peer_holds_stale_packet_ids(&mut self) {
        if self.unknown_ids == 0 {
            self.unknown_ids = u16::MAX;
        }
    }

    /// After a loss of session state, the sender tests with a PUBREL for packet ID 1 whether the peer answers such
    /// packets. While the PUBCOMP is missing, returns the number of connections on which that PUBREL was sent.
    pub(crate) fn connections_with_unanswered_pubrel_probe(&self) -> Option<u8> {
        self.find_first_release().map(|_| self.first_releases)
    }

    /// Stops clearing possibly stale QoS 2 packet IDs at the peer with PUBREL, and allows all IDs for new messages
    /// again. Only has an effect while the [first of these PUBRELs is
    /// unanswered](Outbound::connections_with_unanswered_pubrel_probe).
    pub(crate) fn stop_clearing_stale_packet_ids(&mut self) {
        if let Some(at) = self.find_first_release() {
            self.finish(at);
            (self.unknown_ids, self.first_releases) = (0, 0);
        }
    }

    fn find_first_release(&self) -> Option<usize> {
        let at = (self.first_releases > 0).then(|| self.inflight.find(PacketId::MIN))??;
        self.inflight.messages[at].delivery.is_none().then_some(at)
    }

    /// Chooses the packet ID of the next message, which has QoS 2. Returns `false` if the message must wait for an
    /// acknowledgement from the peer. [`Outbound::send_quota`] must be greater than 0.
    #[inline]
    pub(crate) fn try_choose_qos_2_packet_id(
        &mut self,
        version: Version,
        out: &mut Vec<u8>,
    ) -> bool {
        self.unknown_ids == 0
            || self.inflight.next_packet_id().get() <= self.highest_known_id()
            || self.try_choose_id_not_held_by_peer(version, out)
    }

    /// Returns the highest packet ID that is known not to be stale at the peer. After a loss of session state, the peer
    /// may still wait for a PUBREL for any higher ID, and would drop a new QoS 2 message with that ID as a duplicate.
    fn highest_known_id(&self) -> u16 {
        u16::MAX - self.unknown_ids
    }

    #[cold]
    fn try_choose_id_not_held_by_peer(&mut self, version: Version, out: &mut Vec<u8>) -> bool {
        if self.highest_known_id() == 0 && !self.probe_peer_with_pubrel_for_id_1(version, out) {
            return false;
        }
        let mut is_used = vec![false; self.highest_known_id().into()];
        for entry in &self.inflight.messages {
            if let Some(is_used) = is_used.get_mut(usize::from(entry.packet_id().get() - 1)) {
                *is_used = true;
            }
        }
        let free = (1..=u16::MAX).zip(is_used).find(|(_, is_used)| !is_used);
        let Some(id) = free.and_then(|(id, _)| PacketId::new(id)) else {
            self.release_ids(version, out);
            return false;
        };
        self.inflight.skip_to(id);
        true
    }

    /// Sends a PUBREL for packet ID 1 as soon as no inflight message uses that ID. This clears the ID in case the peer
    /// still holds it from lost session state, and tests whether the peer answers such packets. Returns whether it has
    /// answered.
    fn probe_peer_with_pubrel_for_id_1(&mut self, version: Version, out: &mut Vec<u8>) -> bool {
        if self.first_releases > 0 && self.find_first_release().is_none() {
            (self.unknown_ids, self.first_releases) = (u16::MAX - 1, 0);
            return true;
        }
        if self.inflight.find(PacketId::MIN).is_none() {
            self.release(PacketId::MIN, version, out);
            self.first_releases = 1;
        }
        false
    }

    /// Sends PUBREL for the lowest unknown packet IDs.
    fn release_ids(&mut self, version: Version, out: &mut Vec<u8>) {
        let ids = (self.highest_known_id()..u16::MAX).filter_map(|known| PacketId::new(known + 1));
        for id in ids.take(self.send_quota().min(MAX_RELEASED_IDS_PER_STEP)) {
            let entry = self.inflight.find(id).map(|at| &self.inflight.messages[at]);
            match entry.map(|entry| entry.delivery.as_ref().map(|it| it.qos)) {
                // An inflight QoS 1 message uses `id`. Its PUBACK won't clear a stale QoS 2 exchange with the same ID
                // at the peer, so this stops here, and a later call sends the PUBREL when the message is acknowledged.
                Some(Some(Qos::AtLeastOnce)) => return,
                // The ID belongs to an inflight QoS 2 exchange, whose PUBREL frees it anyway.
                Some(_) => {}
                None => self.release(id, version, out),
            }
            self.unknown_ids -= 1;
        }
    }

    /// Sends a PUBREL for a packet ID that no inflight message uses, in case the peer still holds the ID from a QoS 2
    /// exchange that this side has lost. The ID then counts as in flight until PUBCOMP.
    pub(crate) fn release(&mut self, id: PacketId, version: Version, out: &mut Vec<u8>) {
        self.inflight.reserve(id);
        self.inflight.push(None);
        self.sent += 1;
        encode_ack(AckKind::Pubrel, id, ReasonCode::Success, version, out);
    }
}
