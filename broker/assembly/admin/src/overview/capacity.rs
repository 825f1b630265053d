//! Problems of a node that is close to its limits.

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_text::display::format_thousands;

use crate::context::Admin;
use crate::limit_state::{self, LimitUse};

/// Percentage of a limit above which it is reported.
const NEAR_LIMIT_PERCENT: u64 = 90;

pub fn find(admin: &Admin) -> Option<Problem> {
    let facts = near_limits(&limit_state::all(admin))?;
    let problem = Problem::from_facts(AlarmKind::LimitNear, &admin.name, &facts, &["clients"]);
    Some(problem)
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
}
