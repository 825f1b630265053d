//! Wills of clean sessions while nodes fail or are cut off.

use std::time::Duration;

use dunlin_codec::{Connect, Qos, ReasonCode, Version, Will};
use dunlin_testkit::{Client, Daemon};

use crate::networks::{self, Networks};
use crate::nodes::{NO_FAILOVER, SHORT_LEASE, connect_persistent, three_nodes};

/// Timeout for events that follow when a node is marked as down, after its lease.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(60);

/// Connects a device whose will is the retained message `offline` on `topic`.
fn connect_device(node: &Daemon, topic: &str) -> Client {
    let (device, connack) = Client::request_over(node.dial(), &device_connect(topic));
    assert_eq!(connack.connack().reason, ReasonCode::Success);
    device
}

fn device_connect(topic: &str) -> Connect<'_> {
    Connect {
        version: Version::Mqtt5,
        client_id: topic,
        clean_start: true,
        will: Some(Will {
            topic,
            payload: b"offline",
            qos: Qos::AtLeastOnce,
            retain: true,
            ..Will::default()
        }),
        ..Connect::default()
    }
}

/// Connects a client that receives the status of all devices, without having to acknowledge it.
fn connect_watcher(node: &Daemon) -> Client {
    let (mut watcher, _) = connect_persistent(node, "watcher");
    watcher.subscribe("status/#", Qos::AtMostOnce);
    watcher.set_timeout(FAILURE_TIMEOUT);
    watcher
}

/// Returns topic and payload of the next messages.
fn receive(watcher: &mut Client, count: usize) -> Vec<(String, Vec<u8>)> {
    let next = |_| {
        let frame = watcher.receive();
        let publish = frame.publish();
        (publish.topic.to_owned(), publish.payload.to_vec())
    };
    (0..count).map(next).collect()
}

#[test]
fn devices_of_a_crashed_node_are_offline_before_they_are_online_again() {
    let mut nodes = three_nodes();
    let topics: Vec<_> = (0..400).map(|number| format!("status/{number}")).collect();
    let mut watcher = connect_watcher(&nodes[1]);
    let _lost: Vec<_> = topics
        .iter()
        .map(|it| connect_device(&nodes[0], it))
        .collect();
    nodes[0].crash();

    let returning = topics.iter().rev().take(20).enumerate();
    let returned = returning.map(|(number, topic)| {
        let mut device = connect_device(&nodes[1 + number % 2], topic);
        device.publish_retained(topic, b"online", Qos::AtLeastOnce);
        device
    });
    let returned: Vec<_> = returned.collect();

    let received = receive(&mut watcher, topics.len() + returned.len());
    for (number, topic) in topics.iter().rev().enumerate() {
        let of_device = received.iter().filter(|(other, _)| other == topic);
        let statuses: Vec<_> = of_device.map(|(_, status)| &status[..]).collect();
        let count = if number < returned.len() { 2 } else { 1 };
        assert_eq!(statuses, [&b"offline"[..], b"online"][..count], "{topic}");
    }
}

#[test]
fn wills_on_an_isolated_node_are_published_once() {
    networks::run_isolated(
        "wills::wills_on_an_isolated_node_are_published_once",
        || {
            let networks = Networks::new();
            // Without a failover, the process that still has the wills continues after the partition.
            let nodes = networks.three(&format!("{NO_FAILOVER}{SHORT_LEASE}"));
            let mut watcher = connect_watcher(&nodes[0]);
            // A persistent subscriber with QoS 1 would also get a second will from the queue of the isolated node.
            watcher.subscribe("status/#", Qos::AtLeastOnce);
            let topics = ["status/0", "status/1", "status/2", "status/3"];
            let mut devices = Vec::from(topics.map(|topic| connect_device(&nodes[2], topic)));
            networks::isolate(2);
            // Two devices vanish while their node still has its lease. The others are disconnected when it expires.
            devices.drain(..2).for_each(Client::lose);

            let mut wills = receive(&mut watcher, topics.len());
            wills.sort();
            assert_eq!(wills, topics.map(|it| (it.to_owned(), b"offline".to_vec())));

            networks::heal();
            // This message follows everything that the node has queued.
            let mut late = connect_when_ready(&nodes[2]);
            late.publish("status/last", b"", Qos::AtLeastOnce);
            assert_eq!(receive(&mut watcher, 1)[0].0, "status/last");
        },
    );
}

/// Connects a client as soon as the node serves clients again.
fn connect_when_ready(node: &Daemon) -> Client {
    let start = std::time::Instant::now();
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: "late",
        ..Connect::default()
    };
    loop {
        if let (mut client, ReasonCode::Success) = node.ask(&connect) {
            client.set_timeout(FAILURE_TIMEOUT);
            return client;
        }
        assert!(start.elapsed() < FAILURE_TIMEOUT, "the node is not ready");
        std::thread::sleep(Duration::from_millis(100));
    }
}
