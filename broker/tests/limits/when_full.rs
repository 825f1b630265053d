//! `when_full` and `limits.disk`.

use dunlin_codec::{Packet, Publish, Qos, ReasonCode, Version};
use dunlin_testkit::backlog::{drain, fill, offer};
use dunlin_testkit::{Client, Daemon, LISTENER, Wait, id};
use serde_json::Value;

use crate::backlogs::{resume, with_backlog};

/// About 1,000 messages fit into it.
const SMALL_DISK: &str = "limits.disk = \"16 MiB\"\n";

fn get(daemon: &Daemon, path: &str) -> Value {
    let (status, body) = daemon.http("GET", &format!("/api/v1/{path}"), "");
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).expect("JSON")
}

fn queued(daemon: &Daemon, client_id: &str) -> u32 {
    let count = get(daemon, &format!("clients/{client_id}"))["queued_messages"].as_u64();
    count.expect("a number") as u32
}

/// Publishes messages from `first` on until one is refused, and returns its number.
fn fill_up(daemon: &Daemon, topic: &str, first: u32) -> u32 {
    let mut publisher = daemon.client("publisher");
    let refused =
        (first..5000).find(|it| offer(&mut publisher, topic, *it) == ReasonCode::QuotaExceeded);
    refused.expect("the queue has a limit")
}

fn add_session(daemon: &Daemon, client_id: &str, filter: &str) {
    let mut client = Client::resuming(daemon, Version::Mqtt5, client_id).0;
    client.subscribe(filter, Qos::AtLeastOnce);
    client.disconnect();
}

#[test]
fn messages_in_flight_count_as_queued_while_the_client_is_offline() {
    let daemon = with_backlog("", 3);
    let mut client = resume(&daemon);
    (0..3).for_each(|_| drop(client.receive()));
    daemon.expect_metric("queued_messages", 0);
    client.lose();
    daemon.expect_metric("queued_messages", 3);
    assert_eq!(queued(&daemon, "away"), 3);
    assert_eq!(get(&daemon, "overview")["queued_messages"], 3);
    let recipients = get(&daemon, "recipients?topic=t");
    assert_eq!(recipients["clients"][0]["queued_messages"], 3);
}

#[test]
fn drop_oldest_keeps_exactly_the_newest_messages() {
    // The second queue has a backlog.
    for limit in [5, 1000] {
        let settings =
            format!("limits.when_full = \"drop_oldest\"\nlimits.queued_messages = {limit}\n");
        let mut daemon = with_backlog(&settings, 3 * limit);
        daemon.expect_metric("messages_dropped_queue_full_total", (2 * limit).into());
        daemon.signal(rustix::process::Signal::TERM);
        daemon.wait();
        daemon.start_again();
        assert_eq!(queued(&daemon, "away"), limit);
        drain(&mut resume(&daemon), 2 * limit..3 * limit);
    }
}

#[test]
fn refuse_gives_a_message_to_no_subscriber_and_no_publisher_a_success() {
    let daemon = with_backlog(
        "limits.when_full = \"refuse\"\nlimits.queued_messages = 5\n",
        5,
    );
    let mut other = daemon.client("other");
    other.subscribe("t", Qos::AtLeastOnce);
    let mut publisher = daemon.client("publisher");
    assert_eq!(offer(&mut publisher, "t", 5), ReasonCode::QuotaExceeded);
    let mut old = Client::clean(&daemon, Version::Mqtt311, "old");
    old.send(&Packet::Publish(Publish {
        topic: "t",
        qos: Qos::AtLeastOnce,
        packet_id: Some(id(1)),
        ..Publish::default()
    }));
    old.expect_close();
    assert_eq!(daemon.metric("publishes_queue_full_total"), 2);
    assert_eq!(daemon.metric("messages_dropped_queue_full_total"), 0);
    other.ping();
    let mut client = resume(&daemon);
    drain(&mut client, 0..5);
    fill(&mut publisher, 5..6);
    drain(&mut client, 5..6);
    drain(&mut other, 5..6);
}

#[test]
fn the_api_reports_that_a_full_queue_prevents_the_deletion_of_a_retained_message() {
    let daemon = with_backlog("limits.queued_messages = 1\n", 0);
    let mut publisher = daemon.client("publisher");
    publisher.publish_retained("t", b"x", Qos::AtLeastOnce);
    // An offline queue may take one message beyond its limit.
    fill_up(&daemon, "t", 0);
    assert_eq!(daemon.http("DELETE", "/api/v1/retained/t", "").0, 409);
}

#[test]
fn a_message_that_has_waited_for_a_stalled_client_is_refused() {
    let daemon = with_backlog(
        "limits.when_full = \"refuse\"\nlimits.queued_messages = 4\nlimits.inflight_messages = 1\n\
         limits.backpressure_timeout = \"3s\"\n",
        0,
    );
    let (mut stalled, mut old) = (
        resume(&daemon),
        Client::clean(&daemon, Version::Mqtt311, "old"),
    );
    for number in 1..=20 {
        old.send(&Packet::Publish(Publish {
            topic: "t",
            payload: &[number],
            qos: Qos::AtLeastOnce,
            packet_id: Some(id(number.into())),
            ..Publish::default()
        }));
    }
    let acknowledged = Vec::from_iter(std::iter::from_fn(|| old.next()).map(|it| it.puback().0));
    assert_eq!(acknowledged, [1, 2, 3, 4, 5]);
    for number in 1..=5 {
        let frame = stalled.expect_message("t", &[number]);
        stalled.puback(frame.publish().packet_id.expect("QoS 1"));
    }
    stalled.ping();
}

