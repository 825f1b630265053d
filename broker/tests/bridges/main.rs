//! Bridges between Dunlin and another Dunlin or Debian's Mosquitto, and webhooks.

mod access;
#[cfg(target_os = "linux")]
mod client_id;
mod dead_letters;
#[cfg(target_os = "linux")]
mod idle;
mod mosquitto;
mod purging;
mod rejections;
mod reloading;
mod replies;
mod restarts;
mod retained;
mod skipping;
mod starting;
mod status;
mod strict_broker;
mod trust;
mod unreachable;
mod webhook;

use dunlin_codec::Qos;
use dunlin_testkit::{Daemon, LISTENER};

/// Returns the configuration of a bridge to a local port, with short retry delays. `more` contains additional keys.
fn bridge(port: u16, more: &str, topics: &str) -> String {
    format!(
        "[[bridges]]\nname = \"cloud\"\naddresses = [\"127.0.0.1:{port}\"]\n\
         restart_pause = \"50ms\"\nrestart_pause_max = \"200ms\"\nremote_clientid = \"site\"\n\
         {more}\ntopics = [{topics}]\n"
    )
}

/// Starts a broker with a bridge to a local port.
fn bridged(port: u16, more: &str, topics: &str) -> Daemon {
    Daemon::start(&format!("{LISTENER}{}", bridge(port, more, topics)))
}

const CONNECTED: &str = "bridge_connected{bridge=\"cloud\"}";
const BOTH: &str = "{ filter = \"both/#\", direction = \"both\", qos = 2 }";

#[test]
fn messages_are_forwarded_both_ways_with_prefixes_qos_and_retain() {
    let far = Daemon::with("");
    let near = bridged(
        far.listener(0).port(),
        "",
        "{ filter = \"up/#\", qos = 2, local_prefix = \"l/\", remote_prefix = \"r/\" }, \
         { filter = \"down/#\", direction = \"in\", qos = 1, remote_prefix = \"r/\" }",
    );
    near.expect_metric(CONNECTED, 1);
    let (mut here, mut there) = (near.client("here"), far.client("there"));
    here.subscribe("down/#", Qos::ExactlyOnce);
    there.subscribe("r/up/#", Qos::ExactlyOnce);
    for qos in [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce] {
        let payload = [b'0' + qos as u8];
        here.publish("l/up/x", &payload, qos);
        let message = there.expect_message("r/up/x", &payload);
        assert_eq!(message.publish().qos, qos);
        there.publish("r/down/x", &payload, qos);
        let message = here.expect_message("down/x", &payload);
        assert_eq!(message.publish().qos, qos.min(Qos::AtLeastOnce));
    }
    here.publish_retained("l/up/kept", b"k", Qos::AtLeastOnce);
    there.expect_message("r/up/kept", b"k");
    let mut later = far.client("later");
    later.subscribe("r/up/kept", Qos::AtLeastOnce);
    assert!(later.expect_message("r/up/kept", b"k").publish().retain);
}

#[test]
fn messages_above_16_mib_are_forwarded_both_ways() {
    let limits = "limits.packet_size = \"32 MiB\"\n";
    let far = Daemon::with(limits);
    let topics = "{ filter = \"out\", qos = 1 }, { filter = \"in\", direction = \"in\", qos = 1 }";
    let bridge = bridge(far.listener(0).port(), "", topics);
    let near = Daemon::start(&format!("{limits}{LISTENER}{bridge}"));
    near.expect_metric(CONNECTED, 1);
    let payload = vec![7; 17 << 20];
    for (from, to, topic) in [(&near, &far, "out"), (&far, &near, "in")] {
        let mut subscriber = to.client("subscriber");
        subscriber.subscribe(topic, Qos::AtLeastOnce);
        from.client("publisher")
            .publish(topic, &payload, Qos::AtLeastOnce);
        subscriber.expect_message(topic, &payload);
    }
}

