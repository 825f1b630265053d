//! Skipped messages of bridges, which are published on a dead-letter topic.

use dunlin_codec::{Connect, Packet, PropertiesBuf, Property, Publish, Qos, Version};
use dunlin_testkit::{Client, Daemon, LISTENER, binary};

use super::rejections::SKIPPED;
use super::strict_broker::{Reaction, StrictBroker, on_topic};
use super::{CONNECTED, bridge, bridged};

const ALL: &str = "{ filter = \"#\", qos = 2 }";
const DEAD: &str = "dead_letter_topic = \"dead\"";

/// Checks that the next message is a dead letter on the topic `dead`, with a reason that contains `reason`.
pub fn expect_dead_letter(
    client: &mut Client,
    name: &str,
    topic: &str,
    payload: &[u8],
    reason: &str,
) {
    let frame = client.expect_message("dead", payload);
    let publish = frame.publish();
    let properties: Vec<_> = publish.properties.user_properties().collect();
    let [.., bridge, original, ("dunlin-dead-letter-reason", text)] = properties[..] else {
        panic!("{properties:?}");
    };
    assert_eq!(bridge, ("dunlin-dead-letter-bridge", name));
    assert_eq!(original, ("dunlin-dead-letter-topic", topic));
    assert!(text.contains(reason), "{text}");
}

#[test]
fn skipped_messages_are_published_but_not_forwarded() {
    let far = StrictBroker::start(Version::Mqtt5, true, |packet| match packet {
        Packet::Publish(publish) if publish.topic == "site/refused" => Reaction::Refuse(0x87),
        Packet::Publish(publish) if publish.topic == "site/closes" => Reaction::Close,
        _ => Reaction::Accept,
    });
    let topics = "{ filter = \"#\", qos = 2, remote_prefix = \"site/\" }";
    let near = bridged(far.port, &format!("{DEAD}\npacket_size = 1000"), topics);
    near.expect_metric(CONNECTED, 1);
    let (mut here, mut dead) = (near.client("here"), near.client("dead"));
    dead.subscribe("dead", Qos::AtLeastOnce);
    let mut properties = PropertiesBuf::new();
    for property in [
        Property::ContentType("text"),
        Property::UserProperty("unit", "C"),
    ] {
        properties.push(property).expect("a property");
    }
    here.publish_packet(&Publish {
        topic: "refused",
        payload: b"1",
        qos: Qos::AtLeastOnce,
        properties: properties.as_properties(),
        ..Publish::default()
    });
    let frame = dead.expect_message("dead", b"1");
    let kept = frame.publish().properties.as_bytes().to_vec();
    assert!(kept.starts_with(properties.as_properties().as_bytes()));
    for (topic, payload, reason) in [
        ("refused", &b"2"[..], "Not authorized (0x87)"),
        ("large", &[0; 1000], "maximum packet size"),
        ("closes", b"3", "closed the connection"),
    ] {
        here.publish(topic, payload, Qos::ExactlyOnce);
        expect_dead_letter(&mut dead, "cloud", topic, payload, reason);
    }
    here.publish("dead", b"by a client", Qos::AtLeastOnce);
    here.publish("last", b"last", Qos::AtLeastOnce);
    assert_eq!(far.next().0, "last");
    near.expect_metric(
        "bridge_dead_letters_total{bridge=\"cloud\",direction=\"out\"}",
        4,
    );
    let (_, body) = near.http("GET", "/api/v1/bridges", "");
    for part in [
        r#""dead_letter_topic":"dead""#,
        r#""last_skipped_topic":"closes""#,
        r#""dead_letters":4"#,
    ] {
        assert!(body.contains(part), "{body}");
    }
}

#[test]
fn two_bridges_do_not_pass_dead_letters_back_and_forth() {
    let refuses_all = || {
        StrictBroker::start(Version::Mqtt5, true, |packet| match packet {
            Packet::Publish(_) => Reaction::Refuse(0x87),
            _ => Reaction::Accept,
        })
    };
    let fars = [refuses_all(), refuses_all()];
    let one = bridge(fars[0].port, DEAD, ALL);
    let other = bridge(fars[1].port, "dead_letter_topic = \"other\"", ALL);
    let other = other.replace("cloud", "other").replace("site", "other");
    let near = Daemon::start(&format!("{LISTENER}{one}{other}"));
    let (mut here, mut dead) = (near.client("here"), near.client("dead"));
    dead.subscribe("dead", Qos::AtLeastOnce);
    for (payload, skipped) in [(b"1", 2), (b"2", 4)] {
        here.publish("t", payload, Qos::AtLeastOnce);
        expect_dead_letter(&mut dead, "cloud", "t", payload, "0x87");
        // The bridge skips the message, and the dead letter of the other bridge.
        near.expect_metric(SKIPPED, skipped);
    }
}

#[test]
fn a_full_queue_for_dead_letters_delays_the_acknowledgement_but_blocks_nothing() {
    let far = StrictBroker::start(
        Version::Mqtt5,
        true,
        on_topic("bad", Reaction::Refuse(0x87)),
    );
    let topics = "{ filter = \"bad\", qos = 1 }, { filter = \"good\", qos = 1 }";
    let bridge = bridge(far.port, &format!("{DEAD}\nreceive_maximum = 1"), topics);
    let mut near = Daemon::start(&format!("limits.queued_messages = 5\n{LISTENER}{bridge}"));
    let mut offline = near.client_with(&Connect {
        version: Version::Mqtt311,
        client_id: "offline",
        ..Connect::default()
    });
    offline.subscribe("dead", Qos::AtLeastOnce);
    offline.disconnect();
    let mut here = near.client("here");
    for count in 1..=5 {
        here.publish("bad", b"fits", Qos::AtLeastOnce);
        near.expect_metric(
            "bridge_dead_letters_total{bridge=\"cloud\",direction=\"out\"}",
            count,
        );
    }
    for topic in ["bad", "bad", "good"] {
        here.publish(topic, topic.as_bytes(), Qos::AtLeastOnce);
    }
    near.expect_metric(SKIPPED, 6);
    assert_eq!(far.try_next(), None);
    assert_eq!(far.next().0, "good");
    near.expect_log("bridge cannot publish a dead letter, dropping it");
}

#[test]
fn invalid_dead_letter_topics_are_rejected() {
    for topic in ["dead/#", "$SYS/dead"] {
        let bridge = bridge(1, &format!("dead_letter_topic = \"{topic}\""), ALL);
        let directory = tempfile::tempdir().expect("a directory");
        let program = std::process::Command::new(binary());
        let (_, text) = Daemon::refused(program, directory, &format!("{LISTENER}{bridge}"));
        assert!(text.contains("bridges[0].dead_letter_topic"), "{text}");
    }
}
