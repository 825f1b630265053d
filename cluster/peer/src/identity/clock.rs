//! The time of a cluster, which its nodes use to check whether certificates and join tokens have expired.

use std::collections::HashMap;
use std::time::{Duration, Instant, SystemTime};

use dunlin_meta::NodeId;
use parking_lot::Mutex;
use rustls::pki_types::UnixTime;

use crate::Identity;
use crate::identity::authority::UNLIMITED_LIFETIME;

/// Median of the system clocks of this node and the members that it has links to.
#[derive(Default)]
pub struct ClusterClock {
    /// Last time that each member with a link has reported, and when the report arrived.
    reports: Mutex<HashMap<NodeId, (SystemTime, Instant)>>,
}

impl ClusterClock {
    /// Returns the start of 2025. A clock that shows an earlier time has not been set.
    pub fn earliest_plausible_time() -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(1_735_689_600)
    }

    /// Records the system time that a member has just reported.
    pub fn record(&self, node: NodeId, unix_ms: u64) {
        let time = SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms).min(UNLIMITED_LIFETIME);
        self.reports.lock().insert(node, (time, Instant::now()));
    }

    /// Forgets the clock of a member whose link has ended.
    pub fn forget(&self, node: NodeId) {
        self.reports.lock().remove(&node);
    }

    /// Returns the time of the cluster for the node with this identity, whose system clock shows `own`.
    pub fn time(&self, identity: &Identity, own: SystemTime) -> SystemTime {
        let mut times = vec![own];
        for (time, arrived_at) in self.reports.lock().values() {
            times.push(*time + arrived_at.elapsed());
        }
        times.retain(|time| *time >= Self::earliest_plausible_time());
        if times.is_empty() {
            return own;
        }
        times.sort_unstable();
        let earlier = times[(times.len() - 1) / 2];
        let later = times[times.len() / 2];
        // An even number of clocks has two middle times. If this node's certificate is valid at only one of them, that
        // time is used. Otherwise, this node's own clock is used, limited to the range between the two.
        match (identity.is_valid_at(earlier), identity.is_valid_at(later)) {
            (true, false) => earlier,
            (false, true) => later,
            _ => own.clamp(earlier, later),
        }
    }
}

/// Converts the time that rustls passes to a certificate verifier to a [`SystemTime`].
pub(crate) fn system_time(time: UnixTime) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(time.as_secs())
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use super::*;
    use crate::{Authority, ClusterId};

    const DAY_MS: u64 = 86_400_000;
    const TODAY: u64 = 21_000;

    #[test]
    fn wrong_clocks_are_outvoted() {
        let date = |day: u64| SystemTime::UNIX_EPOCH + Duration::from_millis(day * DAY_MS);
        let authority = Authority::generate(ClusterId(1), date(TODAY)).expect("an authority");
        let identity = Identity::generate(&authority, NodeId(NonZeroU64::MIN), date(TODAY));
        let identity = identity.expect("an identity");
        for (own, others) in [
            (TODAY, vec![]),
            (TODAY, vec![TODAY + 45]),
            (TODAY, vec![TODAY - 45]),
            (TODAY, vec![0, 0]),
            (0, vec![0, TODAY]),
            (TODAY + 200, vec![TODAY]),
            (TODAY - 200, vec![TODAY]),
            (TODAY + 45, vec![TODAY, TODAY]),
            (TODAY - 45, vec![TODAY, TODAY + 45]),
        ] {
            let clock = ClusterClock::default();
            for (number, day) in (2..).zip(&others) {
                let node = NodeId(NonZeroU64::new(number).expect("not 0"));
                clock.record(node, day * DAY_MS);
            }
            let time = clock.time(&identity, date(own));
            let today = date(TODAY)..date(TODAY + 1);
            assert!(today.contains(&time), "{own}, {others:?}");
        }
    }
}
