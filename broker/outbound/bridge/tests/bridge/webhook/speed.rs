//! Measures the throughput of a webhook. Run it by hand.
//!
//! The broker is Mosquitto, to measure only the webhook.

use std::time::Instant;

use dunlin_bridge::Qos;
use dunlin_testkit::Mosquitto;
use dunlin_testkit::http::{HttpServer, ServerAction};

use super::webhook_settings;
use crate::brokers::{RunningBridge, WAIT};
use crate::client::{TestClient, persistent_session};

const MESSAGES: u64 = 100_000;

#[test]
#[ignore = "a measurement"]
fn speed() {
    for batch_messages in [1, 100, 1000] {
        let near = Mosquitto::start("allow_anonymous true\nlistener 0 {dir}/mqtt\n");
        let mut settings = webhook_settings(accepting_server(), Qos::AtLeastOnce);
        settings.batches.batch_messages = batch_messages;
        let running = RunningBridge::start(settings, near.directory().join("mqtt"));
        WAIT.until("its local broker", || running.status().local_connected);
        let mut here = TestClient::connect_tcp(near.port, persistent_session("publisher"));
        let carried = || running.status().outgoing.messages;
        WAIT.until("the subscription", || {
            here.publish("t/x", b"probe", Qos::AtLeastOnce, false);
            here.wait_acknowledged();
            carried() > 0
        });
        let before = carried();
        let start = Instant::now();
        let count = if batch_messages == 1 {
            10_000
        } else {
            MESSAGES
        };
        for _ in 0..count {
            here.publish("t/x", &[b'x'; 100], Qos::AtLeastOnce, false);
        }
        here.wait_acknowledged();
        WAIT.until("all of them", || carried() >= before + count);
        let rate = count as f64 / start.elapsed().as_secs_f64();
        let cpu = running.cpu_seconds() / carried() as f64 * 1e6;
        println!(
            "QoS 1, {batch_messages} to a request: {rate:.0} messages/s, {cpu:.2} µs of CPU each \
             besides the thread that posts"
        );
    }
}

/// Starts a server that accepts all requests without parsing them, and returns its URL.
fn accepting_server() -> String {
    let server = HttpServer::start(|_| ServerAction::Send(b"HTTP/1.1 204 x\r\n\r\n".to_vec()));
    format!("http://{}/", server.detach())
}
