//! Bridges to brokers that reject messages and features by closing the connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use dunlin_codec::{Packet, Qos, Version};
use dunlin_testkit::{Daemon, LISTENER};
use rustix::process::Signal;

use super::strict_broker::{Reaction, StrictBroker, on_topic};
use super::{CONNECTED, bridge, bridged};

const ALL: &str = "{ filter = \"#\", qos = 2 }";
pub const SKIPPED: &str = "bridge_skipped_total{bridge=\"cloud\",direction=\"out\"}";

/// Starts a broker whose bridge never reconnects after a backoff within the time of a test.
fn bridged_without_backoff(far: &StrictBroker, version: Version, more: &str) -> Daemon {
    let version = if version == Version::Mqtt5 {
        "5"
    } else {
        "3.1.1"
    };
    let more = format!("protocol_version = \"{version}\"\n{more}");
    let bridge = bridge(far.port, &more, ALL);
    let bridge = bridge
        .replace("\"50ms\"", "\"1h\"")
        .replace("\"200ms\"", "\"1h\"");
    let near = Daemon::start(&format!("{LISTENER}{bridge}"));
    near.expect_metric(CONNECTED, 1);
    near
}

fn expect_fallbacks(near: &Daemon, expected: &str) {
    let (_, body) = near.http("GET", "/api/v1/bridges", "");
    let expected = format!("\"fallbacks\":[{expected}]");
    assert!(body.contains(&expected), "{body}");
}

#[test]
fn rejected_messages_are_skipped_and_the_others_arrive_once_and_in_order() {
    for (version, has_sessions, reaction, qos) in [
        (Version::Mqtt311, true, Reaction::Close, Qos::ExactlyOnce),
        (Version::Mqtt311, false, Reaction::Close, Qos::AtLeastOnce),
        (
            Version::Mqtt5,
            true,
            Reaction::Disconnect(0x87),
            Qos::AtLeastOnce,
        ),
    ] {
        let far = StrictBroker::start(version, has_sessions, on_topic("forbidden", reaction));
        let mut near = bridged_without_backoff(&far, version, "");
        let mut here = near.client("here");
        for number in 0..10 {
            here.publish("allowed", number.to_string().as_bytes(), qos);
            here.publish_retained("forbidden", b"no", qos);
        }
        here.publish("allowed", b"10", qos);
        for number in 0..=10 {
            assert_eq!(far.next(), (number.to_string(), qos, false));
        }
        near.expect_metric(SKIPPED, 10);
        let line = near.expect_log("bridge skipped a message");
        assert!(line.contains("topic=\"forbidden\""), "{line}");
        assert!(line.contains("the broker closed the connection"), "{line}");
        expect_fallbacks(&near, "");
    }
}

#[test]
fn lost_connections_cause_no_loss() {
    // The broker seems to restart at the message: it refuses the connection after each loss.
    let (mut losses, mut is_down) = (0, false);
    let restarts = move |packet: &Packet<'_>| match packet {
        Packet::Connect(_) if std::mem::take(&mut is_down) => Reaction::Close,
        Packet::Publish(publish) if publish.payload == b"1" && losses < 6 => {
            (losses, is_down) = (losses + 1, true);
            Reaction::AcceptAndClose
        }
        _ => Reaction::Accept,
    };
    let mut count = 0;
    let shuts_down = move |packet: &Packet<'_>| match packet {
        Packet::Publish(publish) if publish.payload == b"1" && count < 15 => {
            count += 1;
            Reaction::Disconnect(0x8B)
        }
        _ => Reaction::Accept,
    };
    for far in [
        StrictBroker::start(Version::Mqtt5, true, restarts),
        StrictBroker::start(Version::Mqtt5, true, shuts_down),
    ] {
        let near = bridged(far.port, "", ALL);
        near.expect_metric(CONNECTED, 1);
        let mut here = near.client("here");
        for payload in ["0", "1", "2"] {
            here.publish("t", payload.as_bytes(), Qos::ExactlyOnce);
        }
        for payload in ["0", "1", "2"] {
            assert_eq!(far.next(), (payload.into(), Qos::ExactlyOnce, false));
        }
        assert_eq!(near.metric(SKIPPED), 0);
        expect_fallbacks(&near, "");
    }
}

#[test]
fn a_broker_that_rejects_all_messages_for_some_time_causes_no_loss() {
    // The disk is full from the first message after the status, and until the broker has closed 20 connections.
    let mut closed = 0;
    let far = StrictBroker::start(Version::Mqtt311, true, move |packet| match packet {
        Packet::Publish(publish) if closed < 20 && (closed > 0 || publish.topic == "t") => {
            closed += 1;
            Reaction::Close
        }
        _ => Reaction::Accept,
    });
    let near = bridged(far.port, "protocol_version = \"3.1.1\"", ALL);
    near.expect_metric(CONNECTED, 1);
    let mut here = near.client("here");
    for payload in ["0", "1", "2"] {
        here.publish("t", payload.as_bytes(), Qos::ExactlyOnce);
    }
    for payload in ["0", "1", "2"] {
        assert_eq!(far.next(), (payload.into(), Qos::ExactlyOnce, false));
    }
    expect_fallbacks(&near, "");
}

