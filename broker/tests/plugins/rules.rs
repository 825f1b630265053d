//! The plugin `rules` as a filter, and the guarantees for derived messages.

use dunlin_codec::{
    Connect, Packet, Properties, Property, Publish, Qos, ReasonCode, Version, Will, encode,
};
use dunlin_testkit::{Client, Daemon, LISTENER, id, properties, tenants};

use crate::{outcome, plugin};

/// Returns the configuration of the plugin with these comma-separated rules.
pub fn rules(list: &str) -> String {
    plugin(
        "rules",
        &format!("grants.broker = true\nlimits.deadline = \"5s\"\nconfig.rules = [{list}]"),
    )
}

pub fn message<'a>(topic: &'a str, payload: &'a [u8]) -> Publish<'a> {
    Publish {
        topic,
        payload,
        qos: Qos::AtLeastOnce,
        packet_id: Some(id(1)),
        ..Publish::default()
    }
}

/// Rule that matches its own results.
const COPY: &str = r##"{ filter = "#", topic = "copy/{#}" }"##;
pub const SPLIT: &str = r#"{ filter = "batch", split = "{payload}", topic = "item" }"#;

pub fn subscribe_offline(daemon: &Daemon, client_id: &str, filter: &str) {
    let mut client = Client::resuming(daemon, Version::Mqtt5, client_id).0;
    client.subscribe(filter, Qos::AtLeastOnce);
    client.disconnect();
}

/// Starts a broker that splits arrays, and a subscriber with a short queue that takes one message at a time.
fn with_slow_subscriber() -> (Daemon, Client) {
    let limits = "limits = { queued_messages = 5, backpressure_timeout = \"60s\" }";
    let daemon = Daemon::start(&format!("{limits}{LISTENER}{}", rules(SPLIT)));
    let one_by_one = properties(&[Property::ReceiveMaximum(std::num::NonZeroU16::MIN)]);
    let mut slow = daemon.client_with(&Connect {
        version: Version::Mqtt5,
        client_id: "slow",
        clean_start: true,
        properties: one_by_one.as_properties(),
        ..Connect::default()
    });
    slow.subscribe("#", Qos::AtLeastOnce);
    (daemon, slow)
}

#[test]
fn derived_messages_stay_in_their_mount_point_and_do_not_loop() {
    let daemon = Daemon::start(&format!("{LISTENER}{}{}", tenants::LISTENERS, rules(COPY)));
    let as_bridge = properties(&[Property::UserProperty("dunlin-bridge", "b")]);
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: "all",
        clean_start: true,
        ..Connect::default()
    };
    let mut all = daemon.client_with(&Connect {
        properties: as_bridge.as_properties(),
        ..connect
    });
    all.subscribe("#", Qos::AtMostOnce);
    for (listener, prefix) in [(1, "a"), (2, "b")] {
        let will = Will {
            topic: "gone",
            payload: b"w",
            qos: Qos::AtMostOnce,
            retain: false,
            properties: Properties::EMPTY,
        };
        // The will of a stored session is filtered at CONNECT, too.
        let stored = Connect {
            version: Version::Mqtt311,
            client_id: prefix,
            clean_start: false,
            will: Some(will),
            ..connect
        };
        let mut client = Client::accepted(&daemon.listener(listener), &stored);
        client.publish("t", b"x", Qos::ExactlyOnce);
        client.lose();
        for (topic, payload) in [
            ("t", b"x"),
            ("copy/t", b"x"),
            ("copy/gone", b"w"),
            ("gone", b"w"),
        ] {
            all.expect_message(&format!("{prefix}/{topic}"), payload);
        }
    }
    // Bridges recognize the results of a message that they have forwarded.
    daemon.client("c").publish_packet(&Publish {
        properties: as_bridge.as_properties(),
        ..message("t", b"x")
    });
    all.expect_message("t", b"x");
    let copy = all.expect_message("copy/t", b"x");
    assert!(
        copy.publish()
            .properties
            .user_properties()
            .eq([("dunlin-bridge", "b")])
    );
}

#[test]
fn refusals_cover_derived_messages_and_acknowledged_ones_survive_a_crash() {
    let limits = "limits = { when_full = \"refuse\", queued_messages = 1, topic_length = 10 }";
    let later_filter = plugin(
        "filter-json",
        "config.rules = [{ topics = [\"json\"] }]\nlimits.deadline = \"5s\"",
    );
    let mut daemon = Daemon::start(&format!("{limits}{LISTENER}{}{later_filter}", rules(COPY)));
    subscribe_offline(&daemon, "originals", "a");
    subscribe_offline(&daemon, "copies", "copy/b");
    let (mut watcher, mut client) = (daemon.client("watcher"), daemon.client("c"));
    watcher.subscribe("copy/#", Qos::AtMostOnce);
    assert_eq!(
        outcome(&mut client, "json"),
        ReasonCode::PayloadFormatInvalid
    );
    assert_eq!(
        outcome(&mut client, "lengthy"),
        ReasonCode::NoMatchingSubscribers
    );
    daemon.expect_log("the topic exceeds limits.topic_length");
    for topic in ["a", "b"] {
        assert_eq!(outcome(&mut client, topic), ReasonCode::Success);
        watcher.expect_message(&format!("copy/{topic}"), b"x");
        assert_eq!(outcome(&mut client, topic), ReasonCode::QuotaExceeded);
    }
    let mut old = Client::clean(&daemon, Version::Mqtt311, "old");
    old.send(&Packet::Publish(message("b", b"x")));
    old.expect_close();
    daemon.crash();
    daemon.start_again();
    Client::resuming(&daemon, Version::Mqtt5, "copies")
        .0
        .expect_message("copy/b", b"x");
}

