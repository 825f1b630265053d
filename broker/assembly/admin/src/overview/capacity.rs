//! Problems of a node that is close to its capacity: nearly reached limits and slow deliveries.

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_text::display::format_thousands;

use crate::context::Admin;
use crate::limit_state::{self, LimitUse};

/// Percentage of a limit above which it is reported.
const NEAR_LIMIT_PERCENT: u64 = 90;
/// 99th percentile of the delivery time above which a second counts as slow.
const SLOW_DELIVERY_MS: f64 = 1000.0;
/// Number of the latest seconds of which more than half must be slow.
const WINDOW_SECONDS: usize = 60;

pub fn find(admin: &Admin) -> Vec<Problem> {
    let limits = near_limits(&limit_state::all(admin));
    // Queues, streams and remote systems may take seconds by design, and have their own alarms for lag.
    let deliveries = slow_deliveries(&admin.live_stats.subscriber_p99_ms());
    let problem = |kind, facts: Option<String>| {
        Some(Problem::from_facts(
            kind,
            &admin.name,
            &facts?,
            &["clients"],
        ))
    };
    let found = [
        problem(AlarmKind::LimitNear, limits),
        problem(AlarmKind::DeliverySlow, deliveries),
    ];
    found.into_iter().flatten().collect()
}

/// Describes the limits that are nearly reached. Memory has its own alarms.
fn near_limits(limits: &[LimitUse]) -> Option<String> {
    let mut sentences = Vec::new();
    for &LimitUse { key, limit, used } in limits {
        let is_near = used.saturating_mul(100) > limit.saturating_mul(NEAR_LIMIT_PERCENT);
        if is_near && key != "memory" {
            let [used, limit] = [used, limit].map(format_thousands);
            sentences.push(format!("{used} of {limit} are in use (limits.{key})."));
        }
    }
    (!sentences.is_empty()).then(|| sentences.join(" "))
}

/// Describes lasting slow deliveries. `p99_ms` has one value for each second, the oldest first.
fn slow_deliveries(p99_ms: &[Option<f64>]) -> Option<String> {
    let measured = p99_ms.iter().rev().take(WINDOW_SECONDS).flatten();
    let slow = measured.filter(|ms| **ms > SLOW_DELIVERY_MS).count();
    (slow > WINDOW_SECONDS / 2)
        .then(|| format!("Deliveries were slow in {slow} of the last {WINDOW_SECONDS} seconds."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_other_than_memory_are_reported_above_ninety_percent() {
        let limit = 100;
        let uses = [("connections", 90), ("sessions", 91), ("memory", 99)];
        let uses = uses.map(|(key, used)| LimitUse { key, limit, used });
        let expected = "91 of 100 are in use (limits.sessions).";
        assert_eq!(near_limits(&uses).as_deref(), Some(expected));
        assert_eq!(near_limits(&uses[..1]), None);
    }

    #[test]
    fn only_deliveries_that_were_slow_for_most_of_the_last_minute_are_reported() {
        let is_reported = |slow, later: &[Option<f64>]| {
            let mut seconds = vec![Some(2000.0); slow];
            seconds.extend(later);
            slow_deliveries(&seconds).is_some()
        };
        assert!(is_reported(31, &[None; 29]));
        assert!(!is_reported(30, &[]));
        assert!(!is_reported(200, &[Some(3.0); 30]));
    }
}