#[test]
fn messages_shared_both_ways_are_not_echoed() {
    let far = Daemon::with("");
    let near = bridged(far.listener(0).port(), "", BOTH);
    near.expect_metric(CONNECTED, 1);
    let (mut here, mut there) = (near.client("here"), far.client("there"));
    here.subscribe("both/#", Qos::AtLeastOnce);
    there.subscribe("both/#", Qos::AtLeastOnce);
    for n in 0..10 {
        let payload = format!("{n}");
        here.publish("both/a", payload.as_bytes(), Qos::AtLeastOnce);
        here.expect_message("both/a", payload.as_bytes());
        there.expect_message("both/a", payload.as_bytes());
    }
    // Echoes of the forwarded messages would arrive before this last message.
    there.publish("both/b", b"last", Qos::AtLeastOnce);
    there.expect_message("both/b", b"last");
    here.expect_message("both/b", b"last");
}

#[test]
fn the_state_is_available_as_topic_metrics_and_api() {
    let mut far = Daemon::with("");
    let state = "$SYS/broker/connection/site/state";
    let near = bridged(far.listener(0).port(), "", BOTH);
    near.expect_metric(CONNECTED, 1);
    let mut there = far.client("there");
    there.subscribe(state, Qos::AtLeastOnce);
    there.expect_message(state, b"1");
    let mut here = near.client("here");
    here.subscribe(state, Qos::AtLeastOnce);
    here.expect_message(state, b"1");
    here.publish("both/x", b"x", Qos::AtLeastOnce);
    near.expect_metric(
        "bridge_messages_total{bridge=\"cloud\",direction=\"out\"}",
        1,
    );
    let (status, body) = near.http("GET", "/api/v1/bridges", "");
    assert_eq!(status, 200);
    let address = format!("\"address\":\"{}\"", far.listener(0));
    for part in [
        "\"name\":\"cloud\"",
        &address,
        "\"topics\":[\"both/#\"]",
        "\"connected\":true",
        "\"out\":{",
    ] {
        assert!(body.contains(part), "{part} in {body}");
    }
    far.crash();
    here.expect_message(state, b"0");
    assert_eq!(near.metric(CONNECTED), 0);
    let (_, body) = near.http("GET", "/api/v1/bridges", "");
    assert!(!body.contains("\"last_error\":null"), "{body}");
}

/// Checks the helper that the tests of bridges use: waiting for 0 must not end while the value is 1.
#[test]
fn waiting_for_a_metric_ends_at_the_exact_value() {
    let daemon = Daemon::with("");
    let client = daemon.client("one");
    daemon.expect_metric("clients_connected", 1);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            std::thread::sleep(std::time::Duration::from_millis(200));
            client.lose();
        });
        daemon.expect_metric("clients_connected", 0);
        assert_eq!(daemon.metric("clients_connected"), 0);
    });
}

#[test]
fn refused_subscriptions_are_reported() {
    let far = Daemon::with("limits.topic_levels = 2\n");
    let port = far.listener(0).port();
    for (version, reason) in [
        ("5", "Topic Filter invalid"),
        ("3.1.1", "Unspecified error"),
    ] {
        let more = format!("notifications = false\nprotocol_version = \"{version}\"");
        let topics =
            "{ filter = \"a/b/c\", direction = \"in\" }, { filter = \"fine\", direction = \"in\" }";
        let mut near = bridged(port, &more, topics);
        let line = near.expect_log_since_start("broker refused a subscription of the bridge, so this topic is not forwarded: check the reason and that broker's access rules");
        for part in ["bridge=\"cloud\"", "a/b/c", reason] {
            assert!(line.contains(part), "{part} in {line}");
        }
        let (_, body) = near.http("GET", "/api/v1/bridges", "");
        let why = format!(
            "\"last_error\":\"127.0.0.1:{port}: refused the subscription to \\\"a/b/c\\\": {reason}\""
        );
        assert!(body.contains(&why), "{body}");
        assert_eq!(near.metric(CONNECTED), 1);
    }
}

#[test]
fn refused_connections_are_reported() {
    // The remote broker rejects the will of the bridge, because its topic has more than two levels.
    let far = Daemon::with("limits.topic_levels = 2\n");
    let near = bridged(far.listener(0).port(), "", BOTH);
    // The bridge then connects without a will.
    near.expect_metric(CONNECTED, 1);
    let (_, body) = near.http("GET", "/api/v1/bridges", "");
    for part in [
        "the broker refused the connection: ",
        "\"fallbacks\":[\"status\"]",
    ] {
        assert!(body.contains(part), "{body}");
    }
}
