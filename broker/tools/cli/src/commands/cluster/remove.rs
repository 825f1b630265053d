//! `dunlin cluster remove`: permanently removes nodes, and prevents accidental loss of the majority
//! or of sessions.

use std::thread::sleep;
use std::time::{Duration, Instant};

use dunlin_api::cluster::{CANCEL_REMOVAL, Cluster, Member, REMOVE, STATUS};

use crate::commands::api_client::ApiClient;
use crate::commands::output::print_and_continue;
use crate::error::{Result, bail, format_err};

/// Timeout for the remaining nodes to agree on new voters.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for replicating the sessions of a node to another one.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(120);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Removes nodes one after another, and prints a line for each.
///
/// # Errors
/// The removal would lose data, or the broker returned an error. Nodes that were removed before the
/// error remain removed.
pub fn remove(
    api: &ApiClient,
    nodes: &[String],
    with_sessions: bool,
    if_member: bool,
) -> Result<()> {
    let mut timeout = Duration::ZERO;
    for name in nodes {
        let Some(node) = wait_until_removable(api, name, with_sessions, timeout)? else {
            if if_member {
                print_and_continue(&format!("{name} is not a member\n"))?;
                timeout = REPLICATION_TIMEOUT;
                continue;
            }
            bail!("node {name} not found, see `dunlin cluster status`");
        };
        // Sessions of a removed node may move to the next node in `nodes`, whose removal must then wait until they are
        // replicated again.
        timeout = REPLICATION_TIMEOUT;
        let is_starting = is_starting(api)?;
        if can_copy_data_before_removal(&node) {
            copy_and_remove(api, name, &node.id, with_sessions)?;
        } else {
            api.ask(REMOVE.at(name))?;
            if !node.replicas.is_empty() {
                eprintln!(
                    "The data of {name} has one copy less until the remaining nodes have copied it"
                );
            }
        }
        // If the node that serves the API was waiting for the removed node, it now resumes its startup and can't answer
        // requests about the voters.
        if !is_starting {
            wait_for_voters(api)?;
        }
        print_and_continue(&format!(
            "{name} was removed from the cluster; it can join again with an empty data directory\n\
             Any sessions that it has left move to the other nodes in the background.\n"
        ))?;
    }
    Ok(())
}

/// Cancels the removal of nodes, and prints a line for each.
///
/// # Errors
/// A node is not leaving, or the broker returned another error.
pub fn cancel(api: &ApiClient, nodes: &[String]) -> Result<()> {
    for name in nodes {
        api.ask(CANCEL_REMOVAL.at(name))?;
        print_and_continue(&format!("{name} stays in the cluster\n"))?;
    }
    Ok(())
}

/// Describes the remaining steps of a node's removal.
pub fn describe_progress(node: &Member) -> String {
    let name = &node.name;
    let mut text =
        format!("{name} is leaving (undo with `dunlin cluster remove --cancel {name}`)\n");
    for reason in &node.removal_waits_for {
        text += &format!("  waiting: {reason}\n");
    }
    text
}

/// Returns whether the node that serves the API is still starting, because it waits for a replica of its store.
fn is_starting(api: &ApiClient) -> Result<bool> {
    let status = api.call(STATUS)?;
    Ok(status
        .nodes
        .iter()
        .any(|node| node.this && node.status == "down"))
}

/// Returns whether the cluster can copy the data of a node before it removes the node.
fn can_copy_data_before_removal(node: &Member) -> bool {
    let is_reachable = node.status != "down" && node.status != "unreachable";
    is_reachable && !node.failover_instance && node.wanted_copies.is_some()
}

/// Begins the removal of the node `name`, and shows its progress until the node with this ID has left.
fn copy_and_remove(api: &ApiClient, name: &str, id: &str, with_sessions: bool) -> Result<()> {
    let find = || -> Result<Option<Member>> {
        let status = api.call(STATUS)?;
        Ok(status.nodes.into_iter().find(|node| node.id == id))
    };
    let when_copied = REMOVE.at(name).with("background", true);
    api.ask(when_copied.clone())?;
    let mut shown = Vec::new();
    while let Some(node) = find()? {
        if !node.leaving {
            bail!("the removal of {} was cancelled", node.name);
        }
        if node.removal_waits_for.is_empty() {
            // The request fails if the leader has just completed the removal.
            if let Err(error) = api.ask(when_copied.clone())
                && find()?.is_some()
            {
                return Err(error);
            }
        } else if with_sessions && node.status == "down" {
            return api.ask(REMOVE.at(name)).map(drop);
        } else if node.removal_waits_for == shown {
            sleep(POLL_INTERVAL);
        } else {
            eprint!("{}", describe_progress(&node));
            shown = node.removal_waits_for;
        }
    }
    Ok(())
}

