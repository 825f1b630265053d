//! Measures throughput and CPU time of a bridge. Run it by hand in a release build.
//!
//! Both brokers are Mosquitto, to measure only the bridge.

use std::time::Instant;

use dunlin_bridge::{BridgeSettings, Direction, Qos};
use dunlin_testkit::Mosquitto;

use crate::brokers::{RunningBridge, WAIT, bridge, rule};
use crate::client::{TestClient, persistent_session};

const MESSAGES: u64 = 100_000;

#[test]
#[ignore = "a measurement"]
fn speed() {
    for (qos, receive_maximum) in [
        (Qos::AtMostOnce, 100),
        (Qos::AtLeastOnce, 100),
        (Qos::AtLeastOnce, 1000),
        (Qos::ExactlyOnce, 100),
    ] {
        let near = Mosquitto::start(
            "allow_anonymous true\nqueue_qos0_messages true\n\
                              listener 0 {dir}/mqtt\n",
        );
        let far = Mosquitto::open();
        let settings = BridgeSettings {
            receive_maximum,
            notifications: false,
            pending_bytes: 1 << 30,
            ..bridge(
                "speed",
                far.port,
                vec![rule("t", Direction::Out, qos, "", "")],
            )
        };
        let running = RunningBridge::start_connected(settings, near.directory().join("mqtt"));
        let mut here = TestClient::connect_tcp(near.port, persistent_session("publisher"));
        let carried = || running.status().outgoing.messages;
        let start = Instant::now();
        for _ in 0..MESSAGES {
            here.publish("t", &[b'x'; 100], qos, false);
        }
        here.wait_acknowledged();
        // At QoS 0, wait for only half of the messages, because Mosquitto may drop some.
        let enough = match qos {
            Qos::AtMostOnce => MESSAGES / 2,
            _ => MESSAGES,
        };
        WAIT.until("enough of them", || carried() >= enough);
        let took = start.elapsed().as_secs_f64();
        let rate = carried() as f64 / took;
        let cpu = running.cpu_seconds() / carried() as f64 * 1e6;
        println!(
            "{qos:?}, window {receive_maximum}: {rate:.0} messages/s, {cpu:.2} µs of CPU each"
        );
    }
}
