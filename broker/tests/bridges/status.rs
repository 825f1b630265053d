//! Queues, dropped messages and failures of bridges in the API, in explanations and in `dunlin bridges`.

use std::net::TcpListener;
use std::process::Command;

use dunlin_codec::Qos;
use dunlin_testkit::{Daemon, LISTENER, Wait, binary, free_port};
use serde_json::{Value, json};

use super::{bridge, bridged};

const TOPICS: &str = "{ filter = \"home/#\", qos = 1 }";

pub fn get(daemon: &Daemon, path: &str) -> Value {
    let (status, text) = daemon.http("GET", &format!("/api/v1/{path}"), "");
    assert_eq!(status, 200, "{text}");
    serde_json::from_str(&text).expect("JSON")
}

/// Waits until the status of the bridge meets a condition, and returns it.
pub fn expect_status(daemon: &Daemon, condition: impl Fn(&Value) -> bool) -> Value {
    Wait::seconds(30).ok(|| {
        let status = get(daemon, "bridges")["bridges"][0].take();
        if condition(&status) {
            return Ok(status);
        }
        Err(format!("{status}"))
    })
}

/// Runs `dunlin bridges`. Returns whether it has succeeded, and its output.
pub fn bridges_command(daemon: &Daemon, arguments: &[&str]) -> (bool, String) {
    let mut command = Command::new(binary());
    command.args(["bridges", "--admin", &daemon.admin().to_string()]);
    let output = command.args(arguments).output().expect("it runs");
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.success(), text.expect("text"))
}

#[test]
fn a_failed_bridge_reports_its_queue() {
    // The remote broker closes each connection.
    let far = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = far.local_addr().expect("an address").port();
    std::thread::spawn(move || far.incoming().for_each(drop));
    let bridge = bridge(port, "notifications = false", TOPICS);
    let near = Daemon::start(&format!(
        "limits.queued_messages = 50\nlimits.when_full = \"drop_new\"\n{LISTENER}{bridge}"
    ));
    expect_status(&near, |it| it["state"] == "failing");
    let mut pump = near.client("pump");
    (0..3).for_each(|_| pump.publish("home/a", b"x", Qos::AtLeastOnce));
    // A message isn't counted on its way from the queue to the bridge, so the number is only stable once all have arrived.
    let status = expect_status(&near, |it| {
        it["queued_messages"] == 3 && it["queued_bytes"] == 3 * ("home/a".len() + 1)
    });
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

    let (_, output) = bridges_command(&near, &[]);
    for part in ["cloud", "failing", "3 of 50", "never", "site"] {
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
    let titles = problems.as_array().expect("a list").iter();
    let mut titles: Vec<_> = titles.filter_map(|it| it["title"].as_str()).collect();
    titles.sort_unstable();
    let states = [
        "is not connected",
        "is running out of queue space",
        "loses messages",
    ];
    assert_eq!(titles, states.map(|it| format!("Bridge \"cloud\" {it}")));
    let listed = get(&near, "clients/%24bridge.cloud");
    assert_eq!(listed["queued_messages"], full["queued_messages"]);
    assert_eq!(listed["sent_per_second"], 0.0);
    assert_eq!(listed["sent_bytes_per_second"], 0.0);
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
fn a_webhook_has_its_own_queue_and_shows_the_limit_that_applies() {
    let webhook = |name: &str, keys: &str| {
        let port = free_port();
        format!(
            "[[webhooks]]\nname = \"{name}\"\nurl = \"http://127.0.0.1:{port}\"\ntopics = [\"t\"]\nbatch_messages = 1\n{keys}\n"
        )
    };
    let near = Daemon::start(&format!(
        "limits.queued_messages = 5\nlimits.queued_bytes = \"1 GiB\"\nlimits.memory = \"2 GiB\"\n{LISTENER}{}{}",
        webhook("small", "queued_bytes = \"16 KiB\""),
        webhook("default", ""),
    ));
    near.expect_metric("subscriptions", 2);
    let mut pump = near.client("pump");
    (0..30).for_each(|_| pump.publish("t", &[0; 1000], Qos::AtLeastOnce));
    let small = expect_status(&near, |it| it["queue_full"] == true);
    assert_eq!(small["queue_limited_by"], "bytes");
    let (_, output) = bridges_command(&near, &[]);
    for part in ["(full)", "KiB of 16 KiB"] {
        assert!(output.contains(part), "{output}");
    }
    let default = get(&near, "bridges")["bridges"][1].take();
    assert_eq!(
        [&default["queue_limit"], &default["dropped"]],
        [u64::MAX, 0]
    );
    assert!(default["queue_limit_bytes"].is_null());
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
