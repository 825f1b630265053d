//! Limits on queued and retained messages.

use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Packet, Property, Publish, Qos, ReasonCode, Version};
use dunlin_testkit::{Client, Daemon, LISTENER, id, properties};

/// Creates a persistent session that is subscribed to `filter`, and disconnects its client.
fn leave(daemon: &Daemon, filter: &str) {
    let mut client = resume(daemon);
    client.subscribe(filter, Qos::AtLeastOnce);
    client.disconnect();
    daemon.expect_metric("connections_closed_total", 1);
}

fn resume(daemon: &Daemon) -> Client {
    let properties = properties(&[Property::SessionExpiryInterval(300)]);
    daemon.client_with(&Connect {
        version: Version::Mqtt5,
        client_id: "away",
        properties: properties.as_properties(),
        ..Connect::default()
    })
}

pub fn publish(client: &mut Client, topic: &str, payload: &[u8], packet_id: u16) -> ReasonCode {
    client.send(&Packet::Publish(Publish {
        topic,
        payload,
        qos: Qos::AtLeastOnce,
        packet_id: Some(id(packet_id)),
        ..Publish::default()
    }));
    client.receive().puback().1
}

#[test]
fn messages_of_a_queue() {
    for workers in [1, 3] {
        let daemon = Daemon::with(&format!(
            "workers = {workers}\nlimits.queued_messages = 5\n"
        ));
        leave(&daemon, "t");
        let mut publisher = daemon.client("publisher");
        for n in 1..=8u8 {
            let reason = publish(&mut publisher, "t", &[n], n.into());
            let expected = if n <= 5 {
                ReasonCode::Success
            } else {
                ReasonCode::QuotaExceeded
            };
            assert_eq!(reason, expected, "{n}");
        }
        assert_eq!(daemon.metric("publishes_queue_full_total"), 3);
        assert_eq!(daemon.metric("messages_dropped_queue_full_total"), 0);
        assert_eq!(daemon.metric("queued_messages"), 5);
        let mut back = resume(&daemon);
        for n in 1..=5u8 {
            back.expect_message("t", &[n]);
        }
        back.ping();
    }
}

#[test]
fn expired_messages_do_not_fill_a_queue() {
    for workers in [1, 3] {
        let mut daemon = Daemon::with(&format!(
            "workers = {workers}\nlimits.queued_messages = 5\n"
        ));
        leave(&daemon, "t");
        let mut publisher = daemon.client("publisher");
        let expiry = properties(&[Property::MessageExpiryInterval(1)]);
        for n in 1..=5u16 {
            publisher.send(&Packet::Publish(Publish {
                topic: "t",
                payload: b"old",
                qos: Qos::AtLeastOnce,
                packet_id: Some(id(n)),
                properties: expiry.as_properties(),
                ..Publish::default()
            }));
            assert_eq!(publisher.receive().puback().1, ReasonCode::Success);
        }
        let start = Instant::now();
        for n in 6..=10 {
            while publish(&mut publisher, "t", b"new", n) == ReasonCode::QuotaExceeded {
                assert!(start.elapsed() < Duration::from_secs(20));
            }
        }
        assert_eq!(daemon.metric("messages_dropped_expired_total"), 5);
        assert_eq!(daemon.metric("queued_messages"), 5);
        daemon.crash();
        daemon.start_again();
        let mut back = resume(&daemon);
        for _ in 6..=10 {
            back.expect_message("t", b"new");
        }
        back.ping();
    }
}

#[test]
fn bytes_of_a_queue() {
    for workers in [1, 3] {
        let daemon = Daemon::with(&format!(
            "workers = {workers}\nlimits.queued_bytes = \"10 KiB\"\nlimits.when_full = \"drop_new\"\n"
        ));
        leave(&daemon, "t");
        let mut publisher = daemon.client("publisher");
        let payload = [0; 3000];
        let reasons: Vec<_> = (1..=5)
            .map(|n| publish(&mut publisher, "t", &payload, n))
            .collect();
        let full = ReasonCode::QuotaExceeded;
        let good = ReasonCode::Success;
        assert_eq!(reasons, [good, good, good, full, full]);
        assert_eq!(daemon.metric("messages_dropped_queue_full_total"), 2);
        let queued = daemon.metric("queued_bytes");
        assert!((9000..=10_240).contains(&queued), "{queued}");
    }
}