#[test]
fn rejected_defaults_are_turned_off() {
    let far = StrictBroker::start(Version::Mqtt5, true, |packet| {
        let is_rejected = match packet {
            Packet::Connect(connect) => connect.properties.user_properties().next().is_some(),
            Packet::Publish(publish) => {
                publish.retain
                    || publish.qos == Qos::ExactlyOnce
                    || publish.topic.starts_with('$')
                    || publish.properties.user_properties().next().is_some()
            }
            _ => true,
        };
        if is_rejected {
            Reaction::Close
        } else {
            Reaction::Accept
        }
    });
    let mut near = bridged_without_backoff(&far, Version::Mqtt5, "");
    let mut here = near.client("here");
    for payload in ["0", "1", "2"] {
        here.publish_retained(payload, payload.as_bytes(), Qos::ExactlyOnce);
    }
    for payload in ["0", "1", "2"] {
        assert_eq!(far.next(), (payload.into(), Qos::AtLeastOnce, false));
    }
    assert_eq!(near.metric(SKIPPED), 0);
    let all = r#""retain","qos_2","message_property","connect_property","status""#;
    expect_fallbacks(&near, all);
    for setting in [
        "loop_detection = false",
        "notifications_local_only = true",
        "outgoing_retain = false",
        "qos = 1 in topics",
    ] {
        near.expect_log_since_start(setting);
    }
}

#[test]
fn a_rejected_will_is_turned_off_and_the_bridge_bit_stays() {
    let far = StrictBroker::start(Version::Mqtt311, true, |packet| match packet {
        Packet::Connect(connect) if connect.will.is_some() => Reaction::Close,
        _ => Reaction::Accept,
    });
    let near = bridged_without_backoff(&far, Version::Mqtt311, "");
    expect_fallbacks(&near, "\"status\"");
}

#[test]
fn qos_1_is_used_if_the_broker_ignores_qos_2() {
    let far = StrictBroker::start(Version::Mqtt311, true, |packet| match packet {
        Packet::Publish(publish) if publish.qos == Qos::ExactlyOnce => Reaction::Ignore,
        Packet::Pubrel(_) => Reaction::Ignore,
        _ => Reaction::Accept,
    });
    let near = bridged_without_backoff(&far, Version::Mqtt311, "keepalive = \"5s\"");
    let mut here = near.client("here");
    for payload in ["0", "1"] {
        here.publish("t", payload.as_bytes(), Qos::ExactlyOnce);
    }
    for payload in ["0", "1"] {
        assert_eq!(far.next(), (payload.into(), Qos::AtLeastOnce, false));
    }
    expect_fallbacks(&near, "\"qos_2\"");
}

#[test]
fn a_restarted_bridge_works_if_the_broker_rejects_pubrel() {
    let far = StrictBroker::start(Version::Mqtt311, true, |packet| match packet {
        Packet::Pubrel(_) => Reaction::Close,
        _ => Reaction::Accept,
    });
    let mut near = bridged_without_backoff(&far, Version::Mqtt311, "");
    near.signal(Signal::TERM);
    assert!(near.wait().success());
    near.start_again();
    near.client("here").publish("t", b"0", Qos::AtLeastOnce);
    assert_eq!(far.next().0, "0");
}

#[test]
fn rejected_qos_0_messages_stop_causing_reconnects() {
    let rule = on_topic("forbidden", Reaction::Close);
    let far = StrictBroker::start(Version::Mqtt311, true, rule);
    let near = bridged_without_backoff(&far, Version::Mqtt311, "");
    let (mut here, start) = (near.client("here"), Instant::now());
    while near.metric(SKIPPED) < 3 {
        assert!(start.elapsed() < Duration::from_secs(60));
        here.publish("forbidden", b"no", Qos::AtMostOnce);
    }
    here.publish("allowed", b"first", Qos::AtLeastOnce);
    assert_eq!(far.next().0, "first");
    let reconnects = near.metric("bridge_reconnects_total{bridge=\"cloud\"}");
    for number in 0..100 {
        here.publish("forbidden", b"no", Qos::AtMostOnce);
        here.publish("allowed", number.to_string().as_bytes(), Qos::AtMostOnce);
    }
    for number in 0..100 {
        assert_eq!(far.next().0, number.to_string());
    }
    let now = near.metric("bridge_reconnects_total{bridge=\"cloud\"}");
    assert_eq!(now, reconnects);
}

#[test]
fn an_outage_without_a_status_message_does_not_empty_the_queue() {
    for topics in [["t", "t"], ["a", "b"]] {
        let is_down = Arc::new(AtomicBool::new(true));
        let flag = is_down.clone();
        let far = StrictBroker::start(Version::Mqtt311, true, move |packet| match packet {
            Packet::Publish(_) if flag.load(Ordering::Relaxed) => Reaction::Close,
            _ => Reaction::Accept,
        });
        let mut near = bridged_without_backoff(&far, Version::Mqtt311, "");
        let mut here = near.client("here");
        for number in 0..30 {
            let payload = number.to_string();
            here.publish(topics[number % 2], payload.as_bytes(), Qos::AtLeastOnce);
        }
        near.expect_log("closes the connection at every message");
        is_down.store(false, Ordering::Relaxed);
        // On a slow machine, the first pauses may pass during the trials.
        let first: u64 = far.next().0.parse().expect("a number");
        assert!(first <= 5, "{first}");
        for number in first + 1..30 {
            assert_eq!(far.next().0, number.to_string());
        }
        assert_eq!(near.metric(SKIPPED), first);
    }
}

#[test]
fn a_forbidden_topic_blocks_nothing_without_a_status_message() {
    let rule = on_topic("forbidden", Reaction::Close);
    let far = StrictBroker::start(Version::Mqtt311, true, rule);
    let more = "notifications = false\nreceive_maximum = 20";
    let near = bridged_without_backoff(&far, Version::Mqtt311, more);
    let mut here = near.client("here");
    // The second series exceeds the Receive Maximum, so the bridge doesn't see the message that follows it.
    for count in [15, 35] {
        for _ in 0..count {
            here.publish("forbidden", b"no", Qos::AtLeastOnce);
        }
        here.publish("allowed", b"yes", Qos::AtLeastOnce);
        assert_eq!(far.next().0, "yes");
    }
    near.expect_metric(SKIPPED, 50);
}
