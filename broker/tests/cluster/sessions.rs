//! Session takeover between nodes: a client has one session and one connection in a cluster, and moves when its node
//! cannot serve it.

use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Qos, ReasonCode, Version, Will};
use rustix::process::Signal;

use crate::nodes::{
    NO_FAILOVER, SHORT_LEASE, cluster_command, connect_persistent, three_nodes, three_nodes_with,
};

#[test]
fn a_persistent_session_gets_messages_published_while_its_node_was_down() {
    // Without a replica, the session stays on its node, and the messages wait on that of the publisher.
    let mut nodes = three_nodes_with("cluster.copies = 1\n");
    let (mut client, _) = connect_persistent(&nodes[2], "patient");
    client.subscribe("t", Qos::ExactlyOnce);
    let mut publisher = nodes[0].client("publisher");
    let qos = [Qos::AtLeastOnce, Qos::ExactlyOnce];
    for (number, qos) in (0..).zip(qos) {
        publisher.publish("t", &[number], qos);
        client.expect_message("t", &[number]);
    }
    client.disconnect();
    nodes[2].signal(Signal::TERM);
    assert!(nodes[2].wait().success());
    for (number, qos) in (2..).zip(qos) {
        publisher.publish("t", &[number], qos);
    }
    // Messages that a node stores for clients of another node survive a crash.
    nodes[0].crash();
    nodes[0].start_again();
    nodes[2].start_again();
    let (mut client, present) = connect_persistent(&nodes[1], "patient");
    assert!(present);
    client.expect_message("t", &[2]);
    client.expect_message("t", &[3]);
    let mut publisher = nodes[0].client("publisher");
    for (number, qos) in (4..).zip(qos) {
        publisher.publish("t", &[number], qos);
        client.expect_message("t", &[number]);
    }
    client.ping();
}

#[test]
fn mqtt_3_1_4_3_the_newest_connection_of_all_nodes_ends_the_others() {
    let nodes = three_nodes();
    let mut witness = nodes[2].client("witness");
    witness.subscribe("will", Qos::AtLeastOnce);
    let will = Will {
        topic: "will",
        payload: b"gone",
        qos: Qos::AtLeastOnce,
        ..Will::default()
    };
    let mut older = nodes[0].client_with(&Connect {
        version: Version::Mqtt5,
        client_id: "same",
        clean_start: true,
        will: Some(will),
        ..Connect::default()
    });
    for at in [1, 2, 0] {
        let newer = nodes[at].client("same");
        older.expect_end(ReasonCode::SessionTakenOver);
        older = newer;
    }
    witness.expect_message("will", b"gone");
    older.ping();
}

#[test]
fn a_clean_start_elsewhere_ends_the_session() {
    let nodes = three_nodes();
    let (mut client, _) = connect_persistent(&nodes[0], "forgets");
    client.subscribe("t", Qos::AtLeastOnce);
    client.lose();
    nodes[1].client("forgets").disconnect();
    let (_, present) = connect_persistent(&nodes[0], "forgets");
    assert!(!present);
}

#[test]
fn a_session_created_while_the_previous_one_ends_is_available_from_every_node() {
    let nodes = three_nodes();
    let (mut client, _) = connect_persistent(&nodes[0], "begins anew");
    client.subscribe("t", Qos::AtLeastOnce);
    client.disconnect();
    nodes[0].client("begins anew").disconnect();
    let (client, present) = connect_persistent(&nodes[0], "begins anew");
    assert!(!present);
    client.disconnect();
    assert!(connect_persistent(&nodes[1], "begins anew").1);
}

#[test]
fn a_clean_start_ends_the_session_of_an_unavailable_node() {
    let mut nodes = three_nodes();
    let (mut client, _) = connect_persistent(&nodes[2], "forgets");
    client.subscribe("t", Qos::ExactlyOnce);
    client.disconnect();
    let (client, _) = connect_persistent(&nodes[2], "remembers");
    client.lose();
    nodes[2].signal(Signal::TERM);
    assert!(nodes[2].wait().success());
    nodes[0].client("forgets").disconnect();
    nodes[2].start_again();
    assert!(!connect_persistent(&nodes[2], "forgets").1);
    assert!(connect_persistent(&nodes[2], "remembers").1);
}

#[test]
fn a_stopping_node_redirects_its_clients() {
    let mut nodes = three_nodes();
    let client = nodes[2].client("client");
    nodes[2].signal(Signal::TERM);
    let mut client = client;
    client.expect_end(ReasonCode::UseAnotherServer);
    assert!(nodes[2].wait().success());
    let status = cluster_command(&nodes[0], &["status"]);
    assert!(status.contains("3 voters"), "{status}");
}

#[test]
fn a_minority_disconnects_its_clients_and_recovers() {
    let mut nodes = three_nodes();
    let mut client = nodes[0].client("client");
    nodes[1].crash();
    nodes[2].crash();
    client.set_timeout(Duration::from_secs(20));
    client.expect_end(ReasonCode::UseAnotherServer);
    nodes[0].expect_status("/readyz", 503);
    nodes[0].expect_status("/livez", 200);
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: "client",
        ..Connect::default()
    };
    assert_eq!(nodes[0].ask(&connect).1, ReasonCode::ServerUnavailable);
    assert_eq!(nodes[0].metric("connects_unavailable_total"), 1);
    nodes[1].start_again();
    nodes[0].expect_status("/readyz", 200);
    // Retry, because the stopped third node may count as owner of this client ID until the other nodes notice that it
    // is down.
    let begin = Instant::now();
    while nodes[0].ask(&connect).1 != ReasonCode::Success {
        assert!(begin.elapsed() < Duration::from_secs(20));
    }
}

#[test]
fn a_paused_node_disconnects_its_clients_while_the_others_continue() {
    let nodes = three_nodes_with(&format!("{NO_FAILOVER}{SHORT_LEASE}"));
    let mut paused = nodes[0].client("paused");
    let mut subscriber = nodes[1].client("subscriber");
    subscriber.subscribe("t", Qos::AtLeastOnce);
    nodes[0].signal(Signal::STOP);
    std::thread::sleep(Duration::from_secs(5));
    let mut publisher = nodes[2].client("publisher");
    publisher.publish("t", b"1", Qos::AtLeastOnce);
    subscriber.expect_message("t", b"1");
    // While its node is paused, the client connects to another node.
    nodes[2].client("paused").ping();
    nodes[0].signal(Signal::CONT);
    paused.expect_end(ReasonCode::UseAnotherServer);
    nodes[0].expect_status("/readyz", 200);
}
