//! Persistent sessions that move to the nodes of their clients, and out of the stores of removed nodes.

use std::net::TcpListener;
use std::num::NonZeroU16;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use dunlin_codec::{Connect, Packet, PacketId, Property, Publish, Qos, ReasonCode, Version, Will};
use dunlin_testkit::{Client, Daemon, properties};
use serde_json::Value;

use crate::bridges::{add_bridge, cluster_with_a_queue};
use crate::failover::{WAIT, create_session, instances, resume};
use crate::load::StopOnDrop;
use crate::nodes::{
    ask_for_session, cluster_command, connect_persistent, own_status, three_nodes_with,
};
use crate::replication::expect_replicas;

const NAMES: &str = "cluster.name = \"n{node}\"\n";

fn nodes_that_move_after(time: &str) -> [Daemon; 3] {
    three_nodes_with(&format!("{NAMES}cluster.move_after = \"{time}\"\n"))
}

pub fn sessions(node: &Daemon) -> u64 {
    own_status(node)["sessions"].as_u64().expect("a number")
}

fn expect_unrelayed(node: &Daemon, count: u64) {
    WAIT.until("the sessions move", || {
        sessions(node) == count && node.metric("cluster_relays") == 0
    });
}

#[test]
fn a_connection_continues_with_its_state_when_its_session_moves() {
    let mut nodes = nodes_that_move_after("2s");
    create_session(&nodes[0], "pump");
    let mut watcher = nodes[2].client("watcher");
    watcher.subscribe("pump/#", Qos::ExactlyOnce);
    let expiry = properties(&[Property::SessionExpiryInterval(3600)]);
    let mut pump = nodes[1].client_with(&Connect {
        version: Version::Mqtt5,
        client_id: "pump",
        will: Some(Will {
            qos: Qos::AtLeastOnce,
            retain: false,
            topic: "pump/state",
            payload: b"lost",
            properties: Default::default(),
        }),
        properties: expiry.as_properties(),
        ..Connect::default()
    });
    // One message waits for PUBREL, one for PUBCOMP and one for PUBREC.
    let alias = properties(&[Property::TopicAlias(NonZeroU16::MIN)]);
    let own = Publish {
        dup: false,
        qos: Qos::ExactlyOnce,
        retain: false,
        topic: "pump/rate",
        packet_id: PacketId::new(77),
        properties: alias.as_properties(),
        payload: b"1",
    };
    pump.send(&Packet::Publish(own));
    assert_eq!(pump.receive().pubrec(), (77, ReasonCode::Success));
    watcher.expect_message("pump/rate", b"1");
    let [released, unconfirmed] = [b"a", b"b"].map(|payload| {
        watcher.publish("t", payload, Qos::ExactlyOnce);
        pump.receive().publish().packet_id.expect("QoS 2")
    });
    pump.pubrec(released);
    pump.expect_pubrel(released);
    assert_eq!(nodes[1].metric("cluster_relays"), 1);

    expect_unrelayed(&nodes[1], 1);
    nodes[1].expect_log("moved persistent sessions");
    assert_eq!(sessions(&nodes[0]), 0);
    // The next packet would be a second CONNACK or a retransmission.
    pump.ping();
    pump.send(&Packet::Publish(Publish { dup: true, ..own }));
    assert_eq!(pump.receive().pubrec().0, 77);
    pump.pubrel(own.packet_id.expect("QoS 2"));
    assert_eq!(pump.receive().pubcomp(), (77, ReasonCode::Success));
    pump.pubcomp(released);
    pump.pubrec(unconfirmed);
    pump.expect_pubrel(unconfirmed);
    pump.pubcomp(unconfirmed);
    pump.publish_packet(&Publish {
        topic: "",
        payload: b"2",
        ..own
    });
    watcher.expect_message("pump/rate", b"2");
    watcher.publish("t", b"c", Qos::ExactlyOnce);
    pump.expect_message("t", b"c");
    pump.lose();
    watcher.expect_message("pump/state", b"lost");
    watcher.ping();
}

/// Receives one packet, and checks that each topic gets consecutive numbers.
fn receive_in_order(client: &mut Client, next: &mut [u32]) {
    let frame = client.receive();
    match frame.packet() {
        Packet::Publish(publish) => {
            let (_, index) = publish.topic.split_once('/').expect("two levels");
            let next = &mut next[index.parse::<usize>().expect("a number")];
            assert_eq!(
                String::from_utf8_lossy(publish.payload),
                next.to_string(),
                "{}",
                publish.topic
            );
            *next += 1;
            match (publish.qos, publish.packet_id) {
                (Qos::AtLeastOnce, Some(packet_id)) => client.puback(packet_id),
                (_, Some(packet_id)) => client.pubrec(packet_id),
                (_, None) => {}
            }
        }
        Packet::Pubrel(pubrel) => client.pubcomp(pubrel.packet_id),
        other => panic!("{other:?}"),
    }
}

