//! Problems of single members, and of the majority.

use dunlin_meta::{MemberStatus, NodeId};
use dunlin_router::shell_arguments;

use crate::metadata::deleted_stores::DeletedStore;
use crate::problems::health::{ClusterHealth, UnavailableStore};
use crate::problems::problem::{ClusterProblem, ClusterProblemKind};

/// Returns the problems of members, the most urgent first.
pub(super) fn find(health: ClusterHealth<'_>) -> Vec<ClusterProblem> {
    let mut problems = leader_and_voter_problems(health);
    problems.extend(
        health
            .unavailable_stores()
            .into_iter()
            .map(|store| unavailable_sessions_problem(store, health.leader().is_some())),
    );
    problems.extend(health.view.deleted_stores.iter().map(deleted_store_problem));
    problems.extend(stalled_disk_problems(health));
    problems.extend(disk_and_configuration_problems(health));
    problems.extend(missing_replicas(health));
    problems.extend(same_machine_problems(health));
    problems
}

fn problem(kind: ClusterProblemKind, subject: &str, text: String) -> ClusterProblem {
    let subject = subject.into();
    ClusterProblem {
        kind,
        subject,
        text,
    }
}

/// Reports a missing leader, and each voter to which this node has no link.
fn leader_and_voter_problems(health: ClusterHealth<'_>) -> Vec<ClusterProblem> {
    let (state, voters) = (&health.view.state, &health.view.voters);
    let lost = voters.iter().filter(|voter| !health.is_reachable(**voter));
    let lost = lost.filter_map(|voter| Some(state.member(*voter).ok()?.node.name.as_str()));
    let mut lost: Vec<_> = lost.collect();
    lost.sort_unstable();
    let all = voters.len();
    let (left, needed) = (all - lost.len(), all / 2 + 1);
    let mut problems = Vec::new();
    if health.leader().is_none() {
        let text = if left < needed {
            format!(
                "the cluster has no leader, because this node reaches only {left} of {all} voters, and nodes without a \
                 leader refuse clients after `cluster.lease`. Start {}, or check the network. If they are lost for good, \
                 stop a remaining node and run `dunlin cluster recover` there",
                lost.join(", ")
            )
        } else {
            "the cluster has no leader that this node can reach. If no leader is elected within seconds, check the \
             links between all nodes"
                .into()
        };
        problems.push(problem(ClusterProblemKind::Leader, "leader", text));
    }
    problems.extend(lost.into_iter().map(|name| {
        let mut members = state.members();
        let is_down = members.any(|it| it.node.name == name && it.status == MemberStatus::Down);
        let remedy = if left < needed || !is_down {
            "Check the node and the network".into()
        } else {
            let name = shell_arguments(&[name]);
            format!("Start the node, or remove it for good with `dunlin cluster remove {name}`. If it is running, check the network")
        };
        let text = format!(
            "voter {name} is unreachable: this node reaches {left} of {all} voters, and the cluster needs {needed}. \
             {remedy}"
        );
        problem(ClusterProblemKind::Voters, name, text)
    }));
    problems
}

fn unavailable_sessions_problem(unavailable: UnavailableStore, has_leader: bool) -> ClusterProblem {
    let UnavailableStore {
        store,
        owner,
        replica,
        outdated,
        sessions,
    } = unavailable;
    let (cause, start, remove) = match replica {
        Some(replica) => (
            format!("their owner {owner} and their replica on {replica} are both unreachable"),
            format!("Start {owner} or {replica}. If both are lost for good"),
            shell_arguments(&[&owner, &replica]),
        ),
        None => (
            format!(
                "their owner {owner} is unreachable, and they have no {}replica",
                if outdated.is_some() { "current " } else { "" }
            ),
            format!("Start {owner}. If it is lost for good"),
            shell_arguments(&[&owner]),
        ),
    };
    let remedy = match outdated {
        // Promotions and removals need a majority.
        _ if !has_leader => {
            "start enough other nodes for a majority, or stop a remaining node and run `dunlin cluster recover` there".into()
        }
        Some((node, _)) => format!(
            "continue with the outdated replica on {node} with `dunlin cluster promote {}`",
            shell_arguments(&[&owner])
        ),
        None => {
            format!("delete the sessions with `dunlin cluster remove --with-sessions {remove}`")
        }
    };
    let text = format!(
        "persistent sessions in store {store} are unavailable ({sessions} in total), because {cause}. {start}, {remedy}"
    );
    problem(ClusterProblemKind::Sessions, &owner, text)
}

