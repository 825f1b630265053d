//! Failover instances of this node that don't work, although no link has failed: they can't start, or their main thread
//! hangs. Every node reports a failed link to an instance, like one to any other member.

use std::collections::BTreeMap;
use std::time::Duration;

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::cluster::{Cluster, Member};
use dunlin_api::overview::Problem;
use dunlin_text::display::capitalize;
use tokio::time::Instant;

use crate::context::Admin;
use crate::context::records::RecordCopy;

/// Time that an instance gets to start, or to answer again.
const GRACE_PERIOD: Duration = Duration::from_secs(20);

/// Returns a problem for each failover instance of this node that hasn't worked for [`GRACE_PERIOD`].
pub fn find(admin: &Admin, status: &Cluster) -> Vec<Problem> {
    let records = admin.live_stats.records.borrow();
    let is_silent = |id: &str| records.copies.get(id).is_some_and(RecordCopy::has_failed);
    let mut failing_since = admin.live_stats.failing_instances.borrow_mut();
    check(status, is_silent, &mut failing_since, Instant::now())
}

/// Updates `failing_since`, and returns the problems. `is_silent` tells whether the member with an ID ignores requests.
fn check(
    status: &Cluster,
    is_silent: impl Fn(&str) -> bool,
    failing_since: &mut BTreeMap<String, Instant>,
    now: Instant,
) -> Vec<Problem> {
    let earlier = std::mem::take(failing_since);
    let mut problems = Vec::new();
    for instance in status.nodes.iter().filter(|node| runs_here(status, node)) {
        let is_serving = matches!(instance.status.as_str(), "ready" | "unready");
        if is_serving && !is_silent(&instance.id) {
            continue;
        }
        let since = earlier.get(&instance.id).copied().unwrap_or(now);
        failing_since.insert(instance.id.clone(), since);
        if now - since >= GRACE_PERIOD && instance.error.is_none() {
            problems.push(describe(status, instance, is_serving));
        }
    }
    problems
}

fn runs_here(status: &Cluster, member: &Member) -> bool {
    let parent = member.parent_id.as_deref().and_then(|id| status.member(id));
    parent.is_some_and(|parent| parent.this)
}

fn describe(status: &Cluster, instance: &Member, is_serving: bool) -> Problem {
    let (state, effect) = if is_serving {
        ("does not respond", "may be stuck")
    } else {
        ("is not up", "are unavailable")
    };
    let title = format!("{} {state}", capitalize(&status.label(instance)));
    let text = format!(
        "The persistent sessions, queues and bridges of this failover instance {effect}. See the log of the node that \
         runs it, and start the failed node."
    );
    Problem::new(
        AlarmKind::NodeUnreachable,
        &instance.name,
        title,
        text,
        &["cluster"],
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_instance_that_does_not_start_or_answer_is_reported_after_the_grace_period() {
        let mut failing_since = BTreeMap::new();
        let begin = Instant::now();
        for (seconds, state, is_silent, expected) in [
            (0, "down", false, ""),
            (19, "starting", false, ""),
            (20, "starting", false, "Replica of c on b is not up"),
            (21, "ready", false, ""),
            (22, "ready", true, ""),
            (42, "ready", true, "Replica of c on b does not respond"),
        ] {
            let status = json!({ "nodes": [
                { "id": "1", "name": "a", "status": "ready" },
                { "id": "2", "name": "b", "status": "ready", "this": true },
                { "id": "3", "name": "c", "status": "down" },
                { "id": "4", "status": state, "parent_id": "2", "failed_node_id": "3" },
                { "id": "5", "status": "down", "parent_id": "1" },
            ] });
            let status = serde_json::from_value(status).expect("a status");
            let now = begin + Duration::from_secs(seconds);
            let problems = check(&status, |_| is_silent, &mut failing_since, now);
            let titles = String::from_iter(problems.into_iter().map(|problem| problem.title));
            assert_eq!(titles, expected, "after {seconds} s");
        }
    }
}
