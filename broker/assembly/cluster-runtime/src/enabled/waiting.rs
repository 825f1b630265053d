//! Tells operators what a starting node waits for.

use std::convert::Infallible;
use std::time::Duration;

use dunlin_node::{ClusterHealth, Node};
use tokio::time::{Instant, sleep};

use crate::view::StartupWaitReason;

/// Interval at which the state of the cluster is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Interval at which a starting node logs that it still waits for its cluster.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Calls `report` whenever the reason for the node's wait changes, and logs the missing nodes. `activity` describes
/// what the node does once it is connected to a majority. After `awaits_copy_after`, a node with a leader is reported as
/// waiting for a copy.
pub async fn report_changes(
    node: &Node,
    activity: impl Fn() -> String,
    awaits_copy_after: Option<Duration>,
    report: impl Fn(StartupWaitReason),
) -> Infallible {
    let began_at = Instant::now();
    let (mut reported, mut logged_at) = (None, began_at);
    while let Some(mut wait) = describe_startup_wait(node, &activity()).await {
        let is_overdue = awaits_copy_after.is_some_and(|delay| began_at.elapsed() >= delay);
        wait.awaits_copy = wait.has_leader && is_overdue;
        if logged_at.elapsed() >= LOG_INTERVAL {
            logged_at = Instant::now();
            let missing = node.unreachable_members().await;
            tracing::warn!(
                state = wait.text,
                ?missing,
                "waiting for the cluster, refusing clients until this node is up"
            );
        }
        if reported.as_ref() != Some(&wait) {
            reported = Some(wait.clone());
            report(wait);
        }
        sleep(CHECK_INTERVAL).await;
    }
    // The node has stopped, which the caller notices.
    std::future::pending().await
}

async fn describe_startup_wait(node: &Node, activity: &str) -> Option<StartupWaitReason> {
    let (view, peers) = (&node.view().await?, &node.peers());
    let health = ClusterHealth { view, peers };
    let members = view.state.members().map(|member| &member.node);
    let missing = members.filter(|it| view.voters.contains(&it.id) && !health.is_reachable(it.id));
    let has_leader = health.leader().is_some();
    let text = if has_leader {
        activity.to_owned()
    } else if let Some(awaited) = &view.awaited_for_recovery {
        describe_recovery_wait(awaited)
    } else {
        describe_missing_leader(missing.map(|it| &*it.name).collect(), view.voters.len())
    };
    Some(StartupWaitReason {
        text,
        has_leader,
        awaits_copy: false,
    })
}

/// Describes the wait of a node that has no leader and may have lost a part of its metadata log.
fn describe_recovery_wait(awaited: &[String]) -> String {
    if awaited.is_empty() {
        return "waiting for the node with the most complete metadata log to become the leader; see `dunlin cluster \
                recover` if the log is damaged on all nodes".into();
    }
    format!(
        "waiting for {}, because the metadata log of this node is damaged or a copy; start them, or see `dunlin \
         cluster recover` if they are lost",
        awaited.join(", ")
    )
}

/// Describes a cluster without a leader. `missing` contains the names of the unreachable voters.
fn describe_missing_leader(mut missing: Vec<&str>, voters: usize) -> String {
    let (reachable, majority) = (voters.saturating_sub(missing.len()), voters / 2 + 1);
    missing.sort_unstable();
    let Some(last) = missing.pop().filter(|_| reachable < majority) else {
        return "waiting for the cluster to elect a leader".into();
    };
    let names = if missing.is_empty() {
        last.to_owned()
    } else {
        format!("{} and {last}", missing.join(", "))
    };
    format!(
        "waiting for {names}, because the cluster needs {majority} of its {voters} voters; start them, or see \
         `dunlin cluster recover` if they are lost"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_voters_are_named_only_if_the_majority_needs_them() {
        for (missing, voters, start) in [
            (
                vec!["c", "b"],
                3,
                "waiting for b and c, because the cluster needs 2 of its 3",
            ),
            (vec!["e", "c", "d"], 5, "waiting for c, d and e, because"),
            (vec!["b"], 2, "waiting for b, because"),
            (vec!["b"], 3, "waiting for the cluster to elect a leader"),
            (vec![], 0, "waiting for the cluster to elect a leader"),
        ] {
            let text = describe_missing_leader(missing, voters);
            assert!(text.starts_with(start), "{text}");
        }
    }
}
