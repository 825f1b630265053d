//! Problems of the cluster: nodes that are down or lagging, and problems between nodes.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::cluster::{Cluster, ClusterProblem, Member};
use dunlin_api::overview::Problem;
use dunlin_text::display::{capitalize, format_thousands};

use super::members::{describe_sessions, is_running, remedy_for_lost_node};
use crate::context::Admin;

/// Maximum number of cluster changes that a node may have left to apply. With more, it is reported as lagging.
const MAX_LAG: u64 = 1000;
/// Remaining validity below which the certificate of this node is reported. Its renewal is due weeks earlier.
const MIN_CERTIFICATE_VALIDITY: Duration = Duration::from_hours(7 * 24);

/// Returns the problems that show in the status of the cluster.
pub fn find(status: &Cluster) -> Vec<Problem> {
    let mut problems = nodes(status);
    problems.extend(lost_majority(status));
    problems.extend(
        status
            .problems
            .iter()
            .filter_map(|trouble| to_problem(status, trouble)),
    );
    if let Some(own) = wrong_own_clock(status) {
        problems.retain(|problem| problem.kind != own.kind);
        problems.push(own);
    }
    problems.extend(different_versions(status));
    problems
}

/// Reports that the certificate with which this node links to the others expires soon.
pub fn unrenewed_certificate(admin: &Admin) -> Option<Problem> {
    let expiry = admin.cluster.certificate_expiry()?;
    let left = expiry.duration_since(SystemTime::now()).unwrap_or_default();
    (left < MIN_CERTIFICATE_VALIDITY).then(|| {
        let kind = AlarmKind::NodeCertificateExpiring;
        let facts = format!("Hours until it expires: {}.", left.as_secs() / 3600);
        Problem::from_facts(kind, &admin.name, &facts, &["cluster"])
    })
}

/// Finds nodes that are down or lagging.
fn nodes(status: &Cluster) -> Vec<Problem> {
    let troubles = || status.problems.iter();
    let problem = |node: &Member| {
        let (name, is_instance) = (node.name.as_str(), node.failover_instance);
        let label = if is_instance {
            capitalize(&status.label(node))
        } else {
            name.to_owned()
        };
        // A node with a stalled disk is reported as a separate problem, because it needs no restart.
        let is_stalled =
            troubles().any(|trouble| trouble.kind == "stall" && trouble.subject == name);
        let is_lost = !is_running(&node.status) && !is_instance && !is_stalled;
        // A node that is down only has a reason while it runs, and is linked to this one.
        let reason = node
            .unready_reason
            .as_ref()
            .map(|reason| format!("The node runs, but is not ready: {reason}"));
        let cause = is_lost.then(|| reason.as_deref().unwrap_or("No response"));
        if let Some(error) = node.error.as_deref().or(cause) {
            let end = if error.ends_with(['.', '?']) { "" } else { "." };
            let state = if node.status == "down" {
                "down"
            } else {
                "unreachable"
            };
            let is_voter = troubles().any(|it| it.kind == "voters" && it.subject == name);
            let vote = if is_voter {
                " The cluster lacks its vote."
            } else {
                ""
            };
            let sessions = describe_sessions(status, node);
            let remedy = if is_instance {
                "Check the node that runs it.".to_owned()
            } else if reason.is_some() {
                "If this lasts, see its log, and check its links to all other nodes.".to_owned()
            } else {
                remedy_for_lost_node(status, node)
            };
            let text = format!("{error}{end}{vote} {sessions} {remedy}");
            let title = format!("{label} is {state}");
            return Some(Problem {
                planned_stop: node.planned_stop,
                ..Problem::new(AlarmKind::NodeUnreachable, name, title, text, &["cluster"])
            });
        }
        let behind = status.index.saturating_sub(node.applied?);
        (behind > MAX_LAG).then(|| {
            let text = format!(
                "The node has {} cluster changes left to apply and delays its clients until then. If this \
                 persists, its disk or CPU is too slow.",
                format_thousands(behind)
            );
            Problem::new(AlarmKind::NodeLagging, name, format!("{label} is lagging"), text, &["cluster"])
        })
    };
    status.nodes.iter().filter_map(problem).collect()
}

