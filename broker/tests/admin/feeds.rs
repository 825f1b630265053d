//! Declared queues and streams in the API and the tools of operators.

mod changes;
mod commands;
mod definitions;
mod diagnosis;
mod messages;

use dunlin_codec::{Ack, Packet, Qos, ReasonCode};
use dunlin_testkit::managed::{get, request, succeed};
use dunlin_testkit::{Client, Daemon, Wait};
use serde_json::{Value, json};

const WAIT: Wait = Wait::seconds(20).every_ms(20);

/// Declares `queues/NAME` or `streams/NAME`.
fn declare(daemon: &Daemon, path: &str, settings: Value) -> Value {
    succeed(daemon, "PUT", path, &settings)
}

#[track_caller]
fn expect_error(daemon: &Daemon, line: &str, body: Value, (status, part): (u16, &str)) {
    let (method, path) = line.split_once(' ').expect("a method and a path");
    let (found, answer) = request(daemon, method, path, &body);
    let error = answer["error"].as_str().unwrap_or_default();
    assert!(
        found == status && error.contains(part),
        "{line}: {found} {answer}"
    );
}

/// Waits until a field of a response has a value.
#[track_caller]
fn expect_field(daemon: &Daemon, path: &str, field: &str, value: impl Into<Value>) -> Value {
    let value = value.into();
    WAIT.matching(|| get(daemon, path), |answer| answer[field] == value)
}

/// Returns one field of all elements of a list.
fn column(list: &Value, field: &str) -> Value {
    let entries = list.as_array().expect("a list").iter();
    entries.map(|entry| entry[field].clone()).collect()
}

/// Publishes each payload with QoS 1.
fn publish(daemon: &Daemon, topic: &str, payloads: &[&str]) {
    let mut publisher = daemon.client("publisher");
    for payload in payloads {
        publisher.publish(topic, payload.as_bytes(), Qos::AtLeastOnce);
    }
}

fn worker(daemon: &Daemon, queue: &str) -> Client {
    let mut worker = daemon.client("worker");
    worker.subscribe(&format!("$queue/{queue}"), Qos::AtLeastOnce);
    worker
}

/// Answers the next message with an error.
fn reject(worker: &mut Client) {
    let packet_id = worker.receive().publish().packet_id.expect("QoS 1");
    worker.send(&Packet::Puback(Ack {
        reason: ReasonCode::UnspecifiedError,
        ..Ack::success(packet_id)
    }));
}

/// Declares the queue `jobs`, and makes a dead letter of each payload. Returns its worker.
fn fill_dead_letters(daemon: &Daemon, payloads: &[&str]) -> Client {
    declare(
        daemon,
        "queues/jobs",
        json!({ "topics": ["jobs/#"], "max_deliveries": 1 }),
    );
    publish(daemon, "jobs/1", payloads);
    let mut worker = worker(daemon, "jobs");
    payloads.iter().for_each(|_| reject(&mut worker));
    expect_field(daemon, "queues/jobs", "dead_letters", payloads.len());
    worker
}
