//! Clusters that continue with old data: from the replicas on surviving nodes, and from file system snapshots.

use std::fs;
use std::path::Path;
use std::process::Command;

use dunlin_codec::Qos;
use dunlin_testkit::damage::{FileKind, damage_message, find_message};
use dunlin_testkit::{Daemon, backlog};
use rustix::process::Signal;

use crate::backup::{dunlin, output, token_in};
use crate::failover::{WAIT, create_session, resume};
use crate::nodes::{cluster_address, expect_voters, node, own_status, three_nodes_with};
use crate::replication::expect_replicas;
use crate::secret::bootstrapped;

/// Creates the session `sN` on each node, and queues a message for all of them.
fn fill(nodes: &[Daemon; 3]) {
    for (place, node) in nodes.iter().enumerate() {
        create_session(node, &format!("s{place}"));
    }
    nodes[1]
        .client("publisher")
        .publish("t", b"before", Qos::ExactlyOnce);
}

/// Checks that a session has the message from [`fill`] once, and gets new messages.
fn expect_session(node: &Daemon, place: usize) {
    let mut client = resume(node, &format!("s{place}"));
    client.expect_message("t", b"before");
    client.subscribe("new", Qos::AtLeastOnce);
    node.client("publisher")
        .publish("new", b"after", Qos::AtLeastOnce);
    client.expect_message("new", b"after");
    client.unsubscribe(&["new"]);
    client.disconnect();
}

fn recover(node: &Daemon, options: &[&str]) -> Command {
    let mut command = dunlin(
        node.file(""),
        &["cluster", "recover", "--config", "dunlin.toml"],
    );
    command.args(options);
    command
}

/// Returns the crashed nodes of a cluster with three copies. `prepare` runs before the crash.
fn with_three_copies(prepare: impl Fn(&Daemon)) -> [Daemon; 3] {
    // With `min_copies`, a slow machine can't leave a replica outdated.
    let mut nodes = three_nodes_with("cluster.name = \"n{node}\"\ncluster.min_copies = 3\n");
    expect_replicas(&nodes[0], 3);
    fill(&nodes);
    prepare(&nodes[0]);
    nodes.iter().for_each(|node| node.signal(Signal::STOP));
    for node in &mut nodes {
        node.crash();
        let settings = fs::read_to_string(node.file("dunlin.toml")).expect("a file");
        node.write(
            "dunlin.toml",
            &settings.replace("cluster.min_copies = 3\n", ""),
        );
    }
    nodes
}

#[test]
fn three_copies_survive_the_loss_of_two_nodes() {
    let [_, _, mut survivor] = with_three_copies(|_| ());
    let preview = output(recover(&survivor, &[]));
    assert_eq!(preview.matches("up to date").count(), 3, "{preview}");
    assert!(
        preview.contains("Sessions: 3. Queued messages: 3."),
        "{preview}"
    );
    assert!(survivor.file("dunlin-data/copies").exists());
    output(recover(&survivor, &["--yes"]));
    survivor.start_again();
    (0..3).for_each(|place| expect_session(&survivor, place));
}

#[test]
fn a_second_survivor_rejoins_with_its_own_sessions_and_its_replicas() {
    // The first node leaves out the store with the queue for it, so its session must already have the message.
    let [mut first, mut second, _] = with_three_copies(|first| drop(resume(first, "s0").receive()));
    let unknown = recover(&first, &["--without", "n7"])
        .output()
        .expect("it runs");
    assert!(String::from_utf8_lossy(&unknown.stderr).contains("named n7"));
    let said = output(recover(
        &first,
        &["--yes", "--without", "n1", "--without", "n2"],
    ));
    assert!(
        said.contains("n1: left out") && said.contains("n2: left out"),
        "{said}"
    );
    first.start_again();
    output(recover(&second, &["--yes", "--rejoin"]));
    let (address, token) = (cluster_address(&first), token_in(&said));
    second.configure(&node(
        0,
        &format!("cluster.join = [\"{address}\"]\ncluster.token = \"{token}\"\n"),
    ));
    second.start_again();
    (0..3).for_each(|place| expect_session(&first, place));
}

#[test]
fn an_intact_replica_is_preferred_to_a_damaged_original() {
    let [mut first, second, _] = with_three_copies(|first| {
        drop(resume(first, "s0").receive());
        backlog::fill(&mut first.client("publisher"), 0..40);
    });
    let own = first.file("dunlin-data");
    let other = second.file("dunlin-data");
    let other = other.to_str().expect("UTF-8");
    let preview = || output(recover(&first, &["--from", other]));
    let intact = preview();
    assert_eq!(intact.matches("up to date").count(), 3, "{intact}");

    let (path, at) = find_message(&own, FileKind::Records, 20);
    let content = fs::read(&path).expect("a file");
    fs::write(&path, &content[..at as usize]).expect("a shorter file");
    let alone = output(recover(&first, &[]));
    assert!(alone.contains("damaged, so it lacks"), "{alone}");
    let from_replica = format!("n0: from {other}/copies/1");
    assert_eq!(
        preview(),
        intact.replace("n0: from dunlin-data", &from_replica)
    );

    fs::write(&path, content).expect("a file");
    damage_message(&own, FileKind::Records, 5);
    output(recover(&first, &["--yes", "--from", other]));
    first.start_again();
    let mut client = resume(&first, "s0");
    assert_eq!(client.receive().publish().payload, b"before");
    backlog::drain(&mut client, 0..40);
}

