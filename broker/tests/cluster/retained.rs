//! Retained messages are in one store each, and still reach subscribers on all nodes after failures and removals.

use dunlin_codec::Qos;
use dunlin_testkit::managed::{get, succeed};
use dunlin_testkit::{Daemon, Wait};
use rustix::process::Signal;
use serde_json::json;

use crate::failover::{WAIT, create_session, expect_even_replicas, instances, resume};
use crate::moves::expect_no_instances;
use crate::nodes::{cluster_command, three_nodes_with};

const NAMES: &str = "cluster.name = \"n{node}\"\n";

/// Number of messages that each node accepts. Together, they fill several pages.
const MESSAGES: usize = 40;
const PAYLOAD: [u8; 4000] = [b'.'; 4000];

fn topics(node: usize) -> impl Iterator<Item = String> {
    (0..MESSAGES).map(move |number| format!("t/{node}/{number:02}"))
}

fn publish_on_all(nodes: &[Daemon; 3]) {
    for (index, node) in nodes.iter().enumerate() {
        let mut publisher = node.client("");
        for topic in topics(index) {
            publisher.publish_retained(&topic, &PAYLOAD, Qos::AtLeastOnce);
        }
    }
}

fn expect_all(node: &Daemon) {
    let mut subscriber = node.client("");
    subscriber.subscribe("t/#", Qos::AtLeastOnce);
    for topic in (0..3).flat_map(topics) {
        subscriber.expect_message(&topic, &PAYLOAD);
    }
}

fn stored(node: &Daemon) -> usize {
    node.metric("store_messages") as usize
}

/// Kills the nodes at the same time, and starts them again.
fn restart(nodes: &mut [Daemon]) {
    nodes.iter_mut().for_each(Daemon::crash);
    start(nodes);
}

fn start(nodes: &mut [Daemon]) {
    nodes.iter_mut().for_each(Daemon::launch_again);
    nodes.iter_mut().for_each(Daemon::expect_start);
}

#[test]
fn each_message_is_in_one_store_and_survives_a_restart_without_its_node() {
    let mut nodes = three_nodes_with(NAMES);
    expect_even_replicas(&nodes);
    publish_on_all(&nodes);
    WAIT.matching(
        || nodes.each_ref().map(stored),
        |counts| *counts == [MESSAGES; 3],
    );
    for (topic, payload) in [("u/cleared", ""), ("u/replaced", "new")] {
        nodes[0]
            .client("")
            .publish_retained(topic, b"old", Qos::AtLeastOnce);
        nodes[2]
            .client("")
            .publish_retained(topic, payload.as_bytes(), Qos::AtLeastOnce);
    }

    nodes.iter_mut().for_each(Daemon::crash);
    start(&mut nodes[..2]);
    for node in &nodes[..2] {
        expect_all(node);
        let mut subscriber = node.client("");
        subscriber.subscribe("u/#", Qos::AtLeastOnce);
        subscriber.expect_message("u/replaced", b"new");
    }
    assert_eq!(stored(&nodes[1]), MESSAGES);
}

#[test]
fn one_other_store_takes_the_messages_of_a_removed_node() {
    let mut nodes = three_nodes_with(NAMES);
    expect_even_replicas(&nodes);
    publish_on_all(&nodes);
    cluster_command(&nodes[0], &["remove", "n2"]);
    WAIT.until("the messages are handed over", || {
        stored(&nodes[0]) + stored(&nodes[1]) >= 3 * MESSAGES
    });
    expect_no_instances(&nodes[..2]);
    restart(&mut nodes[..2]);
    nodes[..2].iter().for_each(expect_all);
    assert_eq!(stored(&nodes[0]) + stored(&nodes[1]), 3 * MESSAGES);
}

#[test]
fn the_other_nodes_store_the_messages_of_a_failed_node_without_replicas() {
    let mut nodes = three_nodes_with(&format!("{NAMES}cluster.copies = 1\n"));
    publish_on_all(&nodes);
    nodes[2].crash();
    WAIT.until("the messages are stored again", || {
        stored(&nodes[0]) >= 2 * MESSAGES
    });
    cluster_command(&nodes[0], &["remove", "n2"]);
    // This message is committed after the others.
    nodes[0]
        .client("")
        .publish_retained("u", b"1", Qos::AtLeastOnce);
    restart(&mut nodes[..2]);
    nodes[..2].iter().for_each(expect_all);
}

#[test]
fn stopping_all_nodes_adds_no_copies() {
    let mut nodes = three_nodes_with(&format!("{NAMES}cluster.copies = 1\n"));
    publish_on_all(&nodes);
    let before = nodes.each_ref().map(stored);
    for node in &nodes {
        node.signal(Signal::TERM);
    }
    for node in &mut nodes {
        assert!(node.wait().success());
    }
    start(&mut nodes);
    nodes.iter().for_each(expect_all);
    let after = nodes.each_ref().map(stored);
    assert!(
        (0..3).all(|node| after[node] <= before[node]),
        "{before:?} became {after:?}"
    );
}

#[test]
fn clients_do_not_wait_for_the_takeover_of_a_missing_store() {
    let settings = "cluster.takeover = \"600s\"\n";
    let mut nodes = three_nodes_with(&format!("{NAMES}{settings}"));
    expect_even_replicas(&nodes);
    publish_on_all(&nodes);
    nodes.iter_mut().for_each(Daemon::crash);
    start(&mut nodes[..2]);
    nodes[..2].iter().for_each(expect_all);
    assert!(nodes[..2].iter().all(|node| instances(node).is_empty()));
}

#[test]
fn a_session_in_a_failover_instance_gets_the_messages_of_all_stores() {
    let mut nodes = three_nodes_with(NAMES);
    expect_even_replicas(&nodes);
    create_session(&nodes[2], "device");
    publish_on_all(&nodes);
    nodes[2].crash();
    let mut device = resume(&nodes[0], "device");
    device.subscribe("t/#", Qos::AtLeastOnce);
    for topic in (0..3).flat_map(topics) {
        device.expect_message(&topic, &PAYLOAD);
    }
}

#[test]
fn the_api_hides_expired_messages_before_they_are_removed() {
    let nodes = three_nodes_with(NAMES);
    let message =
        json!({ "topic": "t", "payload": "x", "qos": 1, "retain": true, "expiry_seconds": 3 });
    succeed(&nodes[0], "POST", "publish", &message);
    let status = || nodes[0].http("GET", "/api/v1/retained/t", "").0;
    assert_eq!(status(), 200);
    Wait::seconds(20).until("the message is hidden", || status() == 404);
    assert_eq!(get(&nodes[0], "retained?filter=t")["retained"], json!([]));
}
