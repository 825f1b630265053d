//! Tests how bridges forward messages: topics, QoS, RETAIN, and loop protection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dunlin_bridge::{BridgeSettings, Direction, Mapper, MapperError, Qos, TransitMessage, Version};
use dunlin_session::client::Options;
use dunlin_testkit::Mosquitto;

use crate::brokers::{Dunlin, RunningBridge, WAIT, bridge, rule};
use crate::client::TestClient;

const VERSIONS: [Version; 3] = [Version::Mqtt31, Version::Mqtt311, Version::Mqtt5];
const QOS_LEVELS: [Qos; 3] = [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce];

#[test]
fn messages_are_forwarded_both_ways_with_prefixes_and_every_qos() {
    let (near, far) = (Dunlin::start(), Mosquitto::open());
    for version in VERSIONS {
        let name = format!("cross{version:?}");
        let rules = vec![
            rule("#", Direction::Out, Qos::ExactlyOnce, "up/", "site/"),
            rule("#", Direction::In, Qos::ExactlyOnce, "down/", "orders/"),
        ];
        let settings = BridgeSettings {
            version,
            ..bridge(&name, far.port, rules)
        };
        let running = RunningBridge::start_connected(settings, near.socket());
        let mut here = TestClient::connect_unix(&near.socket(), Options::default());
        let mut there = TestClient::connect_tcp(far.port, Options::default());
        there.subscribe("site/#", Qos::ExactlyOnce);
        here.subscribe("down/#", Qos::ExactlyOnce);
        for qos in QOS_LEVELS {
            here.publish("up/a/b", b"out", qos, false);
            here.wait_acknowledged();
            let received = there.next();
            let topic = received.topic.as_str();
            assert_eq!((topic, received.qos), ("site/a/b", qos), "{version:?}");
            let kept = version == Version::Mqtt5;
            assert_eq!(received.content_type.is_some(), kept, "{version:?}");
            there.publish("orders/x", b"in", qos, false);
            there.wait_acknowledged();
            let received = here.next();
            let topic = received.topic.as_str();
            assert_eq!((topic, received.qos), ("down/x", qos), "{version:?}");
            assert!(received.names.is_empty(), "bridges are not to be seen");
        }
        WAIT.until("the counters", || running.status().in_flight == 0);
        assert_eq!(running.status().outgoing.messages, 3);
        assert_eq!(running.status().incoming.messages, 3);
        running.stop().expect("no error");
    }
}

#[test]
fn the_qos_of_a_rule_is_a_maximum() {
    let (near, far) = (Dunlin::start(), Mosquitto::open());
    let rules = vec![rule("t", Direction::Out, Qos::AtLeastOnce, "", "")];
    let _running = RunningBridge::start_connected(bridge("most", far.port, rules), near.socket());
    let mut there = TestClient::connect_tcp(far.port, Options::default());
    there.subscribe("t", Qos::ExactlyOnce);
    let mut here = TestClient::connect_unix(&near.socket(), Options::default());
    here.publish("t", b"1", Qos::ExactlyOnce, false);
    assert_eq!(there.next().qos, Qos::AtLeastOnce);
}

#[test]
fn retained_messages_are_forwarded_on_connect_and_stay_retained() {
    let (near, far) = (Dunlin::start(), Mosquitto::open());
    let mut here = TestClient::connect_unix(&near.socket(), Options::default());
    let mut there = TestClient::connect_tcp(far.port, Options::default());
    here.publish("up/before", b"1", Qos::AtLeastOnce, true);
    here.wait_acknowledged();
    there.publish("down/before", b"1", Qos::AtLeastOnce, true);
    there.wait_acknowledged();
    let rules = vec![
        rule("up/#", Direction::Out, Qos::AtMostOnce, "", ""),
        rule("down/#", Direction::In, Qos::AtLeastOnce, "", ""),
    ];
    let running =
        RunningBridge::start_connected(bridge("retained", far.port, rules.clone()), near.socket());
    let carried = |running: &RunningBridge, out, back| {
        WAIT.until("both ways", || {
            running.status().outgoing.messages == out && running.status().incoming.messages == back
        });
    };
    // A message that is published while the bridge requests the retained messages can be forwarded twice.
    carried(&running, 1, 1);
    here.publish("up/later", b"2", Qos::AtLeastOnce, true);
    there.publish("down/later", b"2", Qos::AtLeastOnce, true);
    carried(&running, 2, 2);
    for (peer, filter) in [(&mut there, "up/#"), (&mut here, "down/#")] {
        peer.subscribe(filter, Qos::AtLeastOnce);
        let mut both = [peer.next(), peer.next()];
        both.sort_by_key(|received| received.payload.clone());
        assert!(both.iter().all(|received| received.retain), "{both:?}");
        assert_eq!(both.map(|received| received.payload), [b"1", b"2"]);
    }
    running.stop().expect("no error");

    let settings = BridgeSettings {
        outgoing_retain: false,
        remote_client_id: Some("plain".into()),
        ..bridge(
            "plain",
            far.port,
            vec![rule("plain", Direction::Out, Qos::AtLeastOnce, "", "")],
        )
    };
    here.publish("plain", b"3", Qos::AtLeastOnce, true);
    here.wait_acknowledged();
    let running = RunningBridge::start_connected(settings, near.socket());
    carried(&running, 1, 0);
    there.subscribe("plain", Qos::AtLeastOnce);
    here.publish("plain", b"4", Qos::AtLeastOnce, false);
    assert_eq!(there.next().payload, b"4");
}

