//! Replication: data acknowledged to clients is stored on at least two nodes, and survives the loss of one.

use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Qos, ReasonCode, Version};
use dunlin_testkit::{Client, Daemon, Wait};
use serde_json::Value;

use crate::networks::{self, Networks};
use crate::nodes::{
    ask_for_session, cluster_command, connect_persistent, own_status, request_status, three_nodes,
    three_nodes_with,
};

const TIMEOUT: Duration = Duration::from_secs(60);

fn status(at: &Daemon) -> Vec<Value> {
    let (code, text) = request_status(at);
    assert_eq!(code, 200, "{text}");
    let status: Value = serde_json::from_str(&text).expect("JSON");
    status["nodes"].as_array().expect("nodes").clone()
}

/// Waits until the cluster status lists exactly this number of nodes, and each has as many current replicas as it wants,
/// or one on every other node.
pub fn expect_replicas(at: &Daemon, count: usize) {
    let has_all = |node: &Value| {
        let copies = 1 + node["replicas"].as_array().map_or(0, Vec::len);
        let wanted = node["wanted_copies"].as_u64();
        wanted.is_some_and(|wanted| copies >= count.min(wanted as usize))
    };
    Wait::up_to(TIMEOUT).every_ms(100).ok(|| {
        let nodes = status(at);
        if nodes.len() == count && nodes.iter().all(has_all) {
            return Ok(());
        }
        Err(format!("{nodes:#?}"))
    });
}

/// Connects a client, retrying until the other nodes have noticed that its previous node is down.
fn expect_client(at: &Daemon, client_id: &str) -> Client {
    let connect = Connect {
        version: Version::Mqtt5,
        client_id,
        ..Connect::default()
    };
    let begin = Instant::now();
    loop {
        let (client, reason) = at.ask(&connect);
        if reason == ReasonCode::Success {
            return client;
        }
        assert!(begin.elapsed() < TIMEOUT, "{reason:?}");
    }
}

/// Connects a client, retrying until it can resume its existing session.
fn expect_session(at: &Daemon, client_id: &str) -> Client {
    Wait::up_to(TIMEOUT).every_ms(100).ok(|| {
        let (client, reason, present) = ask_for_session(at, client_id);
        if reason == ReasonCode::Success {
            assert!(present, "its session is lost");
            return Ok(client);
        }
        Err(format!("{reason:?}"))
    })
}

/// Checks that the client receives each of these numbers once, in any order because several clients publish them.
fn expect_numbers(client: &mut Client, numbers: &[u8]) {
    let mut found: Vec<_> = numbers.iter().map(|_| receive_number(client)).collect();
    found.sort_unstable();
    assert_eq!(found, numbers);
}

/// Receives a QoS 2 message, completes its exchange, and returns the number in its payload.
fn receive_number(client: &mut Client) -> u8 {
    let frame = client.receive();
    let publish = frame.publish();
    let (number, packet_id) = (publish.payload[0], publish.packet_id.expect("QoS 2"));
    client.pubrec(packet_id);
    // Other messages may arrive before the PUBREL.
    client.expect_pubrel(packet_id);
    client.pubcomp(packet_id);
    number
}

#[test]
fn sessions_of_a_failed_node_move_to_another_and_return() {
    let mut nodes = three_nodes_with("cluster.takeover = \"2s\"\n");
    expect_replicas(&nodes[0], 3);
    let (mut client, _) = connect_persistent(&nodes[1], "patient");
    client.subscribe("t", Qos::ExactlyOnce);
    client.disconnect();
    let publish = |at: &Daemon, number: u8| {
        let client_id = format!("publisher {number}");
        let mut publisher = expect_client(at, &client_id);
        publisher.publish("t", &[number], Qos::ExactlyOnce);
    };
    publish(&nodes[1], 1);
    publish(&nodes[2], 2);
    nodes[1].crash();
    publish(&nodes[0], 3);
    let mut client = expect_session(&nodes[2], "patient");
    expect_numbers(&mut client, &[1, 2, 3]);
    publish(&nodes[0], 4);
    client.expect_message("t", &[4]);
    client.disconnect();
    publish(&nodes[2], 5);

    nodes[1].start_again();
    expect_replicas(&nodes[0], 3);
    publish(&nodes[1], 6);
    let mut client = expect_session(&nodes[0], "patient");
    expect_numbers(&mut client, &[5, 6]);
    client.ping();
}

#[test]
fn sessions_of_leaving_nodes_move_to_the_remaining_one() {
    let mut nodes = three_nodes();
    expect_replicas(&nodes[0], 3);
    let client_ids = ["zero", "one", "two"];
    for (node, client_id) in nodes.iter().zip(client_ids) {
        let (mut client, _) = connect_persistent(node, client_id);
        client.subscribe("t", Qos::AtLeastOnce);
        client.disconnect();
    }
    nodes[0]
        .client("publisher")
        .publish("t", b"1", Qos::AtLeastOnce);
    let ids = [2, 1].map(|at: usize| {
        own_status(&nodes[at])["id"]
            .as_str()
            .expect("an id")
            .to_owned()
    });
    cluster_command(&nodes[0], &["remove", &ids[0], &ids[1]]);
    for node in &mut nodes[1..] {
        assert_eq!(node.last_words().0, Some(1));
    }
    for client_id in client_ids {
        expect_session(&nodes[0], client_id).expect_message("t", b"1");
    }
}

#[test]
fn a_partition_between_two_nodes_stops_one_of_them() {
    let test = "replication::a_partition_between_two_nodes_stops_one_of_them";
    networks::run_isolated(test, || {
        let networks = Networks::new();
        let mut nodes = networks.three("");
        expect_replicas(&nodes[0], 3);
        let leads = |node: &Daemon| own_status(node)["leader"] == true;
        let leader = nodes.iter().position(leads).expect("one of them");
        let apart = [(leader + 1) % 3, (leader + 2) % 3];
        for at in apart {
            let (mut client, _) = connect_persistent(&nodes[at], &at.to_string());
            client.subscribe("t", Qos::AtLeastOnce);
            client.disconnect();
        }
        networks::partition(apart[0], apart[1]);
        let is_away = |at: &usize| nodes[*at].http("GET", "/readyz", "").0 == 503;
        let wait = Wait::up_to(TIMEOUT).every_ms(100);
        wait.until("one node stops", || apart.iter().any(is_away));
        let away = apart.into_iter().find(is_away).expect("it stays down");
        for at in apart {
            expect_session(&nodes[leader], &at.to_string()).disconnect();
        }
        assert!(!apart.iter().all(is_away), "both have gone");
        // The leader has forwarded the report of the other node, so the node didn't wait for the longer timeout.
        let warning = nodes[away].expect_log("no link to a node that the cluster considers up");
        assert!(warning.contains("links_of_other_node=1"), "{warning}");
        networks::heal();
        // The node that stopped serving clients restarts itself, and takes its sessions back from the node that served
        // them meanwhile.
        expect_replicas(&nodes[leader], 3);
        for at in apart {
            expect_session(&nodes[at], &at.to_string()).disconnect();
        }
    });
}