fn retain(daemon: &Daemon, payload: &[u8]) {
    let mut publisher = daemon.client("publisher");
    for n in 1..=4 {
        publisher.publish_retained(&format!("r/{n}"), payload, Qos::AtMostOnce);
    }
    assert_eq!(daemon.metric("retained_refused_total"), 2);
    // At the limit, an existing retained message can be replaced, and deleting one makes room for another topic.
    publisher.publish_retained("r/1", b"new", Qos::AtMostOnce);
    publisher.publish_retained("r/2", b"", Qos::AtMostOnce);
    publisher.publish_retained("r/3", b"fits", Qos::AtMostOnce);
    assert_eq!(daemon.metric("retained_refused_total"), 2);
    publisher.subscribe("r/#", Qos::AtMostOnce);
    let mut found = [publisher.receive(), publisher.receive()].map(|frame| {
        let publish = frame.publish();
        (publish.topic.to_owned(), publish.payload.to_vec())
    });
    found.sort();
    let expected = [("r/1", b"new".to_vec()), ("r/3", b"fits".to_vec())];
    assert_eq!(
        found,
        expected.map(|(topic, payload)| (topic.to_owned(), payload))
    );
    publisher.ping();
}

#[test]
fn retained_messages() {
    let daemon = Daemon::with("limits.retained_messages = 2\nsys.interval = \"0s\"\n");
    retain(&daemon, b"x");
}

#[test]
fn bytes_of_retained_messages() {
    let daemon = Daemon::with("limits.retained_bytes = \"10 KiB\"\nsys.interval = \"0s\"\n");
    retain(&daemon, &[0; 4500]);
}

/// A publisher at QoS 1 or 2 gets no acknowledgement of success, and no subscriber receives the message. Retained messages of
/// the broker itself, such as `$SYS` topics, don't count towards the limit.
#[test]
fn a_retained_message_for_a_new_topic_beyond_the_limit() {
    let mut daemon = Daemon::with("limits.retained_messages = 2\n");
    let mut subscriber = daemon.client("subscriber");
    subscriber.subscribe("r/#", Qos::AtLeastOnce);
    let mut publisher = daemon.client("publisher");
    let retain = |publisher: &mut Client, topic: &str, payload: &[u8], packet_id| {
        publisher.send(&Packet::Publish(Publish {
            topic,
            payload,
            qos: Qos::AtLeastOnce,
            retain: true,
            packet_id: Some(id(packet_id)),
            ..Publish::default()
        }));
        publisher.receive().puback().1
    };
    for (n, topic) in ["r/1", "r/2"].into_iter().enumerate() {
        let reason = retain(&mut publisher, topic, b"x", n as u16 + 1);
        assert_eq!(reason, ReasonCode::Success);
        subscriber.expect_message(topic, b"x");
    }
    let refused = retain(&mut publisher, "r/3", b"x", 3);
    assert_eq!(refused, ReasonCode::QuotaExceeded);
    let line = daemon.expect_log("publish refused");
    assert!(
        line.contains("limits.retained_messages is reached"),
        "{line}"
    );
    let known = retain(&mut publisher, "r/1", b"new", 4);
    assert_eq!(known, ReasonCode::Success);
    subscriber.expect_message("r/1", b"new");

    // MQTT 3.1.1 cannot report an error, so the connection ends without PUBACK.
    let mut older = daemon.client_with(&Connect {
        version: Version::Mqtt311,
        client_id: "older",
        clean_start: true,
        ..Connect::default()
    });
    older.send(&Packet::Publish(Publish {
        topic: "r/4",
        payload: b"y",
        qos: Qos::AtLeastOnce,
        retain: true,
        packet_id: Some(id(1)),
        ..Publish::default()
    }));
    older.expect_close();
    subscriber.ping();
    let body = r#"{"topic":"r/5","payload":"z","retain":true}"#;
    let (status, answer) = daemon.http("POST", "/api/v1/publish", body);
    assert_eq!(status, 200);
    assert!(answer.contains("\"reason_code\":151"), "{answer}");
    assert_eq!(daemon.metric("retained_refused_total"), 3);
    publisher.subscribe("r/#", Qos::AtMostOnce);
    let mut found =
        [publisher.receive(), publisher.receive()].map(|it| it.publish().topic.to_owned());
    found.sort();
    assert_eq!(found, ["r/1", "r/2"]);
    publisher.ping();
}

#[test]
fn a_restart_with_lower_limits_keeps_what_is_stored() {
    let mut daemon = Daemon::with("sys.interval = \"0s\"\n");
    let mut publisher = daemon.client("publisher");
    for n in 0..10 {
        publisher.publish_retained(&format!("r/{n}"), b"x", Qos::AtLeastOnce);
    }
    daemon.crash();
    let lower =
        "limits.retained_messages = 2\nlimits.retained_bytes = \"1 KiB\"\nsys.interval = \"0s\"\n";
    daemon.configure(&format!("{lower}{LISTENER}"));
    daemon.start_again();
    let mut subscriber = daemon.client("subscriber");
    subscriber.subscribe("r/#", Qos::AtMostOnce);
    let mut found: Vec<_> = (0..10)
        .map(|_| subscriber.receive().publish().topic.to_owned())
        .collect();
    found.sort();
    let expected: Vec<_> = (0..10).map(|n| format!("r/{n}")).collect();
    assert_eq!(found, expected);
}
