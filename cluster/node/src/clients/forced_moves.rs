//! Decides when the store of a removed node disconnects a client, so that the client's session can move.
//!
//! A relay can't pause long enough for a backlog above 128 MiB. Its client is disconnected for the move, unless it is
//! catching up.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

/// Time over which the progress of a client with a long queue is measured. It doubles with each disconnect, because a
/// move can fail repeatedly.
const FIRST_INTERVAL: Duration = Duration::from_secs(10);
const MAX_INTERVAL: Duration = Duration::from_secs(3600);
/// Rate at which a client must shorten a long queue to stay connected.
const MIN_BYTES_PER_SECOND: u64 = 1 << 20;

/// Connected clients whose sessions could not move with their connections. Bounded by the sessions in one store.
#[derive(Default)]
pub(crate) struct ForcedMoves {
    /// Clients that were disconnected with a short queue.
    disconnected: HashSet<Arc<str>>,
    long_queues: HashMap<Arc<str>, Measurement>,
}

/// Size of a queue at the start of an interval.
struct Measurement {
    at: Instant,
    bytes: u64,
    interval: Duration,
}

impl ForcedMoves {
    pub fn was_disconnected(&self, client_id: &str) -> bool {
        self.disconnected.contains(client_id)
    }

    /// Returns whether a client doesn't shorten its long queue quickly. `bytes` is the size of the queue.
    pub fn is_slow(&mut self, client_id: &Arc<str>, bytes: u64, now: Instant) -> bool {
        let first = Measurement {
            at: now,
            bytes,
            interval: FIRST_INTERVAL,
        };
        let start = self.long_queues.entry(client_id.clone()).or_insert(first);
        let elapsed = now - start.at;
        if elapsed < start.interval {
            return false;
        }
        if start.bytes.saturating_sub(bytes) < elapsed.as_secs() * MIN_BYTES_PER_SECOND {
            return true;
        }
        start.at = now;
        start.bytes = bytes;
        false
    }

    /// Records that a client is disconnected. `long_queue_bytes` is `None` if its queue is short.
    pub fn record_disconnect(
        &mut self,
        client_id: &Arc<str>,
        long_queue_bytes: Option<u64>,
        now: Instant,
    ) {
        let Some(bytes) = long_queue_bytes else {
            self.disconnected.insert(client_id.clone());
            return;
        };
        if let Some(start) = self.long_queues.get_mut(client_id) {
            *start = Measurement {
                at: now,
                bytes,
                interval: (start.interval * 2).min(MAX_INTERVAL),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds at which a client is disconnected whose moves all fail.
    fn disconnects(mebibytes_at: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut moves = ForcedMoves::default();
        let client_id = "pump".into();
        let start = Instant::now();
        let is_disconnected = |second: &u64| {
            let now = start + Duration::from_secs(*second);
            let bytes = mebibytes_at(*second) << 20;
            let is_slow = moves.is_slow(&client_id, bytes, now);
            if is_slow {
                moves.record_disconnect(&client_id, Some(bytes), now);
            }
            is_slow
        };
        (0..100).filter(is_disconnected).collect()
    }

    #[test]
    fn a_client_stays_connected_while_it_catches_up() {
        assert_eq!(disconnects(|second| 1000 - 2 * second.min(80)), [90]);
    }

    #[test]
    fn a_slow_client_is_disconnected_at_growing_intervals() {
        assert_eq!(disconnects(|second| 1000 + second), [10, 30, 70]);
        assert_eq!(disconnects(|second| 1000 - second / 2), [10, 30, 70]);
    }
}
