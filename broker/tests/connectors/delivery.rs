//! Messages reach the remote system in order, also across outages, crashes and replacements of the plugin.

use std::fs;
use std::mem::DropGuard;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use dunlin_codec::Qos;
use dunlin_testkit::{Daemon, LISTENER};
use rustix::process::Signal;

use crate::database::{Database, now_ms};
use crate::{BATCH, connector, dist, publish, state};

#[test]
fn the_queue_exceeds_the_limits_of_clients_and_survives_a_crash_with_its_timestamps() {
    let (database, start) = (Database::start(), now_ms());
    database.set_down(true);
    let limits = "limits.queued_messages = 10\nlimits.queued_bytes = \"1KiB\"\n";
    let mut broker = Daemon::start(&format!("{limits}{LISTENER}{}", connector(&database)));
    publish(&broker, 0..1000);
    let published = now_ms();
    broker.expect_log("connector request failed, retrying");
    broker.expect_metric("bridge_connected{bridge=\"db\"}", 0);
    let state = state(&broker);
    assert_eq!([&state["kind"], &state["state"]], ["connector", "failing"]);
    assert_eq!([&state["queue_limit"], &state["dropped"]], [u64::MAX, 0]);
    assert_eq!(state["address"], database.origin());
    let _client = broker.client("c");
    let (_, explained) = broker.http("GET", "/api/v1/explain?client=c&topic=t", "");
    assert!(explained.contains("connector db"), "{explained}");
    assert!(explained.contains("Messages are queued: "), "{explained}");
    broker.crash();
    broker.start_again();
    database.set_down(false);
    assert_eq!(database.expect_all(1000), 0);
    for point in database.wait_for(999) {
        assert!((start..=published).contains(&point.timestamp_ms));
    }
    broker.expect_metric("bridge_connected{bridge=\"db\"}", 1);
    broker.expect_metric_at_least("plugin_calls_total{plugin=\"db\"}", 50);
}

#[test]
fn qos_0_messages_wait_in_the_queue_and_survive_a_restart() {
    let database = Database::start();
    database.set_down(true);
    let mut broker = Daemon::start(&format!("{LISTENER}{}", connector(&database)));
    let mut publisher = broker.client("publisher");
    for number in 0..500 {
        publisher.publish("t", number.to_string().as_bytes(), Qos::AtMostOnce);
    }
    broker.signal(Signal::TERM);
    assert!(broker.wait().success());
    broker.start_again();
    database.set_down(false);
    assert_eq!(database.expect_all(500), 0);
}

#[test]
fn a_full_queue_drops_new_messages() {
    let database = Database::start();
    database.set_down(true);
    let connector = connector(&database);
    let broker = Daemon::start(&format!(
        "{LISTENER}{connector}queued_messages = 5\nwhen_full = \"drop_new\"\n"
    ));
    let mut other = broker.client("other");
    other.subscribe("t", Qos::AtMostOnce);
    publish(&broker, 0..100);
    let state = state(&broker);
    assert_eq!(state["queue_limit"], 5);
    let dropped = state["queue_dropped"].as_u64().expect("a number");
    assert!(dropped as usize >= 100 - 5 - 2 * BATCH, "{state}");
}

#[test]
fn a_crash_repeats_at_most_one_batch_and_a_stop_none() {
    const MESSAGES: u32 = 1500;
    let database = Database::start();
    let mut broker = Daemon::start(&format!("{LISTENER}{}", connector(&database)));
    let mut duplicates = 0;
    for (round, signal) in (0..).zip([Signal::KILL, Signal::KILL, Signal::KILL, Signal::TERM]) {
        let (first, end) = (round * MESSAGES, (round + 1) * MESSAGES);
        database.set_down(true);
        publish(&broker, first..end - 1);
        // The process ends while it delivers its backlog as fast as it can.
        database.set_down(false);
        database.wait_for(first + MESSAGES / 3);
        broker.signal(signal);
        broker.wait();
        broker.start_again();
        // The last message arrives after all duplicates.
        publish(&broker, end - 1..end);
        let total = database.expect_all(end);
        let allowed = if signal == Signal::KILL { BATCH } else { 0 };
        assert!(total - duplicates <= allowed, "{total} in round {round}");
        duplicates = total;
    }
}

#[test]
fn plugin_and_settings_are_replaced_while_messages_flow() {
    let (database, directory) = (Database::start(), tempfile::tempdir().expect("a directory"));
    let (file, staged) = (directory.path().join("a.wasm"), directory.path().join("b"));
    let mut component = fs::read(dist("influx")).expect("the plugin");
    fs::write(&file, &component).expect("written");
    let toml = format!("{LISTENER}{}", connector(&database));
    let toml = toml.replace(&format!("{:?}", dist("influx")), &format!("{file:?}"));
    let mut broker = Daemon::start(&toml);
    let (mut client, is_done) = (broker.client("steady"), AtomicBool::new(false));
    let count = thread::scope(|scope| {
        let publisher = scope.spawn(|| {
            let numbers = (0..1_000_000).take_while(|_| !is_done.load(Ordering::Relaxed));
            let publish = |n: u32| client.publish("t", n.to_string().as_bytes(), Qos::AtLeastOnce);
            numbers.map(publish).count() as u32
        });
        // The publishing thread must end even if the test fails.
        let stop_publisher = DropGuard::new(&is_done, |flag| flag.store(true, Ordering::Relaxed));
        database.wait_for(10);
        // An empty custom section changes the file, but not its behaviour.
        component.extend([0, 2, 1, b'x']);
        for content in [&b"broken"[..], &component] {
            fs::write(&staged, content).expect("written");
            fs::rename(&staged, &file).expect("renamed");
            broker.expect_log(match content {
                b"broken" => "reload refused",
                _ => "configuration reloaded",
            });
        }
        broker.configure(&toml.replace("measurement = \"m\"", "measurement = \"n\""));
        broker.expect_log("configuration reloaded");
        assert!(!broker.has_logged("connector stopped"));
        broker.configure(&format!("{toml}batch_delay = \"5ms\"\n"));
        broker.expect_log("connector stopped");
        broker.expect_log("configuration reloaded");
        drop(stop_publisher);
        publisher.join().expect("no panic")
    });
    assert_eq!(database.expect_all(count), 0);
}

#[test]
fn rejected_messages_become_dead_letters() {
    let database = Database::start();
    let connector = connector(&database);
    let broker = Daemon::start(&format!(
        "{LISTENER}{connector}dead_letter_topic = \"dead\"\n"
    ));
    let mut client = broker.client("client");
    client.subscribe("dead", Qos::AtLeastOnce);
    broker
        .client("other")
        .publish("t", b"\xff", Qos::AtLeastOnce);
    publish(&broker, 0..3);
    client.expect_message("dead", b"\xff");
    assert_eq!(database.expect_all(3), 0);
}