#[test]
fn a_topic_shared_both_ways_does_not_echo() {
    let (near, far) = (Dunlin::start(), Mosquitto::open());
    for version in [Version::Mqtt311, Version::Mqtt5] {
        let name = format!("both{version:?}");
        let filter = format!("{name}/#");
        let rules = vec![rule(&filter, Direction::Both, Qos::AtLeastOnce, "", "")];
        let settings = BridgeSettings {
            version,
            ..bridge(&name, far.port, rules)
        };
        let _running = RunningBridge::start_connected(settings, near.socket());
        let mut here = TestClient::connect_unix(&near.socket(), Options::default());
        let mut there = TestClient::connect_tcp(far.port, Options::default());
        here.subscribe(&filter, Qos::AtLeastOnce);
        there.subscribe(&filter, Qos::AtLeastOnce);
        let topic = format!("{name}/t");
        here.publish(&topic, b"from here", Qos::AtLeastOnce, false);
        assert_eq!(there.next().payload, b"from here");
        there.publish(&topic, b"from there", Qos::AtLeastOnce, false);
        // If the bridge returned a message to its sender, the copy would arrive before the next message.
        let at_home: Vec<_> = [here.next(), here.next()].map(|all| all.payload).into();
        assert_eq!(at_home, [&b"from here"[..], b"from there"], "{version:?}");
        assert_eq!(there.next().payload, b"from there");
        here.publish(&topic, b"end", Qos::AtLeastOnce, false);
        assert_eq!(there.next().payload, b"end", "{version:?}");
        assert_eq!(here.next().payload, b"end", "{version:?}");
    }
}

#[test]
fn two_bridges_between_the_same_brokers_do_not_loop() {
    let (one, other) = (Dunlin::start(), Mosquitto::open());
    // Both bridges run in this process, which makes no difference for the brokers.
    let rules = vec![rule("t/#", Direction::Both, Qos::AtLeastOnce, "", "")];
    let first =
        RunningBridge::start_connected(bridge("first", other.port, rules.clone()), one.socket());
    let second = RunningBridge::start_connected(bridge("second", other.port, rules), one.socket());
    let mut here = TestClient::connect_unix(&one.socket(), Options::default());
    here.subscribe("t/#", Qos::AtLeastOnce);
    here.publish("t/x", b"1", Qos::AtLeastOnce, false);
    let filtered = |running: &RunningBridge| {
        let status = running.status();
        status.outgoing.filtered + status.incoming.filtered
    };
    WAIT.until("it is recognized", || {
        filtered(&first) + filtered(&second) == 2
    });
    here.publish("t/y", b"end", Qos::AtLeastOnce, false);
    let copies = here.receive_until(b"end").len();
    // `here` receives the original message, and at most one copy from each bridge.
    assert!((1..=3).contains(&copies), "{copies}");
    WAIT.until("it is over", || filtered(&first) + filtered(&second) == 4);
}