#[test]
fn an_original_is_refused_if_there_is_no_room_for_a_derived_message() {
    let limits = "sys.interval = '0s'\nlimits = { when_full = 'refuse', queued_messages = 1, retained_messages = 1 }";
    let retain = r#"{ filter = "in/+", topic = "state/{1}", retain = true }"#;
    let copy = r#"{ filter = "job", topic = "copy" }"#;
    let rules = rules(&format!("{retain}, {copy}"));
    let daemon = Daemon::start(&format!("{limits}{LISTENER}{rules}"));
    subscribe_offline(&daemon, "copies", "copy");
    let mut client = daemon.client("c");
    client.publish("in/1", b"x", Qos::AtLeastOnce);
    client.publish("job", b"x", Qos::ExactlyOnce);

    let mut watcher = daemon.client("watcher");
    watcher.subscribe("in/2", Qos::AtMostOnce);
    watcher.subscribe("job", Qos::AtMostOnce);
    assert_eq!(outcome(&mut client, "in/2"), ReasonCode::QuotaExceeded);
    client.send(&Packet::Publish(Publish {
        qos: Qos::ExactlyOnce,
        ..message("job", b"x")
    }));
    assert_eq!(client.receive().pubrec().1, ReasonCode::QuotaExceeded);
    watcher.ping();
}

#[test]
fn publishers_wait_for_full_queues_and_for_the_plugin() {
    let (daemon, mut slow) = with_slow_subscriber();
    let (mut client, batch) = (daemon.client("c"), format!("{:?}", Vec::from_iter(0..150)));
    for number in 1..=2 {
        client.send(&Packet::Publish(Publish {
            packet_id: Some(id(number)),
            ..message("batch", batch.as_bytes())
        }));
    }
    daemon.expect_metric_at_least("queue_waits_total", 1);
    // A premature PUBACK would arrive before the PINGRESP.
    client.ping();
    for number in 1..=2 {
        slow.expect_message("batch", batch.as_bytes());
        for item in 0..150 {
            slow.expect_message("item", item.to_string().as_bytes());
        }
        assert_eq!(client.receive().puback(), (number, ReasonCode::Success));
    }
    slow.disconnect();

    // These messages arrive together, and need more plugin time than a client may use at once.
    let mut burst = Vec::new();
    let packet = Packet::Publish(Publish {
        topic: "batch",
        payload: batch.as_bytes(),
        ..Publish::default()
    });
    encode(&packet, Version::Mqtt5, &mut burst).expect("a valid packet");
    client.send_bytes(&burst.repeat(12));
    assert_eq!(
        outcome(&mut client, "last"),
        ReasonCode::NoMatchingSubscribers
    );
    daemon.expect_metric("plugin_value{plugin=\"rules\",name=\"derived\"}", 14 * 150);
}

#[test]
fn waiting_messages_are_published_when_their_connection_ends() {
    let (daemon, mut slow) = with_slow_subscriber();
    let batch = format!("{:?}", Vec::from_iter(0..20));
    let mut client = daemon.client("c");
    client.send(&Packet::Publish(message("batch", batch.as_bytes())));
    daemon.expect_metric_at_least("queue_waits_total", 1);
    // A malformed packet ends the connection at once.
    client.send_bytes(&[0, 0]);
    client.expect_end(ReasonCode::MalformedPacket);
    slow.expect_message("batch", batch.as_bytes());
    for item in 0..20 {
        slow.expect_message("item", item.to_string().as_bytes());
    }
}

#[test]
fn a_qos_2_message_that_is_repeated_after_a_crash_gets_its_derived_messages() {
    let (mut daemon, mut slow) = with_slow_subscriber();
    let mut archive = Client::resuming(&daemon, Version::Mqtt5, "archive").0;
    archive.subscribe("batch", Qos::ExactlyOnce);
    let original = Publish {
        qos: Qos::ExactlyOnce,
        ..message("batch", b"[0,1,2,3,4,5,6,7,8,9]")
    };
    let mut device = Client::resuming(&daemon, Version::Mqtt5, "device").0;
    device.send(&Packet::Publish(original));
    // The original is durable, and the last items wait for the slow subscriber.
    archive.expect_message("batch", original.payload);
    slow.receive();
    daemon.crash();
    daemon.start_again();

    let mut watcher = daemon.client("watcher");
    watcher.subscribe("#", Qos::AtLeastOnce);
    let mut device = Client::resuming(&daemon, Version::Mqtt5, "device").0;
    device.send(&Packet::Publish(Publish {
        dup: true,
        ..original
    }));
    for item in 0..10 {
        watcher.expect_message("item", item.to_string().as_bytes());
    }
    assert!(
        matches!(device.receive().packet(), Packet::Pubrec(ack) if ack.reason == ReasonCode::Success)
    );
}
