//! Backlogs on disk in replicas, failovers and moves.

use std::time::Duration;

use dunlin_codec::{Packet, Qos, ReasonCode};
use dunlin_testkit::backlog::{drain, drain_unordered, fill, offer};
use dunlin_testkit::{Daemon, Wait};

use crate::failover::{create_session, expect_even_replicas, follower, instances, resume};
use crate::load::lock_load;
use crate::nodes::{cluster_command, connect_persistent, three_nodes_with};

/// Returns a cluster whose first node has a session with this many queued messages.
fn with_backlog(messages: u32) -> [Daemon; 3] {
    let nodes = three_nodes_with("cluster.name = \"n{node}\"\n");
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

/// Number of messages that exceed a quarter of the memory of [`with_small_memory`], so that no node loads them.
const BEYOND_MEMORY: u32 = 5000;
/// Number of messages that are loaded for a move. Memory then gets short, which often cancels the first attempt.
const WITHIN_MEMORY: u32 = 4400;

fn with_small_memory() -> [Daemon; 3] {
    let settings = "cluster.name = \"n{node}\"\nlimits.memory = \"256MiB\"\n";
    let nodes = three_nodes_with(settings);
    expect_even_replicas(&nodes);
    nodes
}

/// Removes the first node, and publishes further messages until its store is gone. Returns the number of all messages.
fn remove_while_publishing(nodes: &[Daemon; 3], backlog: u32) -> u32 {
    let mut publisher = nodes[1].client("publisher");
    fill(&mut publisher, 0..backlog);
    cluster_command(&nodes[1], &["remove", "n0"]);
    let mut end = backlog;
    Wait::seconds(90)
        .every_ms(20)
        .until("the session has moved", || {
            fill(&mut publisher, end..end + 1);
            end += 1;
            let has_session = |node: &Daemon| node.metric("queued_messages") >= backlog.into();
            nodes[1..].iter().any(has_session)
                && nodes[1..].iter().all(|node| instances(node).is_empty())
        });
    end
}

#[test]
fn a_backlog_that_does_not_fit_into_memory_leaves_a_removed_node_in_order() {
    let _load = lock_load();
    let nodes = with_small_memory();
    create_session(&nodes[0], "away");
    let end = remove_while_publishing(&nodes, BEYOND_MEMORY);
    let mut client = resume(&nodes[1], "away");
    drain(&mut client, 0..end);
    client.ping();
}

#[test]
fn a_removed_node_passes_on_the_long_backlog_of_a_member_once() {
    expect_each_shared_message_once(BEYOND_MEMORY);
}

#[test]
fn a_member_loses_nothing_if_its_move_fills_the_memory() {
    expect_each_shared_message_once(WITHIN_MEMORY);
}

fn expect_each_shared_message_once(backlog: u32) {
    let _load = lock_load();
    let nodes = with_small_memory();
    let (mut member, _) = connect_persistent(&nodes[0], "away");
    member.subscribe("$share/group/t", Qos::AtLeastOnce);
    member.disconnect();
    let end = remove_while_publishing(&nodes, backlog);
    let mut member = resume(&nodes[1], "away");
    drain_unordered(&mut member, 0..end);
    member.ping();
}

#[test]
fn overlapping_shared_subscriptions_keep_their_own_messages_when_a_node_is_removed() {
    const GROUPS: [&str; 2] = ["$share/a/t", "$share/b/t"];
    let _load = lock_load();
    let nodes = with_small_memory();
    let (mut member, _) = connect_persistent(&nodes[0], "away");
    for group in GROUPS {
        member.subscribe(group, Qos::AtLeastOnce);
    }
    member.disconnect();
    let end = remove_while_publishing(&nodes, BEYOND_MEMORY);
    // The messages must cross nodes once more to reach the new members.
    let other = nodes[1..]
        .iter()
        .min_by_key(|node| node.metric("queued_messages"))
        .expect("two nodes");
    let mut members = GROUPS.map(|group| {
        let (mut member, _) = connect_persistent(other, &group.replace(['$', '/'], ""));
        member.subscribe(group, Qos::AtLeastOnce);
        member
    });
    std::thread::scope(|scope| {
        for member in &mut members {
            scope.spawn(|| drain_unordered(member, 0..end));
        }
    });
}

#[test]
fn a_connected_client_that_does_not_catch_up_leaves_a_removed_node() {
    // With more than 128 MiB, the connection can't move with the session.
    const MESSAGES: u32 = 10_000;
    let _load = lock_load();
    let mut nodes = with_backlog(MESSAGES);
    // After a crash, the client can connect to the failover instance before the removal begins.
    nodes[0].crash();
    let mut client = resume(&nodes[1], "away");
    client.set_timeout(Duration::from_secs(90));
    let reader = std::thread::spawn(move || {
        loop {
            if let Packet::Disconnect(disconnect) = client.receive().packet() {
                break disconnect.reason;
            }
        }
    });
    cluster_command(&nodes[1], &["remove", "n0"]);
    assert_eq!(
        reader.join().expect("a DISCONNECT"),
        ReasonCode::UseAnotherServer
    );
    Wait::seconds(120).until("the session has moved", || {
        nodes[1..].iter().all(|node| instances(node).is_empty())
    });
    drain(&mut resume(&nodes[1], "away"), 0..MESSAGES);
}

#[test]
fn a_damaged_backlog_is_repaired_from_the_replica() {
    let _load = lock_load();
    let nodes = with_backlog(2000);
    let marker = 1000u32.to_be_bytes().repeat(8);
    let damage = |path: std::path::PathBuf| {
        let bytes = std::fs::read(&path).ok()?;
        // Only files of backlogs have the version 2.
        bytes.starts_with(b"dunlnlog\x02").then_some(())?;
        let at = bytes.windows(32).position(|it| it == marker)?;
        let file = std::fs::File::options().write(true).open(path).ok()?;
        std::os::unix::fs::FileExt::write_all_at(&file, &[0xff; 40_000], at as u64).ok()
    };
    Wait::seconds(20).some("the message is in a file", || {
        let files = nodes[0]
            .file("dunlin-data")
            .read_dir()
            .expect("a directory");
        files.flatten().find_map(|it| damage(it.path()))
    });
    drain(&mut resume(&nodes[0], "away"), 0..2000);
    nodes[0].expect_metric("backlog_repaired_files_total", 1);
}

#[test]
fn the_queue_for_a_node_that_is_down_has_a_backlog() {
    let _load = lock_load();
    let mut nodes = three_nodes_with("cluster.copies = 1\n");
    create_session(&nodes[0], "away");
    nodes[0].crash();
    fill(&mut nodes[1].client("publisher"), 0..2000);
    assert!(nodes[1].metric("backlog_bytes") > 20 << 20);
    nodes[1].crash();
    nodes[0].begin_again();
    nodes[1].start_again();
    nodes[0].expect_start();
    drain(&mut resume(&nodes[0], "away"), 0..2000);
}

#[test]
fn a_full_queue_refuses_the_publishers_of_other_nodes_and_loses_nothing() {
    let nodes = three_nodes_with("limits.when_full = \"refuse\"\nlimits.queued_messages = 5\n");
    create_session(&nodes[0], "away");
    let mut taken = 0;
    Wait::seconds(20).every_ms(20).until("a refusal", || {
        // Each message has a new publisher.
        let reason = offer(
            &mut nodes[1].client(&format!("publisher-{taken}")),
            "t",
            taken,
        );
        taken += u32::from(reason == ReasonCode::Success);
        reason == ReasonCode::QuotaExceeded
    });
    let mut client = resume(&nodes[0], "away");
    drain(&mut client, 0..taken);
    let mut publisher = nodes[1].client("publisher");
    Wait::seconds(20).until("the end of the refusal", || {
        offer(&mut publisher, "t", taken) == ReasonCode::Success
    });
    drain(&mut client, taken..taken + 1);
}