/// Converts a problem of the cluster, unless it is reported elsewhere.
fn to_problem(status: &Cluster, trouble: &ClusterProblem) -> Option<Problem> {
    match AlarmKind::of_cluster_problem(&trouble.kind)? {
        // Each node reports its own disk and configuration, and unreachable voters are reported as unreachable nodes.
        AlarmKind::StoreDamaged
        | AlarmKind::DiskFull
        | AlarmKind::ConfigurationRejected
        | AlarmKind::NodeUnreachable => None,
        kind => {
            let title = format!("Cluster: {}", trouble.title);
            let name = &trouble.subject;
            let is_planned = kind == AlarmKind::ClusterSessions && is_planned_outage(status, name);
            Some(Problem {
                planned_stop: is_planned.then_some(true),
                ..Problem::new(kind, name, title, &trouble.text, &["cluster"])
            })
        }
    }
}

/// Returns whether a node was stopped on purpose, and has no replica that should have taken over its sessions.
fn is_planned_outage(status: &Cluster, name: &str) -> bool {
    let is_stopped = |node: &Member| node.name == name && node.planned_stop == Some(true);
    let has_replica = status.unavailable_stores.iter().any(|store| {
        store.owner == name && (store.replica.is_some() || store.outdated_replica.is_some())
    });
    status.nodes.iter().any(is_stopped) && !has_replica
}

/// Names the unreachable voters, if the others are too few to elect a leader.
fn lost_majority(status: &Cluster) -> Option<Problem> {
    let troubles = || status.problems.iter();
    let lost = troubles().filter(|trouble| trouble.kind == "voters");
    let lost = Vec::from_iter(lost.map(|trouble| trouble.subject.as_str()));
    let has_no_leader = troubles().any(|trouble| trouble.kind == "leader");
    let is_lost = !lost.is_empty() && 2 * lost.len() >= status.voters;
    (has_no_leader && is_lost).then(|| {
        let facts = format!("Unreachable voters: {} of {}.", lost.len(), status.voters);
        Problem::from_facts(
            AlarmKind::MajorityLost,
            &lost.join(", "),
            &facts,
            &["cluster"],
        )
    })
}

/// Names this node, as the others do, if its clock differs from those of most nodes.
fn wrong_own_clock(status: &Cluster) -> Option<Problem> {
    let own = status.nodes.iter().find(|node| node.this)?;
    let differs = |node: &&Member| {
        let mut troubles = status.problems.iter();
        troubles.any(|trouble| trouble.kind == "clock" && trouble.subject == node.name)
    };
    let nodes = || status.nodes.iter().filter(|node| !node.failover_instance);
    (2 * nodes().filter(differs).count() > nodes().count()).then(|| {
        let facts = "It differs from the clocks of most nodes.";
        Problem::from_facts(AlarmKind::ClusterClock, &own.name, facts, &["cluster"])
    })
}

