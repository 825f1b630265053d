//! Tests the start modes of bridges, and the choice among several addresses.

use std::time::Duration;

use dunlin_bridge::{BridgeSettings, Direction, Qos, StartMode};
use dunlin_session::client::Options;
use dunlin_testkit::{Mosquitto, free_port};

use crate::brokers::{Dunlin, RunningBridge, WAIT, bridge, rule};
use crate::client::TestClient;

fn out() -> Vec<dunlin_bridge::TopicRule> {
    vec![rule("t", Direction::Out, Qos::AtLeastOnce, "", "")]
}

#[test]
fn a_lazy_bridge_connects_for_queued_messages_and_disconnects_when_idle() {
    let (near, far) = (Dunlin::start(), Mosquitto::open());
    let settings = BridgeSettings {
        start: StartMode::Lazy {
            threshold: 3,
            idle_timeout: Duration::from_millis(200),
        },
        ..bridge("lazy", far.port, out())
    };
    let running = RunningBridge::start(settings, near.socket());
    let status = || running.status();
    WAIT.until("its local broker", || status().local_connected);
    let mut there = TestClient::connect_tcp(far.port, Options::default());
    there.subscribe("t", Qos::AtLeastOnce);
    let mut here = TestClient::connect_unix(&near.socket(), Options::default());
    for round in 0..2 {
        for payload in [b"1", b"2"] {
            here.publish("t", payload, Qos::AtLeastOnce, false);
        }
        here.wait_acknowledged();
        assert!(!status().connected);
        assert_eq!(status().outgoing.messages, round * 3);
        here.publish("t", b"3", Qos::AtLeastOnce, false);
        let all = [there.next(), there.next(), there.next()].map(|received| received.payload);
        assert_eq!(all, [b"1", b"2", b"3"]);
        WAIT.until("it leaves", || !status().connected);
    }
    running.stop().expect("no error");
}

#[test]
fn a_bridge_with_start_type_once_ends_with_its_connection() {
    let (near, mut far) = (Dunlin::start(), Mosquitto::open());
    let settings = BridgeSettings {
        start: StartMode::Once,
        ..bridge("once", far.port, out())
    };
    let mut running = RunningBridge::start_connected(settings, near.socket());
    // Mosquitto resets a connection with unread data, so wait until it has read everything.
    let mut there = TestClient::connect_tcp(far.port, Options::default());
    there.subscribe("t", Qos::AtLeastOnce);
    let mut here = TestClient::connect_unix(&near.socket(), Options::default());
    here.publish("t", b"last", Qos::AtLeastOnce, false);
    assert_eq!(there.next().payload, b"last");
    far.stop();
    let why = running.join().expect_err("it does not come back");
    assert!(why.0.contains("closed the connection"), "{why}");
}

#[test]
fn the_next_address_is_used_after_a_failure() {
    let (near, far) = (Dunlin::start(), Mosquitto::open());
    for round_robin in [false, true] {
        let settings = BridgeSettings {
            addresses: vec![
                format!("127.0.0.1:{}", free_port()),
                format!("127.0.0.1:{}", far.port),
            ],
            round_robin,
            ..bridge("next", far.port, out())
        };
        let running = RunningBridge::start_connected(settings, near.socket());
        assert!(running.wait_for_error().contains("refused"));
        running.stop().expect("no error");
    }
}
