//! Tests restarts of brokers and bridges while messages are in flight: no message above QoS 0 gets lost.

use std::collections::HashMap;

use dunlin_bridge::{BridgeSettings, Direction, Qos, Version};
use dunlin_session::client::Options;
use dunlin_testkit::Mosquitto;

use crate::brokers::{Dunlin, RunningBridge, WAIT, bridge, rule};
use crate::client::{Received, TestClient, persistent_session};

const MESSAGES: u32 = 20_000;

/// Failure that a test causes while messages are in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    FarRestarts,
    NearCrashes,
    BridgeStops,
    BridgeCrashes,
}

/// Forwards [`MESSAGES`] messages to the remote broker during a failure, and returns the number of duplicates.
fn duplicates_of_outgoing(failure: Failure, qos: Qos, version: Version) -> usize {
    let (mut near, mut far) = (Dunlin::start(), Mosquitto::open());
    let settings = BridgeSettings {
        version,
        ..bridge(
            "losing",
            far.port,
            vec![rule("t/#", Direction::Out, qos, "", "")],
        )
    };
    // This persistent session on the remote broker stores the forwarded messages until the test reads them.
    TestClient::connect_tcp(far.port, persistent_session("keeper"))
        .subscribe("t/#", Qos::ExactlyOnce);
    let running = RunningBridge::start_connected(settings.clone(), near.socket());
    running.stop().expect("no error");
    publish(&near, qos, 0..MESSAGES / 2);
    let mut running = RunningBridge::start(settings.clone(), near.socket());
    let carried = |running: &RunningBridge, count: u64| {
        WAIT.until("half way", || running.status().outgoing.messages >= count);
    };
    carried(&running, u64::from(MESSAGES / 8));
    let before = running.status().outgoing.messages;
    assert!(before < u64::from(MESSAGES / 2), "too late: {before}");
    match failure {
        Failure::FarRestarts => far.restart(),
        Failure::NearCrashes => near.crash_and_restart(),
        Failure::BridgeStops => {
            running.stop().expect("no error");
            running = RunningBridge::start(settings, near.socket());
        }
        Failure::BridgeCrashes => {
            running.crash();
            running = RunningBridge::start(settings, near.socket());
        }
    }
    publish(&near, qos, MESSAGES / 2..MESSAGES);
    running.wait_connected();
    let mut there = TestClient::connect_tcp(far.port, persistent_session("keeper"));
    count_duplicates(there.receive_until(b"end"))
}

fn publish(near: &Dunlin, qos: Qos, numbers: std::ops::Range<u32>) {
    let mut here = TestClient::connect_unix(&near.socket(), Options::default());
    let last = numbers.end == MESSAGES;
    for number in numbers {
        here.publish("t/x", number.to_string().as_bytes(), qos, false);
    }
    if last {
        here.publish("t/x", b"end", qos, false);
    }
    here.wait_acknowledged();
}

/// Checks that all messages arrived, and returns the number of duplicates.
fn count_duplicates(received: Vec<Received>) -> usize {
    let mut times: HashMap<u32, usize> = HashMap::new();
    for message in &received {
        let number = std::str::from_utf8(&message.payload).expect("a number");
        *times.entry(number.parse().expect("a number")).or_default() += 1;
    }
    let lost: Vec<_> = (0..MESSAGES)
        .filter(|number| !times.contains_key(number))
        .collect();
    assert!(
        lost.is_empty(),
        "{} lost: {:?}",
        lost.len(),
        &lost[..lost.len().min(20)]
    );
    received.len() - times.len()
}

#[test]
fn remote_broker_restarts_at_qos_1() {
    let twice = duplicates_of_outgoing(Failure::FarRestarts, Qos::AtLeastOnce, Version::Mqtt5);
    println!("far restarted, QoS 1, v5: {twice} twice");
}

#[test]
fn remote_broker_restarts_at_qos_2() {
    for version in [Version::Mqtt311, Version::Mqtt5] {
        let twice = duplicates_of_outgoing(Failure::FarRestarts, Qos::ExactlyOnce, version);
        println!("far restarted, QoS 2, {version:?}: {twice} twice");
        assert_eq!(twice, 0, "{version:?}");
    }
}

