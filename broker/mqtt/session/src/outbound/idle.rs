//! State of a sender between two connections, if no message is in flight.

use dunlin_codec::PacketId;

use super::Outbound;

/// Fields of an [`Outbound`] without inflight messages that [`Outbound::start_connection`] doesn't reset.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IdleOutbound {
    next_packet_id: PacketId,
    unknown_ids: u16,
}

impl IdleOutbound {
    /// Returns the state that a sender needs for its next connection, or `None` if messages are in flight.
    pub fn of(outbound: &Outbound) -> Option<Self> {
        outbound.inflight.messages.is_empty().then(|| IdleOutbound {
            next_packet_id: outbound.next_packet_id(),
            unknown_ids: outbound.unknown_ids,
        })
    }

    pub fn unpack(self) -> Outbound {
        let mut outbound = Outbound {
            unknown_ids: self.unknown_ids,
            ..Outbound::default()
        };
        outbound.inflight.skip_to(self.next_packet_id);
        outbound
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packet_ids_continue_after_unpacking() {
        for used_ids in [0, 1, 7, 65_534, 65_535, 65_536] {
            let mut original = Outbound::default();
            original.assume_peer_holds_stale_packet_ids();
            for _ in 0..used_ids {
                original.reserve_packet_id();
            }
            let mut unpacked = IdleOutbound::of(&original).expect("no messages").unpack();
            assert_eq!(unpacked.unknown_ids, original.unknown_ids);
            for _ in 0..3 {
                assert_eq!(unpacked.reserve_packet_id(), original.reserve_packet_id());
            }
        }
    }
}
