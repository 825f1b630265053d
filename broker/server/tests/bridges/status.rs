//! Queues, dropped messages and failures of bridges in the API, in explanations and in `dunlin bridges`.

use std::net::TcpListener;
use std::process::Command;
use std::time::{Duration, Instant};

use dunlin_codec::Qos;
use serde_json::{Value, json};

use super::daemon::{BINARY, Daemon, LISTENER};
use super::{bridge, bridged};

const TOPICS: &str = "{ filter = \"home/#\", qos = 1 }";

fn get(daemon: &Daemon, path: &str) -> Value {
    let (status, text) = daemon.http("GET", &format!("/api/v1/{path}"), "");
    assert_eq!(status, 200, "{text}");
    serde_json::from_str(&text).expect("JSON")
}

/// Waits until the status of the bridge meets a condition, and returns it.
fn expect_status(daemon: &Daemon, condition: impl Fn(&Value) -> bool) -> Value {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let status = get(daemon, "bridges")["bridges"][0].take();
        if condition(&status) {
            return status;
        }
        assert!(Instant::now() < deadline, "{status}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_failed_bridge_reports_its_queue() {
    // The remote broker closes each connection.
    let far = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = far.local_addr().expect("an address").port();
    std::thread::spawn(move || far.incoming().for_each(drop));
    let bridge = bridge(port, "notifications = false", TOPICS);
    let near = Daemon::start(&format!("limits.queued_messages = 50\n{LISTENER}{bridge}"));
    expect_status(&near, |it| it["state"] == "failing");
    let mut pump = near.client("pump");
    (0..3).for_each(|_| pump.publish("home/a", b"x", Qos::AtLeastOnce));
    let status = expect_status(&near, |it| it["queued_messages"] == 3);
    assert_eq!(status["queue_limit"], 50);
    let error = status["last_error"].as_str().expect("an error");
    assert_eq!(error.matches(&format!(":{port}")).count(), 1, "{error}");
    assert_eq!(status["last_success_at"], Value::Null);

    let explain = || get(&near, "explain?client=pump&topic=home/a");
    let stopped = explain();
    assert_eq!(stopped["stops_at"], 3, "{stopped}");
    let text = stopped["steps"][3]["text"].as_str().expect("a text");
    assert!(
        text.starts_with("Bridge \"cloud\" is not connected"),
        "{text}"
    );
    assert!(text.contains("QoS 1 and 2 are queued: 3 of 50."), "{text}");
    let received = get(
        &near,
        "explain?client=$bridge.cloud&topic=home/a&action=receive",
    );
    assert_eq!(received["arrives"], false, "{received}");
    assert_eq!(received["steps"][0]["warning"], true, "{received}");
    let mut wall = near.client("wall");
    wall.subscribe("home/a", Qos::AtMostOnce);
    let partly = explain();
    assert_eq!(partly["arrives"], true);
    assert_eq!(partly["steps"][4]["warning"], true, "{partly}");

    let admin = near.admin().to_string();
    let mut command = Command::new(BINARY);
    let output = command.args(["bridges", "--admin", &admin]).output();
    let output = String::from_utf8(output.expect("it runs").stdout).expect("text");
    for part in ["cloud", "failing", "3 of 50", "never"] {
        assert!(output.contains(part), "{output}");
    }

    // Each message is either queued or counted as dropped.
    (3..300).for_each(|_| pump.publish("home/b", b"x", Qos::AtLeastOnce));
    let number = |it: &Value, key: &str| it[key].as_u64().expect("a number");
    let full = expect_status(&near, |it| {
        number(it, "queued_messages") + number(it, "dropped") == 300
    });
    assert_eq!(full["queue_full"], true, "{full}");
    let problems = get(&near, "overview")["attention"].take();
    assert_eq!(problems.as_array().map(Vec::len), Some(1), "{problems}");
    assert_eq!(problems[0]["title"], "Bridge \"cloud\" is not connected");
    assert_eq!(
        get(&near, "overview")["queued_messages"],
        full["queued_messages"]
    );

    // The overview also counts the QoS 0 messages that the bridge drops.
    (0..10).for_each(|_| pump.publish("home/b", b"x", Qos::AtMostOnce));
    let dropped = number(&full, "dropped") + 10;
    expect_status(&near, |it| {
        it["dropped"] == dropped && get(&near, "overview")["dropped_today"] == dropped
    });
}

#[test]
fn a_working_bridge_reports_its_last_success() {
    let far = Daemon::with("");
    let near = bridged(far.listener(0).port(), "", TOPICS);
    expect_status(&near, |it| it["state"] == "working");
    let mut pump = near.client("pump");
    pump.publish("home/a", b"x", Qos::AtLeastOnce);
    let status = expect_status(&near, |it| it["last_success_at"].is_u64());
    assert_eq!(
        (&status["kind"], &status["dropped"]),
        (&json!("bridge"), &json!(0))
    );
    let explained = get(&near, "explain?client=pump&topic=home/a");
    assert_eq!(explained["arrives"], true, "{explained}");
    assert_eq!(explained["steps"][3]["warning"], false, "{explained}");
}
