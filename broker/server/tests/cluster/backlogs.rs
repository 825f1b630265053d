//! Backlogs on disk in replicas, failovers and moves.

use dunlin_testkit::backlog::{LONG_QUEUES, drain, fill};
use dunlin_testkit::{Daemon, Wait};

use crate::failover::{create_session, expect_even_replicas, follower, instances, resume};
use crate::load::lock_load;
use crate::nodes::{cluster_command, three_nodes_with};

/// Returns a cluster whose first node has a session with this many queued messages.
fn with_backlog(messages: u32) -> [Daemon; 3] {
    // With `min_copies`, a slow machine can't leave the replica outdated.
    let settings = "cluster.name = \"n{node}\"\ncluster.min_copies = 2\n";
    let nodes = three_nodes_with(&format!("{LONG_QUEUES}{settings}"));
    expect_even_replicas(&nodes);
    create_session(&nodes[0], "away");
    fill(&mut nodes[0].client("publisher"), 0..messages);
    nodes
}

fn bytes_in(directory: &std::path::Path) -> u64 {
    let entries = directory.read_dir().expect("a directory").flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_in(&entry.path()),
        found => found.map_or(0, |it| it.len()),
    });
    bytes.sum()
}

#[test]
fn a_backlog_survives_a_failover_and_a_failback_and_leaves_all_disks() {
    let _load = lock_load();
    let mut nodes = with_backlog(5000);
    let follower = follower(&nodes, 0);
    nodes[0].crash();
    drain(&mut resume(&nodes[follower], "away"), 0..2000);
    nodes[0].start_again();
    let wait = Wait::seconds(60);
    wait.until("the failback", || instances(&nodes[follower]).is_empty());
    let mut client = resume(&nodes[0], "away");
    drain(&mut client, 2000..5000);
    client.ping();
    for node in &nodes {
        wait.until("the disk is freed", || {
            bytes_in(&node.file("dunlin-data")) < 20 << 20
        });
    }
}

#[test]
fn the_backlog_of_a_removed_node_moves_with_its_session() {
    let _load = lock_load();
    let nodes = with_backlog(1500);
    cluster_command(&nodes[1], &["remove", "n0"]);
    Wait::seconds(60).until("the session has moved", || {
        let moved = |node: &Daemon| node.metric("queued_messages") == 1500;
        nodes[1..].iter().any(moved) && nodes[1..].iter().all(|it| instances(it).is_empty())
    });
    let mut client = resume(&nodes[1], "away");
    drain(&mut client, 0..1500);
    client.ping();
}