#[test]
fn messages_from_all_nodes_arrive_once_and_in_order_while_a_session_moves() {
    let nodes = nodes_that_move_after("1s");
    let (mut first, _) = connect_persistent(&nodes[0], "reader");
    first.subscribe("own/+", Qos::ExactlyOnce);
    first.subscribe("$share/group/shared/+", Qos::ExactlyOnce);
    first.disconnect();
    // With a subscriber on the target, messages for the original also arrive there before the copy exists.
    let (mut other, _) = connect_persistent(&nodes[1], "other");
    other.subscribe("own/+", Qos::ExactlyOnce);
    other.disconnect();
    let kinds = [
        ("own", Qos::AtMostOnce),
        ("own", Qos::AtLeastOnce),
        ("own", Qos::ExactlyOnce),
        ("shared", Qos::AtLeastOnce),
        ("shared", Qos::ExactlyOnce),
    ];
    let publishers = Vec::from_iter(nodes.iter().flat_map(|node| kinds.map(|kind| (node, kind))));
    let (mut reader, has_moved) = (resume(&nodes[1], "reader"), &AtomicBool::new(false));
    thread::scope(|scope| {
        let stop = StopOnDrop(has_moved);
        let publishers = publishers
            .iter()
            .enumerate()
            .map(|(index, (node, (level, qos)))| {
                let mut client = node.client("");
                scope.spawn(move || {
                    let (mut count, mut remaining) = (0, 20);
                    while remaining > 0 {
                        client.publish(
                            &format!("{level}/{index}"),
                            count.to_string().as_bytes(),
                            *qos,
                        );
                        count += 1;
                        remaining -= u32::from(has_moved.load(Ordering::Relaxed));
                        thread::sleep(std::time::Duration::from_millis(5));
                    }
                    count
                })
            });
        let publishers: Vec<_> = publishers.collect();
        let mut next = vec![0; publishers.len()];
        WAIT.every_ms(0).until("the session moves", || {
            (0..100).for_each(|_| receive_in_order(&mut reader, &mut next));
            nodes[1].metric("cluster_relays") == 0
        });
        drop(stop);
        let counts = publishers
            .into_iter()
            .map(|it| it.join().expect("no panic"));
        let counts: Vec<u32> = counts.collect();
        while next != counts {
            receive_in_order(&mut reader, &mut next);
        }
    });
    assert_eq!(sessions(&nodes[1]), 2);
}

#[test]
fn a_moved_session_survives_the_restart_of_both_nodes() {
    let mut nodes = nodes_that_move_after("1s");
    create_session(&nodes[0], "patient");
    let mut publisher = nodes[2].client("");
    publisher.publish("t", b"1", Qos::ExactlyOnce);
    let mut client = resume(&nodes[1], "patient");
    let packet_id = client.receive().publish().packet_id;
    expect_unrelayed(&nodes[1], 1);
    for node in &mut nodes[..2] {
        node.crash();
        node.start_again();
    }
    let mut client = resume(&nodes[0], "patient");
    let frame = client.expect_message("t", b"1");
    assert_eq!(
        (frame.publish().packet_id, frame.publish().dup),
        (packet_id, true)
    );
    nodes[2].client("").publish("t", b"2", Qos::ExactlyOnce);
    client.expect_message("t", b"2");
    client.ping();
}

#[test]
fn rebalance_spreads_clients_with_their_sessions() {
    let nodes = nodes_that_move_after("0s");
    let client_ids = Vec::from_iter((0..30).map(|number| format!("c{number}")));
    let clients = Vec::from_iter(
        client_ids
            .iter()
            .map(|id| connect_persistent(&nodes[0], id).0),
    );
    let said = cluster_command(&nodes[1], &["rebalance"]);
    assert_eq!(said, "n0 redirects 30 clients to other nodes\n");
    for mut client in clients {
        client.expect_end(ReasonCode::UseAnotherServer);
    }
    let places = client_ids.iter().zip(nodes.iter().cycle());
    let mut clients = Vec::from_iter(places.map(|(id, node)| resume(node, id)));
    nodes.iter().for_each(|node| expect_unrelayed(node, 10));
    clients.iter_mut().for_each(Client::ping);
    let said = cluster_command(&nodes[1], &["rebalance"]);
    assert_eq!(said, "All nodes have a similar number of clients.\n");
}