/// Waits until the removal of a node can begin. Returns `None` if there is no node with this name.
fn wait_until_removable(
    api: &ApiClient,
    name: &str,
    with_sessions: bool,
    timeout: Duration,
) -> Result<Option<Member>> {
    let begin = Instant::now();
    loop {
        let status = api.call(STATUS)?;
        let mut nodes = status.nodes.iter();
        let Some(node) = nodes.find(|node| node.name == name || node.id == name) else {
            return Ok(None);
        };
        match check_removal(&status, node, with_sessions) {
            Ok(()) => return Ok(Some(node.clone())),
            Err(why) if begin.elapsed() >= timeout => return Err(why),
            Err(_) => sleep(POLL_INTERVAL),
        }
    }
}

/// Checks that most of the other voters are up, and that removing `node` deletes no sessions
/// unless `with_sessions` is set.
fn check_removal(status: &Cluster, node: &Member, with_sessions: bool) -> Result<()> {
    let name = &node.name;
    let left = status.nodes.iter().filter(|other| other.id != node.id);
    // If `node` is lost, reachable voters count even if they aren't up. A starting node with a damaged store already
    // votes, but stays down until the lost node that holds its replica is removed.
    let is_lost = node.status == "down" && node.round_trip_us.is_none();
    let can_vote = |other: &&Member| {
        matches!(other.status.as_str(), "ready" | "unready")
            || is_lost && (other.this || other.round_trip_us.is_some())
    };
    let (up, down): (Vec<_>, Vec<_>) = left
        .filter(|other| other.role == "voter")
        .partition(can_vote);
    if up.len() <= down.len() {
        let names = down.iter().map(|other| other.name.as_str());
        return Err(if down.is_empty() {
            format_err!("{name} is the only voter; add two other nodes first")
        } else {
            format_err!(
                "without {name} the cluster would have no majority, because these voters are down: \
                 {}. Start them first",
                names.collect::<Vec<_>>().join(", ")
            )
        });
    }
    if can_copy_data_before_removal(node) {
        return Ok(());
    }
    // After a failover, the node's own sessions are on another node.
    let mut ready = status.nodes.iter().filter(|other| other.status == "ready");
    let is_failed_over = ready.any(|other| serves_sessions_of(other, node));
    // The node may also serve the sessions of failed nodes. These are safe if another node has a replica.
    let is_served_here =
        |other: &&Member| other.id == node.id && !is_failed_over || may_run_on(other, node);
    let served = status.nodes.iter().filter(is_served_here);
    let unreplicated = served
        .filter(|it| it.replicas.is_empty())
        .map(|it| it.sessions);
    // A second node with this name can only add sessions to confirm.
    let moving = status.moving.iter().filter(|it| it.to == node.name);
    let lost = unreplicated.chain(moving.map(|it| it.sessions));
    match lost.flatten().sum::<usize>() {
        count @ 1.. if !with_sessions => Err(format_err!(
            "{name} has {count} persistent sessions, which would be deleted with their queued \
             messages. Use --with-sessions to confirm"
        )),
        _ => Ok(()),
    }
}

/// Returns whether `instance` is certain to be a failover instance with the sessions of `node`.
fn serves_sessions_of(instance: &Member, node: &Member) -> bool {
    instance.failed_node_id.as_ref() == Some(&node.id)
}

/// Returns whether `instance` may be a failover instance that `node` runs. Release 0.5.0 doesn't report the parent.
fn may_run_on(instance: &Member, node: &Member) -> bool {
    let parent = instance.parent_id.as_ref();
    instance.failover_instance && parent.is_none_or(|parent| *parent == node.id)
}

