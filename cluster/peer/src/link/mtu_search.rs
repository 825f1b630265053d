//! Distinguishes a network that drops large packets from a connection that only temporarily uses small packets.
//!
//! A connection starts with packets of 1,200 bytes, and returns to this size for a minute after several bursts of lost
//! packets, for example because the peer was paused. Only lost probes of path MTU discovery show that packets are lost
//! because of their size.

use quinn::PathStats;

/// Number of lost MTU probes from which a network counts as dropping large packets. If it drops everything above about
/// 1,300 bytes, the binary search between 1,200 and 6,500 bytes tries six sizes and loses three probes for each.
const MIN_LOST_PROBES: u64 = 3 * 6;

/// State of path MTU discovery on one connection.
#[derive(Default)]
pub(crate) struct MtuSearch {
    /// Number of times that the connection has returned to the smallest packet size.
    black_holes: u64,
    /// Number of probes that were lost before the connection last returned to the smallest packet size.
    earlier_lost_probes: u64,
}

impl MtuSearch {
    /// Returns whether probes have shown that packets above the current size don't arrive.
    pub fn update_and_check_for_mtu_limit(&mut self, path: &PathStats) -> bool {
        if self.black_holes != path.black_holes_detected {
            self.black_holes = path.black_holes_detected;
            self.earlier_lost_probes = path.lost_plpmtud_probes;
        }
        path.lost_plpmtud_probes >= self.earlier_lost_probes + MIN_LOST_PROBES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_packets_only_count_after_a_new_search() {
        let (mut search, mut path) = (MtuSearch::default(), PathStats::default());
        assert!(!search.update_and_check_for_mtu_limit(&path));
        path.lost_plpmtud_probes = 100;
        path.black_holes_detected = 1;
        assert!(!search.update_and_check_for_mtu_limit(&path));
        path.lost_plpmtud_probes += MIN_LOST_PROBES;
        assert!(search.update_and_check_for_mtu_limit(&path));
    }
}