#[test]
fn local_broker_crashes_at_qos_1() {
    let twice = duplicates_of_outgoing(Failure::NearCrashes, Qos::AtLeastOnce, Version::Mqtt311);
    println!("near crashed, QoS 1, 3.1.1: {twice} twice");
}

#[test]
fn local_broker_crashes_at_qos_2() {
    let twice = duplicates_of_outgoing(Failure::NearCrashes, Qos::ExactlyOnce, Version::Mqtt5);
    println!("near crashed, QoS 2, v5: {twice} twice");
    assert_eq!(twice, 0);
}

#[test]
fn bridge_stops_at_qos_1_and_2() {
    for qos in [Qos::AtLeastOnce, Qos::ExactlyOnce] {
        let twice = duplicates_of_outgoing(Failure::BridgeStops, qos, Version::Mqtt5);
        println!("bridge stopped, {qos:?}, v5: {twice} twice");
        assert_eq!(twice, 0, "{qos:?}");
    }
}

#[test]
fn bridge_crashes_at_qos_1_and_2() {
    for qos in [Qos::AtLeastOnce, Qos::ExactlyOnce] {
        let twice = duplicates_of_outgoing(Failure::BridgeCrashes, qos, Version::Mqtt311);
        println!("bridge crashed, {qos:?}, 3.1.1: {twice} twice");
        // Only messages that were in flight during the crash may be duplicated.
        assert!(twice <= 100, "{qos:?}");
    }
}

/// Forwards [`MESSAGES`] messages from the remote broker during a failure, and returns the number of duplicates.
fn duplicates_of_incoming(failure: Failure) -> usize {
    let (mut near, mut far) = (Dunlin::start(), Mosquitto::open());
    let rules = vec![rule("t/#", Direction::In, Qos::ExactlyOnce, "", "")];
    TestClient::connect_unix(&near.socket(), persistent_session("keeper"))
        .subscribe("t/#", Qos::ExactlyOnce);
    // Run the bridge once to create its session on the remote broker, which then stores messages for the bridge.
    let settings = bridge("ingress", far.port, rules);
    let running = RunningBridge::start_connected(settings.clone(), near.socket());
    WAIT.until("a message", || {
        send(&far, "t/first", 0..1);
        running.status().incoming.messages > 0
    });
    running.stop().expect("no error");
    send(&far, "t/x", 0..MESSAGES / 2);
    let running = RunningBridge::start(settings, near.socket());
    let carried = || running.status().incoming.messages;
    WAIT.until("its part", || carried() >= u64::from(MESSAGES / 8));
    assert!(
        carried() < u64::from(MESSAGES / 2),
        "too late: {}",
        carried()
    );
    match failure {
        Failure::FarRestarts => far.restart(),
        _ => near.crash_and_restart(),
    }
    send(&far, "t/x", MESSAGES / 2..MESSAGES);
    send(&far, "t/end", 0..1);
    let mut here = TestClient::connect_unix(&near.socket(), persistent_session("keeper"));
    let mut all = Vec::new();
    loop {
        let received = here.next();
        match received.topic.as_str() {
            "t/end" => return count_duplicates(all),
            "t/x" => all.push(received),
            _ => {}
        }
    }
}

fn send(far: &Mosquitto, topic: &str, numbers: std::ops::Range<u32>) {
    let mut there = TestClient::connect_tcp(far.port, Options::default());
    for number in numbers {
        there.publish(
            topic,
            number.to_string().as_bytes(),
            Qos::ExactlyOnce,
            false,
        );
    }
    there.wait_acknowledged();
}

#[test]
fn local_broker_crashes_with_incoming_messages_at_qos_2() {
    let twice = duplicates_of_incoming(Failure::NearCrashes);
    println!("near crashed, ingress, QoS 2, v5: {twice} twice");
    assert_eq!(twice, 0);
}

/// After a restart, Mosquitto 2.0 resends PUBLISH for messages whose PUBREL it has already sent, which violates
/// [MQTT-4.3.3-6]. It also doesn't count them towards the Receive Maximum. So some messages may arrive twice.
#[test]
fn remote_broker_restarts_with_incoming_messages_at_qos_2() {
    let twice = duplicates_of_incoming(Failure::FarRestarts);
    println!("far restarted, ingress, QoS 2, v5: {twice} twice");
}