#[test]
fn rebalance_moves_the_sessions_of_relayed_clients_without_disconnecting_them() {
    let nodes = nodes_that_move_after("0s");
    let client_ids = ["a", "b", "c"];
    for id in client_ids {
        create_session(&nodes[0], id);
    }
    let places = client_ids.into_iter().zip(&nodes);
    let mut clients = Vec::from_iter(places.map(|(id, node)| resume(node, id)));
    assert_eq!(nodes[2].metric("cluster_relays"), 1);
    let said = cluster_command(&nodes[1], &["rebalance"]);
    assert_eq!(said, "All nodes have a similar number of clients.\n");
    nodes.iter().for_each(|node| expect_unrelayed(node, 1));
    clients.iter_mut().for_each(Client::ping);
}

pub fn expect_no_instances(nodes: &[Daemon]) {
    WAIT.until("the store of the removed node is gone", || {
        let status = cluster_command(&nodes[0], &["status", "--json"]);
        let status: Value = serde_json::from_str(&status).expect("JSON");
        let count = |key: &str| status[key].as_array().map_or(0, Vec::len);
        count("nodes") == nodes.len()
            && count("moving") == 0
            && nodes.iter().all(|it| instances(it).is_empty())
    });
}

#[test]
fn the_sessions_of_a_removed_node_are_spread_with_their_long_queues() {
    let nodes = nodes_that_move_after("0s");
    expect_replicas(&nodes[0], 3);
    let client_ids = ["a", "b", "c", "d", "e", "f"];
    client_ids
        .iter()
        .for_each(|id| create_session(&nodes[0], id));
    let payloads = Vec::from_iter((0..20).map(|number| vec![b'a' + number; 100_000]));
    let mut publisher = nodes[0].client("");
    payloads
        .iter()
        .for_each(|it| publisher.publish("t", it, Qos::AtLeastOnce));
    cluster_command(&nodes[1], &["remove", "n0"]);
    expect_no_instances(&nodes[1..]);
    assert_eq!([sessions(&nodes[1]), sessions(&nodes[2])], [3, 3]);
    for client_id in client_ids {
        let mut client = resume(&nodes[1], client_id);
        payloads
            .iter()
            .for_each(|it| drop(client.expect_message("t", it)));
        client.ping();
    }
}

#[test]
fn the_bridge_of_a_removed_node_moves_to_a_node_that_has_it_configured() {
    let far = TcpListener::bind("127.0.0.1:0").expect("a port");
    for runs_in_instance in [true, false] {
        let (mut nodes, follower) = cluster_with_a_queue(&far);
        let at = if runs_in_instance {
            follower
        } else {
            3 - follower
        };
        add_bridge(&mut nodes[at], &far);
        cluster_command(&nodes[1], &["remove", "n0"]);
        expect_no_instances(&nodes[1..]);
        assert_eq!(sessions(&nodes[at]), 1);
        WAIT.ok(|| {
            let (_, text) = nodes[at].http("GET", "/api/v1/bridges", "");
            let bridges: Value = serde_json::from_str(&text).expect("JSON");
            (bridges["bridges"][0]["queued_messages"] == 1)
                .then_some(())
                .ok_or(text)
        });
    }
}

#[test]
fn a_client_whose_session_cannot_leave_a_removed_node_is_disconnected_once() {
    let nodes = three_nodes_with(&format!("{NAMES}limits.sessions = 12\n"));
    expect_replicas(&nodes[0], 3);
    create_session(&nodes[0], "online");
    create_session(&nodes[0], "offline");
    for at in [1, 2] {
        let is_refused = |number| {
            ask_for_session(&nodes[at], &format!("{at}-{number}")).1 != ReasonCode::Success
        };
        assert!((0..20).any(is_refused), "the node is full");
    }
    cluster_command(&nodes[1], &["remove", "n0"]);
    let mut client = resume(&nodes[1], "online");
    client.set_timeout(std::time::Duration::from_secs(60));
    client.expect_end(ReasonCode::UseAnotherServer);

    let mut client = resume(&nodes[1], "online");
    let cancelled = || -> u64 {
        let remaining = nodes[1..].iter();
        remaining
            .map(|node| node.metric("cluster_session_moves_cancelled_total"))
            .sum()
    };
    let before = cancelled();
    WAIT.until("further moves fail", || cancelled() > before + 10);
    client.ping();
}
