//! SUBSCRIBE and UNSUBSCRIBE packets without a response. Their packet IDs must differ from those of unacknowledged
//! messages.

use dunlin_codec::{PacketId, Suback};

use crate::Failure;

/// Maximum number of SUBSCRIBE and UNSUBSCRIBE packets without a response.
pub const MAXIMUM_REQUESTS: usize = 1024;

/// SUBSCRIBE and UNSUBSCRIBE packets without a response; at most [`MAXIMUM_REQUESTS`].
#[derive(Debug, Default)]
pub(super) struct Requests(Vec<OpenRequest>);

#[derive(Debug)]
struct OpenRequest {
    packet_id: PacketId,
    is_subscribe: bool,
    filters: usize,
}

impl Requests {
    /// Returns whether no further request may be sent before a response arrives.
    pub fn is_full(&self) -> bool {
        self.0.len() >= MAXIMUM_REQUESTS
    }

    /// Returns whether a request uses this packet ID.
    pub fn uses(&self, packet_id: PacketId) -> bool {
        self.0.iter().any(|open| open.packet_id == packet_id)
    }

    /// Adds a request that was sent, with its number of topic filters.
    pub fn add(&mut self, packet_id: PacketId, is_subscribe: bool, filters: usize) {
        debug_assert!(
            !self.uses(packet_id) && !self.is_full(),
            "the packet ID of a request must be free"
        );
        self.0.push(OpenRequest {
            packet_id,
            is_subscribe,
            filters,
        });
    }

    /// Removes the request that a SUBACK or UNSUBACK responds to.
    ///
    /// # Errors
    /// There is no such request.
    pub fn complete(&mut self, ack: &Suback<'_>, is_subscribe: bool) -> Result<(), Failure> {
        let matches_response = |open: &OpenRequest| {
            open.packet_id == ack.packet_id
                && open.is_subscribe == is_subscribe
                && (ack.reasons.is_empty() || ack.reasons.len() == open.filters)
        };
        let Some(at) = self.0.iter().position(matches_response) else {
            return Err(Failure::protocol(
                "SUBACK or UNSUBACK without a matching request [MQTT-3.8.4-2] [MQTT-3.8.4-6]",
            ));
        };
        self.0.swap_remove(at);
        Ok(())
    }
}
