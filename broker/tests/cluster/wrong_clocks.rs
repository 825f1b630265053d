//! Stored data and new nodes while the system clock is wrong, and after a long downtime.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::{SystemTime, UNIX_EPOCH};

use dunlin_codec::{Property, Publish, Qos, ReasonCode, Version};
use dunlin_testkit::managed::{get, log_in_with, succeed};
use dunlin_testkit::{Client, Daemon, LISTENER, free_port, properties};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::failover::WAIT;
use crate::nodes::{cluster_address, cluster_command, expect_voters, init_cluster, node};
use crate::secret;
use crate::suspended::{start_shifted, start_shifted_in};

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

/// Starts a broker that keeps a command for each of these Message Expiry Intervals in several places, and restarts it
/// a day later by the system clock. The interval is also the last level of the topic.
fn restart_with_commands(settings: &str, intervals: &[u32]) -> (Daemon, File) {
    let feeds = r#"
queues = [{ name = "commands", topics = ["c/#"] }]
streams = [{ name = "history", topics = ["c/#"] }]
"#;
    let (mut daemon, shifts) = start_shifted(&format!("{settings}{feeds}{LISTENER}"));
    // With MQTT 3, the session outlasts the day.
    let (mut door, _) = Client::resuming(&daemon, Version::Mqtt311, "door");
    door.subscribe("c/#", Qos::AtLeastOnce);
    door.disconnect();
    let mut publisher = daemon.client("publisher");
    for interval in intervals {
        let expiry = properties(&[Property::MessageExpiryInterval(*interval)]);
        publisher.publish_packet(&Publish {
            topic: &format!("c/{interval}"),
            payload: b"x",
            qos: Qos::AtLeastOnce,
            retain: true,
            properties: expiry.as_properties(),
            ..Publish::default()
        });
    }
    restart(&mut daemon, &shifts, 1);
    (daemon, shifts)
}

/// Connects the persistent session, a worker of the queue and a reader of the stream.
fn command_receivers(daemon: &Daemon) -> [Client; 3] {
    let (door, _) = Client::resuming(daemon, Version::Mqtt5, "door");
    let [worker, reader] = ["$queue/commands", "$stream/history@earliest"].map(|filter| {
        let mut client = Client::clean(daemon, Version::Mqtt5, &filter[1..6]);
        client.subscribe(filter, Qos::AtLeastOnce);
        client
    });
    [door, worker, reader]
}

/// Checks the next message of a client, and that it has about this many seconds left.
fn expect_command(client: &mut Client, topic: &str, seconds: u32) {
    let frame = client.expect_message(topic, b"x");
    let left = frame.publish().properties.message_expiry_interval();
    let left = left.expect("an expiry");
    assert!(left <= seconds && seconds - left < 300, "{topic}: {left}");
}

#[test]
fn messages_that_seem_to_have_expired_arrive_in_order_once_the_clock_is_corrected() {
    let (daemon, shifts) = restart_with_commands("", &[600]);
    let mut receivers = command_receivers(&daemon);
    let mut watcher = Client::clean(&daemon, Version::Mqtt5, "watcher");
    watcher.subscribe("c/600", Qos::AtLeastOnce);
    daemon
        .client("publisher")
        .publish("c/new", b"x", Qos::AtLeastOnce);
    watcher.ping();
    receivers.iter_mut().for_each(Client::ping);

    shift_clock(&shifts, 0);
    for receiver in &mut receivers {
        expect_command(receiver, "c/600", 600);
        receiver.expect_message("c/new", b"x");
    }
    watcher.subscribe("c/600", Qos::AtLeastOnce);
    expect_command(&mut watcher, "c/600", 600);
}

#[test]
fn messages_that_have_expired_in_a_downtime_are_never_delivered() {
    let (daemon, _shifts) = restart_with_commands("clock_grace = \"2s\"", &[600, 90_000]);
    let mut watcher = Client::clean(&daemon, Version::Mqtt5, "watcher");
    watcher.subscribe("c/#", Qos::AtLeastOnce);
    expect_command(&mut watcher, "c/90000", 3600);
    watcher.ping();
    for mut receiver in command_receivers(&daemon) {
        expect_command(&mut receiver, "c/90000", 3600);
    }
}

/// Returns the number of days that shifts a clock to the start of 1970.
fn days_to_1970() -> i64 {
    days_ahead(&json!(2 * DAY_MS))
}

fn start_ahead(toml: &str, days: i64) -> Daemon {
    let directory = TempDir::new().expect("a directory");
    start_shifted_in(directory, toml, days * DAY_MS).0
}

fn joining(seed: &Daemon, token: &str) -> String {
    let seed = cluster_address(seed);
    let token = token.trim();
    node(
        0,
        &format!("cluster.join = [\"{seed}\"]\ncluster.token = \"{token}\"\n"),
    )
}

fn expect_delivery(from: &Daemon, to: &Daemon) {
    let mut subscriber = to.client("subscriber");
    subscriber.subscribe("t", Qos::AtLeastOnce);
    from.client("publisher")
        .publish("t", b"x", Qos::AtLeastOnce);
    subscriber.expect_message("t", b"x");
}

#[test]
fn nodes_with_wrong_clocks_join_and_admit_others() {
    let (directory, token) = init_cluster();
    let correct = Daemon::prepared(directory, &node(0, ""));
    let ahead = start_ahead(&joining(&correct, &token), 200);
    let unset = start_ahead(&joining(&correct, &token), days_to_1970());
    expect_voters(&correct, 3);
    expect_delivery(&ahead, &unset);
    succeed(
        &unset,
        "POST",
        "bans",
        &json!({ "kind": "user", "value": "eve", "seconds": 3600 }),
    );
    let token = cluster_command(&correct, &["token"]);
    let behind = start_ahead(&joining(&ahead, &token), -200);
    expect_delivery(&behind, &correct);
    for node in [&correct, &ahead, &behind] {
        assert_eq!(log_in_with(node, "eve", "x").1, ReasonCode::Banned);
    }
}

#[test]
fn nodes_with_wrong_clocks_create_a_cluster_from_a_secret() {
    let seeds = [(); 3].map(|()| free_port());
    let days = [days_to_1970(), 0, 200];
    let start = &|place: usize| start_ahead(&secret::configuration(&seeds, place), days[place]);
    let nodes = std::thread::scope(|scope| {
        let starting = [0, 1, 2].map(|place| scope.spawn(move || start(place)));
        starting.map(|thread| thread.join().expect("it starts"))
    });
    expect_voters(&nodes[1], 3);
    expect_delivery(&nodes[0], &nodes[2]);
}

#[test]
fn a_token_outlasts_a_correction_of_the_clock_but_not_a_day() {
    let (directory, token) = init_cluster();
    let (first, shifts) = start_shifted_in(directory, &node(0, ""), days_to_1970() * DAY_MS);
    WAIT.until("the token is active", || {
        !first.file("dunlin-data/cluster/token").exists()
    });
    shift_clock(&shifts, 0);
    let settings = joining(&first, &token);
    let second = Daemon::start(&settings);
    expect_delivery(&first, &second);

    // A day passes by the boot clock.
    shifts
        .write_all_at(&DAY_MS.to_ne_bytes(), 8)
        .expect("a file");
    let mut late = Daemon::with("");
    late.crash();
    late.configure(&settings);
    late.launch_again();
    late.expect_log("the join token is unknown, revoked or expired");
}