#[test]
fn messages_between_survivors_are_kept() {
    let mut nodes = three_nodes_with("cluster.name = \"n{node}\"\ncluster.copies = 1\n");
    create_session(&nodes[0], "s0");
    create_session(&nodes[1], "s1");
    // The message for `s0` stays in the queue of the second node, and no other disk has a copy of it.
    nodes[0].crash();
    let mut publisher = nodes[1].client("publisher");
    publisher.publish("t", b"before", Qos::ExactlyOnce);
    nodes[1..].iter_mut().for_each(Daemon::crash);
    let [mut first, second, _] = nodes;
    let other = second.file("dunlin-data");
    let other = other.to_str().expect("UTF-8");
    let twice = recover(&first, &["--from", other, "--from", other]).output();
    let refusal = String::from_utf8(twice.expect("it runs").stderr).expect("UTF-8");
    assert!(refusal.contains("each node only once"), "{refusal}");
    let said = output(recover(&first, &["--yes", "--from", other]));
    assert!(said.contains("Sessions: 2. Queued messages: 2."), "{said}");
    first.start_again();
    (0..2).for_each(|place| expect_session(&first, place));
}

/// Gives the end marks in a copy the inodes of the originals, as in a snapshot of the file system.
fn keep_inodes(original: &Path, copy: &Path) {
    for entry in fs::read_dir(copy).expect("a directory") {
        let name = entry.expect("an entry").file_name();
        let original = original.join(&name);
        let copy = copy.join(&name);
        if copy.is_dir() {
            keep_inodes(&original, &copy);
        } else if name == "end" && original.exists() {
            fs::write(&original, fs::read(&copy).expect("a file")).expect("a file");
            fs::rename(original, copy).expect("a file");
        }
    }
}

/// Returns stopped nodes whose data directories are copies of different moments, oldest first. `prepare` gets each
/// original and its copy.
fn restored_from_copies(prepare: fn(&Path, &Path)) -> [Daemon; 3] {
    let mut nodes = bootstrapped("cluster.takeover = \"60s\"\n");
    expect_replicas(&nodes[0], 3);
    for (place, node) in nodes.iter().enumerate() {
        create_session(node, &format!("s{place}"));
    }
    nodes[1]
        .client("publisher")
        .publish("t", b"before", Qos::AtLeastOnce);
    for (place, node) in nodes.iter().enumerate() {
        // Each new session is an entry of the metadata log that the earlier snapshots lack. A node stores that an entry
        // is committed together with the next one.
        for name in ["late", "later", "last"] {
            create_session(node, &format!("{name}{place}"));
        }
        node.signal(Signal::STOP);
        let mut copy = Command::new("cp");
        copy.args(["-a", "dunlin-data", "snapshot"])
            .current_dir(node.file(""));
        output(copy);
        node.signal(Signal::CONT);
    }
    nodes.iter_mut().for_each(Daemon::crash);
    for node in &nodes {
        prepare(&node.file("dunlin-data"), &node.file("snapshot"));
        fs::remove_dir_all(node.file("dunlin-data")).expect("a directory");
        fs::rename(node.file("snapshot"), node.file("dunlin-data")).expect("a directory");
    }
    nodes
}

#[test]
fn copied_directories_wait_for_the_newest_one() {
    let mut nodes = restored_from_copies(|_, _| ());
    nodes[..2].iter_mut().for_each(Daemon::launch_again);
    nodes[0].expect_log("because the metadata log of this node is damaged or a copy");
    nodes[..2].iter_mut().for_each(Daemon::crash);
    nodes.iter_mut().for_each(Daemon::launch_again);
    nodes.iter_mut().for_each(Daemon::expect_start);
    assert!(!nodes[2].has_logged("restarting with the cluster's metadata log"));
    (0..3).for_each(|place| expect_session(&nodes[0], place));
}

#[test]
fn snapshots_of_different_moments_start_with_the_oldest_first() {
    let mut nodes = restored_from_copies(keep_inodes);
    nodes[..2].iter_mut().for_each(Daemon::launch_again);
    nodes[..2].iter_mut().for_each(Daemon::expect_start);
    nodes[2].start_again();
    assert!(nodes[2].has_logged("restarting with the cluster's metadata log"));
    (0..3).for_each(|place| expect_session(&nodes[0], place));
    resume(&nodes[0], "late2").ping();
    expect_voters(&nodes[2], 3);
    WAIT.until("equal logs", || {
        own_status(&nodes[2])["applied"] == own_status(&nodes[0])["applied"]
    });
}