/// Waits until all voters are members of the cluster again, after a voter was removed. Removing
/// another node earlier could lose the majority.
fn wait_for_voters(api: &ApiClient) -> Result<()> {
    let begin = Instant::now();
    loop {
        let status = api.call(STATUS)?;
        let voters = status.nodes.iter().filter(|node| node.role == "voter");
        if status.voters == voters.count() {
            return Ok(());
        }
        if begin.elapsed() > VOTERS_TIMEOUT {
            bail!(
                "the node was removed, but the remaining nodes did not update their set of Raft voters in time; \
                 check `dunlin cluster status` before you remove another node, or the cluster could lose its \
                 majority"
            );
        }
        sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::commands::output::parse;

    fn check_first(status: &Value, with_sessions: bool) -> Result<()> {
        let status: Cluster = parse(status).expect("a status");
        check_removal(&status, &status.nodes[0], with_sessions)
    }

    fn check(nodes: &[(&str, &str, &str, u64)], with_sessions: bool) -> Result<()> {
        let node = |(name, role, status, sessions): &(&str, &str, &str, u64)| json!({ "id": name, "name": name, "role": role, "status": status, "sessions": sessions });
        let status = json!({ "nodes": nodes.iter().map(node).collect::<Vec<_>>() });
        check_first(&status, with_sessions)
    }

    #[test]
    fn remaining_nodes_need_a_majority() {
        let voter = |name, status| (name, "voter", status, 0);
        let all = [
            voter("a", "ready"),
            voter("b", "ready"),
            voter("c", "ready"),
        ];
        assert_eq!(check(&all, false), Ok(()));
        assert_eq!(check(&[voter("a", "down"), all[1], all[2]], false), Ok(()));
        let error = check(&[all[0], all[1], voter("c", "down")], true).expect_err("one of two");
        assert!(
            error.to_string().contains("these voters are down: c."),
            "{error}"
        );
        let learner = ("b", "learner", "ready", 0);
        let error = check(&[all[0], learner], true).expect_err("no other voter");
        assert!(error.to_string().contains("only voter"), "{error}");
        assert_eq!(check(&[learner, all[0]], false), Ok(()));
    }

    #[test]
    fn a_starting_voter_counts_for_the_removal_of_a_lost_node() {
        let mut status = json!({ "nodes": [
            { "id": "a", "name": "a", "role": "voter", "status": "down" },
            { "id": "b", "name": "b", "role": "voter", "status": "ready" },
            { "id": "c", "name": "c", "role": "voter", "status": "down" },
        ] });
        check_first(&status, false).expect_err("c has no link");
        status["nodes"][2]["round_trip_us"] = json!(900);
        assert_eq!(check_first(&status, false), Ok(()));
        status["nodes"][0]["status"] = json!("ready");
        check_first(&status, false).expect_err("a is not lost");
    }

    #[test]
    fn only_its_own_failover_instance_saves_the_sessions_of_a_node() {
        let mut status = json!({ "nodes": [
            { "id": "1", "name": "a", "role": "voter", "status": "down", "sessions": 7 },
            { "id": "2", "name": "b", "role": "voter", "status": "ready" },
            { "id": "3", "name": "c", "role": "learner", "status": "down" },
            { "id": "4", "name": "a beside b", "role": "learner", "status": "ready" },
        ] });
        check_first(&status, false).expect_err("4 is an ordinary node");
        status["nodes"][3]["failover_instance"] = json!(true);
        check_first(&status, false).expect_err("a name proves nothing");
        status["nodes"][3]["parent_id"] = json!("2");
        status["nodes"][3]["failed_node_id"] = json!("3");
        check_first(&status, false).expect_err("4 serves another node");
        status["nodes"][3]["failed_node_id"] = json!("1");
        assert_eq!(check_first(&status, false), Ok(()));
    }

    #[test]
    fn the_sessions_of_failover_instances_count_for_their_parent() {
        let mut status = json!({ "nodes": [
            { "id": "1", "name": "a", "role": "voter", "status": "ready" },
            { "id": "2", "name": "b", "role": "voter", "status": "ready" },
            { "id": "3", "name": "c beside a", "role": "learner", "status": "ready", "sessions": 2 },
        ] });
        assert_eq!(check_first(&status, false), Ok(()));
        status["nodes"][2]["failover_instance"] = json!(true);
        check_first(&status, false).expect_err("sessions would be lost");
        status["nodes"][2]["parent_id"] = json!("2");
        assert_eq!(check_first(&status, false), Ok(()));
        status["nodes"][2]["parent_id"] = json!("1");
        status["nodes"][0]["name"] = json!("renamed");
        check_first(&status, false).expect_err("sessions would be lost");
    }

    #[test]
    fn deleting_sessions_must_be_confirmed() {
        let nodes = [("a", "voter", "ready", 7), ("b", "voter", "ready", 0)];
        let error = check(&nodes, false).expect_err("sessions would be lost");
        assert!(
            error.to_string().contains("a has 7 persistent sessions"),
            "{error}"
        );
        assert_eq!(check(&nodes, true), Ok(()));
        let mut status = json!({ "nodes": [
            { "id": "a", "name": "a", "role": "voter", "status": "ready", "sessions": 1, "replicas": ["b"] },
            { "id": "b", "name": "b", "role": "voter", "status": "ready", "sessions": 0 },
        ] });
        assert_eq!(check_first(&status, false), Ok(()));
        status["moving"] = json!([{ "to": "a", "sessions": 2 }]);
        check_first(&status, false).expect_err("sessions would be lost");
    }
}
