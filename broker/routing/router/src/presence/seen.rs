//! Client events that this node has handled.

use std::collections::HashSet;

use crate::presence::record::PresenceRecord;

/// Minimum number of recent events that are remembered. The maximum is twice as many, which need about 9 MB.
const MIN_REMEMBERED_EVENTS: usize = 200_000;

/// Recent events, each identified by the checksum of its client ID and by its sequence number.
#[derive(Default)]
pub(crate) struct SeenEvents {
    current: HashSet<(u32, u64)>,
    previous: HashSet<(u32, u64)>,
}

impl SeenEvents {
    /// Records an event. Returns `false` if it is known, or if its connection has already ended.
    pub fn add(&mut self, event: &PresenceRecord) -> bool {
        let client = crc32fast::hash(event.client_id().as_bytes());
        let disconnect = event.seq.saturating_add(event.connected.into());
        if self.contains((client, event.seq)) || self.contains((client, disconnect)) {
            return false;
        }
        if self.current.len() == MIN_REMEMBERED_EVENTS {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.insert((client, event.seq));
        true
    }

    /// Returns whether the connect event of the same connection as `disconnect` was recorded.
    pub fn has_seen_matching_connect_event(&self, disconnect: &PresenceRecord) -> bool {
        let client = crc32fast::hash(disconnect.client_id().as_bytes());
        self.contains((client, disconnect.seq.saturating_sub(1)))
    }

    fn contains(&self, event: (u32, u64)) -> bool {
        self.current.contains(&event) || self.previous.contains(&event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::presence::record::NODE_DOWN;

    fn connect(client_id: &str, seq: u64) -> PresenceRecord {
        PresenceRecord {
            clientid: client_id.into(),
            connected: true,
            seq,
            ..PresenceRecord::default()
        }
    }

    #[test]
    fn no_event_of_a_connection_follows_its_disconnect() {
        let mut seen = SeenEvents::default();
        assert!(seen.add(&connect("pump", 10).ended(NODE_DOWN, 0)));
        assert!(!seen.add(&connect("pump", 10)));
        assert!(!seen.add(&connect("pump", 10).ended("tcp_closed", 0)));
        for other in [connect("valve", 10), connect("pump", 13)] {
            assert!(seen.add(&other));
            assert!(!seen.add(&other));
            assert!(seen.add(&other.clone().ended("tcp_closed", 0)));
            assert!(!seen.add(&other.ended(NODE_DOWN, 0)));
        }
    }

    #[test]
    fn only_the_latest_connections_are_remembered() {
        let mut seen = SeenEvents::default();
        let generation = MIN_REMEMBERED_EVENTS as u64;
        for seq in 0..=2 * generation {
            seen.add(&connect("pump", seq).ended(NODE_DOWN, 0));
        }
        assert!(seen.add(&connect("pump", generation - 1)));
        assert!(!seen.add(&connect("pump", generation)));
    }
}