#[test]
fn the_largest_queue_pays_for_a_smaller_one_after_an_alarm() {
    let mut daemon = with_backlog(&format!("{SMALL_DISK}limits.when_full = \"drop_new\"\n"), 0);
    add_session(&daemon, "small", "s");
    fill(&mut daemon.client("publisher"), 0..950);
    Wait::seconds(20).until("the alarm", || {
        get(&daemon, "alarms")
            .to_string()
            .contains("backlog_space_low")
    });
    assert_eq!(daemon.metric("messages_dropped_queue_full_total"), 0);
    let taken = fill_up(&daemon, "t", 950);
    daemon.expect_log("(limits.disk)");
    assert_eq!(queued(&daemon, "away"), taken);
    let mut publisher = daemon.client("publisher");
    for number in 0..400 {
        assert_eq!(offer(&mut publisher, "s", number), ReasonCode::Success);
    }
    Wait::seconds(20).until("the largest queue pays", || {
        queued(&daemon, "away") < taken - 150
    });
    drain(
        &mut Client::resuming(&daemon, Version::Mqtt5, "small").0,
        0..400,
    );
    let kept = queued(&daemon, "away");
    let mut client = resume(&daemon);
    drain(&mut client, 0..kept);
    client.ping();
}

#[test]
fn by_default_an_abandoned_session_loses_nothing_and_stops_only_its_topics() {
    let mut daemon = with_backlog(SMALL_DISK, 0);
    add_session(&daemon, "small", "s");
    let taken = fill_up(&daemon, "t", 0);
    let line = daemon.expect_log("queue refuses messages");
    for part in ["(limits.disk)", "`dunlin purge away`"] {
        assert!(line.contains(part), "{line}");
    }
    Wait::seconds(20).until("the alarm", || {
        get(&daemon, "overview")["attention"]
            .to_string()
            .contains("`dunlin purge away`")
    });
    let mut publisher = daemon.client("publisher");
    for number in 0..300 {
        assert_eq!(offer(&mut publisher, "s", number), ReasonCode::Success);
    }
    // The second session can't exceed the budget without bounds either.
    let of_small = fill_up(&daemon, "s", 300);
    assert!(of_small < taken, "{of_small} {taken}");
    drain(
        &mut Client::resuming(&daemon, Version::Mqtt5, "small").0,
        0..of_small,
    );
    drain(&mut resume(&daemon), 0..taken);
    assert_eq!(daemon.metric("messages_dropped_queue_full_total"), 0);
}

#[test]
fn the_disk_budget_keeps_the_newest_messages_or_refuses_new_ones() {
    let daemon = with_backlog(
        &format!("{SMALL_DISK}limits.when_full = \"drop_oldest\"\n"),
        3000,
    );
    // The room for the last messages is made after their acknowledgement.
    let mut dropped = 0;
    Wait::seconds(20)
        .every_ms(1000)
        .until("the queue fits", || {
            let before = dropped;
            dropped = daemon.metric("messages_dropped_queue_full_total");
            dropped == before && daemon.metric("backlog_bytes") < 20 << 20
        });
    let mut client = resume(&daemon);
    let frame = client.receive();
    let first = u32::from_be_bytes(*frame.publish().payload.first_chunk().expect("a number"));
    client.puback(frame.publish().packet_id.expect("QoS 1"));
    assert!((1500..2200).contains(&first), "{first}");
    assert_eq!(dropped, u64::from(first));
    drain(&mut client, first + 1..3000);

    let daemon = with_backlog(&format!("{SMALL_DISK}limits.when_full = \"refuse\"\n"), 0);
    let taken = fill_up(&daemon, "t", 0);
    assert!(taken > 900, "{taken}");
    drain(&mut resume(&daemon), 0..taken);
    assert_eq!(daemon.metric("messages_dropped_queue_full_total"), 0);
}

#[test]
fn a_webhook_has_its_own_behaviour_and_a_forecast_and_can_be_purged() {
    // The server accepts no connection, so that requests stay in flight.
    let server = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let daemon = Daemon::start(&format!(
        "{LISTENER}[[webhooks]]\nname = \"app\"\nurl = \"http://{}\"\ntopics = [\"t\"]\nqueued_messages = 600\n\
         when_full = \"refuse\"\n",
        server.local_addr().expect("an address")
    ));
    let webhook = || get(&daemon, "bridges")["bridges"][0].clone();
    let (mut publisher, mut next) = (daemon.client("steady"), 300);
    fill(&mut publisher, 0..next);
    Wait::seconds(20).every_ms(20).until("a forecast", || {
        fill(&mut publisher, next..next + 1);
        next += 1;
        std::thread::sleep(std::time::Duration::from_millis(100));
        let found = webhook();
        found["queue_full_in_seconds"].as_u64() > Some(0)
            && found["queue_age_seconds"].as_u64() > Some(0)
    });
    let taken = fill_up(&daemon, "t", next);
    assert_eq!(webhook()["queued_messages"], taken);
    let (status, answer) = daemon.http("POST", "/api/v1/bridges/app/purge", "");
    assert_eq!(
        (status, answer.trim()),
        (200, &*format!(r#"{{"purged":{taken}}}"#))
    );
    Wait::seconds(20).until("the queue is empty", || webhook()["queued_messages"] == 0);
    fill(&mut publisher, 0..1);
}