#[test]
fn the_bridge_publishes_its_state() {
    let (mut near, mut far) = (Dunlin::start(), Mosquitto::open());
    let rules = vec![rule("x", Direction::Out, Qos::AtLeastOnce, "", "")];
    // Use a topic outside `$SYS`, because Dunlin doesn't let clients publish there.
    let settings = BridgeSettings {
        notification_topic: Some("state/of/bridge".into()),
        ..bridge("told", far.port, rules)
    };
    let mut here = TestClient::connect_unix(&near.socket(), Options::default());
    here.subscribe("state/#", Qos::AtLeastOnce);
    let running = RunningBridge::start_connected(settings, near.socket());
    let state = |peer: &mut TestClient| peer.next().payload;
    assert_eq!(state(&mut here), b"0");
    assert_eq!(state(&mut here), b"1");
    let mut there = TestClient::connect_tcp(far.port, Options::default());
    there.subscribe("state/#", Qos::AtLeastOnce);
    assert_eq!(state(&mut there), b"1");
    far.stop();
    assert_eq!(state(&mut here), b"0");
    far.start_again();
    assert_eq!(state(&mut here), b"1");
    let connected = |peer: &mut TestClient| while state(peer) != b"1" {};
    let mut there = TestClient::connect_tcp(far.port, Options::default());
    there.subscribe("state/#", Qos::AtLeastOnce);
    connected(&mut there);
    near.crash_and_restart();
    WAIT.until("our broker is back", || {
        let error = running.status().last_error.unwrap_or_default();
        error.contains("local broker") && running.status().local_connected
    });
    let mut here = TestClient::connect_unix(&near.socket(), Options::default());
    here.subscribe("state/#", Qos::AtLeastOnce);
    connected(&mut here);
    running.stop().expect("no error");
    assert_eq!(state(&mut there), b"0");
    assert_eq!(state(&mut here), b"0");
}

/// Test mapper that fails until its flag is set. Then it drops messages with the payload `drop`, converts others to
/// upper case, and adds a message to each batch.
struct UppercaseMapper(AtomicBool);

impl Mapper for UppercaseMapper {
    fn egress(&self, batch: &mut Vec<TransitMessage>) -> Result<(), MapperError> {
        if !self.0.load(Ordering::Relaxed) {
            return Err(MapperError("not yet".into()));
        }
        batch.retain(|mapped| mapped.payload != b"drop");
        for mapped in batch.iter_mut() {
            mapped.payload.make_ascii_uppercase();
        }
        batch.push(TransitMessage::new("seen".into(), b"some".to_vec()));
        Ok(())
    }

    fn ingress(&self, _: &mut Vec<TransitMessage>) -> Result<(), MapperError> {
        Ok(())
    }
}

#[test]
fn a_mapper_changes_drops_and_delays_messages() {
    let (near, far) = (Dunlin::start(), Mosquitto::open());
    let rules = vec![rule("t", Direction::Out, Qos::AtLeastOnce, "", "")];
    let shout = Arc::new(UppercaseMapper(AtomicBool::new(false)));
    let map: Arc<dyn Mapper> = shout.clone();
    let running =
        RunningBridge::start_with_mapper(bridge("map", far.port, rules), near.socket(), map);
    running.wait_connected();
    let mut here = TestClient::connect_unix(&near.socket(), Options::default());
    let mut there = TestClient::connect_tcp(far.port, Options::default());
    there.subscribe("t", Qos::AtLeastOnce);
    for payload in [&b"one"[..], b"drop", b"two"] {
        here.publish("t", payload, Qos::AtLeastOnce, false);
    }
    here.wait_acknowledged();
    shout.0.store(true, Ordering::Relaxed);
    let all = [there.next(), there.next()].map(|received| received.payload);
    assert_eq!(all, [b"ONE", b"TWO"]);
    WAIT.until("the count", || running.status().outgoing.filtered == 1);
}

#[test]
fn an_oversized_message_of_an_mqtt_3_broker_is_skipped() {
    let (near, far) = (Dunlin::start(), Mosquitto::open());
    let rules = vec![rule("t", Direction::In, Qos::ExactlyOnce, "", "")];
    let settings = BridgeSettings {
        version: Version::Mqtt311,
        max_incoming_packet_bytes: 1000,
        ..bridge("oversized", far.port, rules)
    };
    let mut here = TestClient::connect_unix(&near.socket(), Options::default());
    here.subscribe("t", Qos::ExactlyOnce);
    let mut there = TestClient::connect_tcp(far.port, Options::default());
    there.publish("t", b"subscribed", Qos::AtLeastOnce, true);
    there.wait_acknowledged();
    let running = RunningBridge::start_connected(settings, near.socket());
    assert_eq!(here.next().payload, b"subscribed");
    for qos in QOS_LEVELS {
        // More messages than Mosquitto sends without an acknowledgement.
        for _ in 0..25 {
            there.publish("t", &[0x30; 100_000], qos, false);
            there.wait_acknowledged();
        }
        there.publish("t", b"small", qos, false);
        there.wait_acknowledged();
        assert_eq!(here.next().payload, b"small");
    }
    let status = running.status();
    assert_eq!((status.incoming.skipped, status.reconnects), (75, 0));
}