fn different_versions(status: &Cluster) -> Option<Problem> {
    let running = status.nodes.iter().filter(|node| is_running(&node.status));
    let versions = BTreeSet::from_iter(running.filter_map(|node| node.version.as_deref()));
    (versions.len() > 1).then(|| {
        let subject = Vec::from_iter(versions).join(", ");
        let facts = "This is normal during an upgrade.";
        Problem::from_facts(AlarmKind::VersionsDiffer, &subject, facts, &["cluster"])
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn problems(status: serde_json::Value) -> Vec<Problem> {
        find(&serde_json::from_value(status).expect("a status"))
    }

    #[test]
    fn a_failed_node_names_the_replica_once_that_serves_its_sessions() {
        let text = |failed: &str, state: &str| {
            let status = json!({ "nodes": [
                { "id": "3", "name": "c", "status": "down" },
                { "id": "2", "name": "b", "status": "ready" },
                { "id": "5", "status": state, "failover_instance": true, "parent_id": "2", "failed_node_id": failed },
            ] });
            problems(status).remove(0).text
        };
        let served = text("3", "ready");
        assert!(
            served.contains("The replica on b serves") && !served.contains("queue"),
            "{served}"
        );
        for queued in [text("3", "down"), text("4", "ready")] {
            assert!(queued.contains("Other nodes queue messages"), "{queued}");
        }
    }

    #[test]
    fn a_running_node_that_is_down_has_its_reason_instead_of_the_advice_to_remove_it() {
        let node = json!({ "name": "c", "status": "down", "unready_reason": "waiting for b" });
        let text = problems(json!({ "nodes": [node] })).remove(0).text;
        assert!(
            text.contains("waiting for b") && !text.contains("remove"),
            "{text}"
        );
    }

    #[test]
    fn nodes_that_are_down_or_lagging_are_reported() {
        let status = json!({ "index": 5000, "nodes": [
            { "name": "a", "applied": 4990, "error": null },
            { "name": "b", "applied": 10, "error": null },
            { "name": "c", "applied": null, "error": "no answer from 10.0.0.3:7883" },
        ], "problems": [
            { "kind": "clock", "subject": "b", "title": "the clock of b differs", "text": "3 hours behind" },
            { "kind": "voters", "subject": "c", "text": "voter c is unreachable" },
        ] });
        let titles: Vec<_> = problems(status)
            .into_iter()
            .map(|it| format!("{} {}: {}", it.kind.unwrap(), it.subject.unwrap(), it.title))
            .collect();
        assert_eq!(
            titles,
            [
                "node_lagging b: b is lagging",
                "node_unreachable c: c is unreachable",
                "cluster_clock b: Cluster: the clock of b differs"
            ]
        );
    }

    #[test]
    fn a_lost_majority_names_the_unreachable_voters() {
        let subject = |voters: usize| {
            let status = json!({ "voters": voters, "problems": [
                { "kind": "leader", "subject": "leader" },
                { "kind": "voters", "subject": "b" },
                { "kind": "voters", "subject": "c" },
            ] });
            let mut found = problems(status).into_iter();
            found
                .find(|it| it.kind.as_deref() == Some("majority_lost"))?
                .subject
        };
        assert_eq!(subject(3).as_deref(), Some("b, c"));
        assert_eq!(subject(4).as_deref(), Some("b, c"));
        assert_eq!(subject(5), None);
    }

    #[test]
    fn a_node_whose_clock_differs_from_most_others_names_itself() {
        let subjects = |differing: &[&str]| {
            let trouble = |name| json!({ "kind": "clock", "subject": name });
            let troubles = Vec::from_iter(differing.iter().map(trouble));
            let nodes = json!([{ "name": "a", "this": true }, { "name": "b" }, { "name": "c" }]);
            let found = problems(json!({ "nodes": nodes, "problems": troubles }));
            Vec::from_iter(found.into_iter().filter_map(|problem| problem.subject))
        };
        assert_eq!(subjects(&["b"]), ["b"]);
        assert_eq!(subjects(&["b", "c"]), ["a"]);
    }

    #[test]
    fn a_planned_stop_is_marked() {
        let node = json!({ "name": "c", "status": "down", "planned_stop": true });
        let problem = problems(json!({ "nodes": [node] })).remove(0);
        assert_eq!(problem.planned_stop, Some(true));
    }

    #[test]
    fn unavailable_sessions_are_only_planned_without_any_replica() {
        let planned_stop = |is_planned: bool, outdated: serde_json::Value| {
            let status = json!({
                "nodes": [{ "name": "c", "status": "down", "planned_stop": is_planned }],
                "problems": [{ "kind": "sessions", "subject": "c" }],
                "unavailable_stores": [{ "owner": "c", "outdated_replica": outdated }],
            });
            problems(status).remove(1).planned_stop
        };
        assert_eq!(planned_stop(true, json!(null)), Some(true));
        assert_eq!(planned_stop(true, json!({ "node": "b" })), None);
        assert_eq!(planned_stop(false, json!(null)), None);
    }

    #[test]
    fn a_node_with_unavailable_sessions_is_not_to_be_removed() {
        let status = json!({
            "nodes": [{ "name": "c", "status": "down" }, { "status": "ready", "leader": true }],
            "unavailable_stores": [{ "owner": "c" }],
        });
        let text = problems(status).remove(0).text;
        assert!(
            text.contains("cluster status") && !text.contains("remove"),
            "{text}"
        );
    }

    #[test]
    fn only_the_versions_of_running_nodes_are_compared() {
        let with = |state: &str| {
            let status = json!({ "nodes": [
                { "status": "ready", "version": "0.6.0" },
                { "status": "ready", "version": "0.6.0" },
                { "status": state, "version": "0.5.0" },
            ] });
            different_versions(&serde_json::from_value(status).expect("a status"))?.subject
        };
        assert_eq!(with("ready").as_deref(), Some("0.5.0, 0.6.0"));
        assert_eq!(with("down"), None);
    }
}
