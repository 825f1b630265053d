//! Metrics have the documented names, types and values.

use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Properties, Property, Qos, SubscriptionOptions, Version};
use dunlin_testkit::tls::Identity;
use dunlin_testkit::{Client, Daemon, LISTENER, Wait, families, properties};
use tempfile::TempDir;

use crate::json;

const METRICS_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a broker with all optional metrics except those of plugins and clusters.
fn broker_with_all_metrics() -> Daemon {
    let directory = TempDir::new().expect("a directory");
    Identity::self_signed("localhost").write(&directory, "certificate.pem", "key.pem");
    let settings = format!(
        "{LISTENER}\n[[listeners]]\nname = \"tls\"\naddress = \"127.0.0.1:0\"\n\
         tls = {{ certificate = \"{{dir}}/certificate.pem\", key = \"{{dir}}/key.pem\" }}\n\
         [[bridges]]\nname = \"unreachable\"\naddresses = [\"127.0.0.1:9\"]\ntopics = [{{ filter = \"a\" }}]\n"
    );
    Daemon::prepared(directory, &settings)
}

#[test]
fn the_reference_lists_all_metrics_and_promtool_accepts_them() {
    let daemon = broker_with_all_metrics();
    daemon.client("one").publish("a", b"x", Qos::AtLeastOnce);
    let alarm =
        r#"dunlin_alarm{kind="bridge_disconnected",subject="unreachable",severity="critical","#;
    let scraped = Wait::up_to(METRICS_TIMEOUT).every_ms(200).matching(
        || daemon.http("GET", "/metrics", "").1,
        |scraped| scraped.contains(alarm),
    );
    families::expect_clean(&scraped);
    let mut expected = families::table("On every node");
    expected.extend(families::table("Bridges and webhooks"));
    let mut rows = families::rows(&scraped);
    expected.sort();
    rows.sort();
    assert!(rows == expected, "expected table:\n{}", rows.join("\n"));
}

#[test]
fn latencies_are_measured() {
    let daemon = Daemon::with("");
    let mut subscriber = daemon.client("subscriber");
    subscriber.subscribe("a", Qos::AtLeastOnce);
    let mut publisher = daemon.client("publisher");
    for _ in 0..3 {
        publisher.publish("a", b"x", Qos::AtLeastOnce);
        subscriber.expect_message("a", b"x");
    }
    assert_eq!(daemon.metric("acknowledgement_seconds_count"), 3);
    let here = "delivery_seconds_count{publisher=\"here\",recipient=\"subscriber\"}";
    daemon.expect_metric(here, 3);
    for _ in 0..17 {
        publisher.publish("a", b"x", Qos::AtMostOnce);
        subscriber.expect_message("a", b"x");
    }
    assert_eq!(daemon.metric(here), 20);
    assert_eq!(daemon.metric("authentication_seconds_count"), 2);
    let begin = Instant::now();
    loop {
        let (_, overview) = daemon.http("GET", "/api/v1/overview", "");
        let overview = json(&overview);
        let p99 = overview["figures"]["p99_ms"].as_array().expect("a list");
        if p99.iter().any(|ms| ms.as_f64().is_some_and(|ms| ms > 0.0)) {
            break;
        }
        assert!(begin.elapsed() < METRICS_TIMEOUT, "{overview}");
    }
}

#[test]
fn system_topics_continue_after_a_reload() {
    let daemon = Daemon::with("sys.interval = \"100ms\"\n");
    let others = ["one", "two"].map(|name| daemon.client(name));
    let mut reader = daemon.client("reader");
    let filters = ["$SYS/broker/uptime", "$SYS/broker/clients/maximum"];
    let filters = filters.map(|filter| (filter, SubscriptionOptions::default()));
    reader.subscribe_all(&filters, Properties::EMPTY);
    let (mut uptime, mut maximum) = (0, 0);
    let mut read_next = |uptime: &mut u64, maximum: &mut u64| {
        let frame = reader.receive();
        let message = frame.publish();
        let text = std::str::from_utf8(message.payload).expect("text");
        let value = text.trim_end_matches(" seconds");
        let value = value.parse().expect("a number");
        if message.topic.ends_with("uptime") {
            *uptime = value;
        } else {
            *maximum = value;
        }
    };
    while uptime < 2 || maximum < 3 {
        read_next(&mut uptime, &mut maximum);
    }
    others.into_iter().for_each(Client::disconnect);
    let begin = Instant::now();
    while daemon.metric("sessions") > 1 {
        assert!(begin.elapsed() < METRICS_TIMEOUT);
    }
    assert_eq!(daemon.http("POST", "/api/v1/reload", "").0, 200);
    let before = uptime;
    while uptime == before {
        read_next(&mut uptime, &mut maximum);
    }
    assert!(uptime > before, "{uptime} s after {before} s");
    assert_eq!(maximum, 3);
}

#[test]
fn time_in_the_queue_of_an_offline_client_is_measured_separately() {
    let daemon = Daemon::with("");
    let properties = properties(&[Property::SessionExpiryInterval(300)]);
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: "away",
        properties: properties.as_properties(),
        ..Connect::default()
    };
    let mut subscriber = daemon.client_with(&connect);
    subscriber.subscribe("a", Qos::AtLeastOnce);
    subscriber.lose();
    daemon.expect_metric("connections_closed_total", 1);
    daemon.client("one").publish("a", b"x", Qos::AtLeastOnce);
    let mut subscriber = daemon.client_with(&connect);
    subscriber.expect_message("a", b"x");
    assert_eq!(daemon.metric("publishes_sent_total"), 1);
    let count = |recipient: &str| {
        format!("delivery_seconds_count{{publisher=\"here\",recipient=\"{recipient}\"}}")
    };
    daemon.expect_metric(&count("offline_session"), 1);
    assert_eq!(daemon.metric(&count("subscriber")), 0);
}

#[test]
fn the_history_of_a_stream_does_not_count_for_delivery_times() {
    let daemon = Daemon::with("streams = [{ name = \"log\", topics = [\"a\"] }]\n");
    // Timestamps have whole milliseconds, so the messages keep some distance from the subscription.
    let pause = || std::thread::sleep(Duration::from_millis(10));
    let mut publisher = daemon.client("publisher");
    publisher.publish("a", b"old", Qos::AtLeastOnce);
    pause();
    let mut reader = daemon.client("reader");
    reader.subscribe("$stream/log@earliest", Qos::AtLeastOnce);
    pause();
    publisher.publish("a", b"new", Qos::AtLeastOnce);
    reader.expect_message("a", b"old");
    reader.expect_message("a", b"new");
    reader.ping();
    let count = "delivery_seconds_count{publisher=\"here\",recipient=\"stream\"}";
    assert_eq!(daemon.metric(count), 1);
}

#[test]
fn disconnects_are_counted_by_reason_and_traffic_by_listener() {
    let daemon = Daemon::with("");
    daemon.client("one").disconnect();
    daemon.client("two").lose();
    daemon
        .client("three")
        .send_bytes(&[0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF]);
    for reason in ["disconnect", "closed", "protocol"] {
        daemon.expect_metric(&format!("disconnects_total{{reason=\"{reason}\"}}"), 1);
    }
    let (_, scraped) = daemon.http("GET", "/metrics", "");
    let total = daemon.metric("bytes_received_total");
    let line = scraped.lines().find(|line| {
        line.starts_with("dunlin_listener_bytes_total") && line.contains("direction=\"in\"")
    });
    let line = line.expect("a listener");
    assert!(line.ends_with(&format!(" {total}")), "{line}, not {total}");
}
