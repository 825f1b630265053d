//! Stored data while the system clock is wrong, and after a long downtime.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::{SystemTime, UNIX_EPOCH};

use dunlin_codec::{Property, Publish, Qos, Version};
use dunlin_testkit::managed::{get, succeed};
use dunlin_testkit::{Client, Daemon, LISTENER, properties};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::failover::WAIT;
use crate::suspended::start_shifted;

const DAY_MS: i64 = 86_400_000;
const SETTINGS: &str = r#"
presence.enabled = true
queues = [{ name = "jobs", topics = ["t/#"], max_age = "1h" }]
streams = [{ name = "log", topics = ["t/#"], max_age = "1h" }]
"#;

fn shift_clock(shifts: &File, days: i64) {
    shifts
        .write_all_at(&(days * DAY_MS).to_ne_bytes(), 16)
        .expect("a file");
}

fn restart(daemon: &mut Daemon, shifts: &File, days: i64) {
    daemon.signal(Signal::TERM);
    daemon.wait();
    shift_clock(shifts, days);
    daemon.start_again();
}

/// Adds a session, a ban, a retained message, a job and a message of the stream, which all expire within an hour.
fn add_data(daemon: &Daemon, name: &str) {
    let (mut client, _) = Client::resuming(daemon, Version::Mqtt5, name);
    client.publish(&format!("t/{name}"), b"x", Qos::AtLeastOnce);
    let expiry = properties(&[Property::MessageExpiryInterval(3600)]);
    client.publish_packet(&Publish {
        topic: name,
        payload: b"x",
        qos: Qos::AtLeastOnce,
        retain: true,
        properties: expiry.as_properties(),
        ..Publish::default()
    });
    let ban = json!({ "kind": "user", "value": name, "seconds": 3600 });
    succeed(daemon, "POST", "bans", &ban);
    let saved =
        || std::fs::read_to_string(daemon.file("dunlin-data/bans.json")).unwrap_or_default();
    WAIT.matching(saved, |bans| bans.contains(&format!("\"{name}\"")));
}

/// Waits until the broker has this number of each kind of data.
fn expect_data(daemon: &Daemon, count: u64) {
    let listed = |name: &str| {
        get(daemon, name)[name]
            .as_array()
            .map(|list| list.len() as u64)
    };
    let stored = |path: &str| get(daemon, path)["messages"].as_u64();
    let counts = || {
        [
            listed("clients"),
            listed("bans"),
            listed("retained"),
            stored("queues/jobs"),
            stored("streams/log"),
        ]
    };
    WAIT.matching(counts, |counts| *counts == [Some(count); 5]);
}

fn expect_alarm(daemon: &Daemon, is_raised: bool) {
    let problems = || get(daemon, "overview")["attention"].to_string();
    WAIT.matching(problems, |problems| {
        problems.contains("clock_unconfirmed") == is_raised
    });
}

fn days_ahead(time: &Value) -> i64 {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("a time");
    (time.as_i64().expect("a time") - now.as_millis() as i64 + DAY_MS / 2).div_euclid(DAY_MS)
}

#[test]
fn a_wrong_clock_deletes_nothing() {
    let (mut daemon, shifts) = start_shifted(&format!("{SETTINGS}{LISTENER}"));
    add_data(&daemon, "correct");
    shift_clock(&shifts, 365);
    add_data(&daemon, "ahead");
    restart(&mut daemon, &shifts, -30);
    add_data(&daemon, "behind");
    restart(&mut daemon, &shifts, 0);
    expect_alarm(&daemon, false);
    restart(&mut daemon, &shifts, 30);
    expect_alarm(&daemon, true);
    shift_clock(&shifts, 0);
    expect_alarm(&daemon, false);

    expect_data(&daemon, 3);
    for filter in ["$queue/jobs", "$stream/log@earliest"] {
        let mut consumer = daemon.client("consumer");
        consumer.subscribe(filter, Qos::AtLeastOnce);
        for topic in ["t/correct", "t/ahead", "t/behind"] {
            let frame = consumer.expect_message(topic, b"x");
            consumer.puback(frame.publish().packet_id.expect("QoS 1"));
        }
    }
    let mut client = daemon.client("ahead");
    client.subscribe("$SYS/clients/ahead/state", Qos::AtMostOnce);
    let state: Value = serde_json::from_slice(client.receive().publish().payload).expect("JSON");
    assert_eq!(days_ahead(&state["ts"]), 0);
}

#[test]
fn a_long_downtime_expires_only_older_data_after_the_grace_period() {
    let (mut daemon, shifts) = start_shifted(&format!("clock_grace = \"2s\"{SETTINGS}{LISTENER}"));
    add_data(&daemon, "old");
    restart(&mut daemon, &shifts, 30);
    add_data(&daemon, "new");
    expect_alarm(&daemon, false);
    expect_data(&daemon, 1);
    assert_eq!(days_ahead(&get(&daemon, "clients/new")["since_at"]), 30);
    let ban = &get(&daemon, "bans")["bans"][0];
    assert_eq!(ban["value"], "new");
    assert_eq!(days_ahead(&ban["until_at"]), 30);
}