fn deleted_store_problem(deleted: &DeletedStore) -> ClusterProblem {
    let DeletedStore {
        store,
        node,
        sessions,
    } = deleted;
    let text = format!(
        "store {store} was deleted with its persistent sessions, queues and streams ({sessions} in total), because its \
         only copy was on {node}, which was removed or replaced. Only a backup or the old data directory of that node \
         has the data"
    );
    problem(ClusterProblemKind::Loss, node, text)
}

/// Reports stores that should have a replica, but whose only reachable current copy is that of their owner.
fn missing_replicas(health: ClusterHealth<'_>) -> Vec<ClusterProblem> {
    let state = &health.view.state;
    if state.nodes().count() < 2 {
        return Vec::new();
    }
    let is_present = |node: &NodeId| state.is_up(*node) || health.is_reachable(*node);
    let missing = state.stores().filter_map(|(id, store)| {
        // In an old log, only the placement shows that a store should have replicas.
        let needs_replica = store.wanted_copies.map_or(!store.placement.is_empty(), |count| count > 1);
        let machine = state.machine_of(store.owner);
        if !needs_replica || !is_present(&machine) || store.followers.iter().any(is_present) {
            return None;
        }
        let host = &state.member(machine).ok()?.node.name;
        let subject = match state.preferred_owner(id) {
            Some(owner) if owner.node.id == machine => format!("the store of {host}"),
            Some(owner) => format!("the store of {} on {host}", owner.node.name),
            None => format!("store {id} on {host}"),
        };
        let text = format!(
            "{subject} has no current replica, so acknowledgements wait for one, or else the loss of one disk can lose \
             data. If this lasts longer than a copy of the store takes, check that another node is up and has free disk space"
        );
        Some(problem(ClusterProblemKind::Replica, &subject, text))
    });
    missing.collect()
}

fn stalled_disk_problems(health: ClusterHealth<'_>) -> impl Iterator<Item = ClusterProblem> {
    let view = health.view;
    let stalled = view
        .stalled
        .iter()
        .filter_map(|node| view.state.member(*node).ok());
    stalled.map(|member| {
        let name = &member.node.name;
        let effect = if member.status == MemberStatus::Down {
            "the node is down, and returns by itself when the disk is fast"
        } else {
            "slow writes or syncs delay acknowledgements"
        };
        let text = format!(
            "the disk of {name} is stalled: {effect}. Check the disk and other programs that use it"
        );
        problem(ClusterProblemKind::Stall, name, text)
    })
}

/// Reports full disks and rejected configurations.
fn disk_and_configuration_problems(health: ClusterHealth<'_>) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    for (member, condition) in health.conditions() {
        let (name, error) = (&member.node.name, &condition.configuration_error);
        if condition.is_disk_full {
            let text = format!(
                "the disk of {name} is full or below limits.disk_reserve: the node rejects retained messages and messages \
                 above QoS 0. Free some disk space there"
            );
            problems.push(problem(ClusterProblemKind::Disk, name, text));
        }
        if !error.is_empty() {
            let text = if member.status == MemberStatus::Down {
                format!(
                    "{name} cannot start with the managed settings, and leaves its sessions on other nodes. Roll the \
                     settings back, or correct this error on that node and restart it: {error}"
                )
            } else {
                format!(
                    "{name} has rejected its configuration and keeps the previous one. It can only restart with \
                     --fallback-config. Correct this error: {error}"
                )
            };
            problems.push(problem(ClusterProblemKind::Configuration, name, text));
        }
    }
    problems
}

/// Reports nodes whose replica is on their own machine.
fn same_machine_problems(health: ClusterHealth<'_>) -> Vec<ClusterProblem> {
    if health.is_on_one_host() {
        return Vec::new();
    }
    let view = health.view;
    let shared = health.conditions().filter_map(|(member, _)| {
        let (node, name) = (member.node.id, &member.node.name);
        let store = view.state.store(member.store)?;
        let serves = store.owner == node && member.status != MemberStatus::Down;
        let is_local = |follower: &_| view.share_machine(node, *follower) == Some(true);
        let follower = *store.followers.first().filter(|_| serves && store.followers.iter().all(is_local))?;
        let replica = &view.state.member(follower).ok()?.node.name;
                    let text = format!(
                "{name} and its replica on {replica} are on the same machine, so its sessions are lost with that machine. \
                 Run a node on another machine: the replica then moves there"
            );
            Some(problem(ClusterProblemKind::Machine, name, text))
    });
    shared.collect()
}
