//! Wills: section 3.1.2.5 of MQTT 3.1.1 and MQTT 5, and 3.1.3.2 of MQTT 5.

use std::time::{Duration, Instant};

use dunlin_codec::{
    Connect, Disconnect, Packet, Property, Publish, Qos, ReasonCode, SubscriptionOptions, Version,
    Will, encode,
};
use dunlin_testkit::{BOTH, Client, fresh, id, properties, scaled};

use crate::broker::Broker;

/// Connects a client with this will and a persistent session.
fn client_with_will(broker: &Broker, version: Version, name: &str, will: Will<'_>) -> Client {
    let expiry = properties(&[Property::SessionExpiryInterval(300)]);
    Client::accepted(
        broker,
        &Connect {
            version,
            client_id: name,
            will: Some(will),
            properties: if version.has_properties() {
                expiry.as_properties()
            } else {
                Default::default()
            },
            ..Connect::default()
        },
    )
}

fn subscriber(broker: &Broker, version: Version, topic: &str) -> Client {
    let mut subscriber = Client::clean(broker, version, &fresh("client"));
    subscriber.subscribe(topic, Qos::ExactlyOnce);
    subscriber
}

// proves: MQTT311 [MQTT-3.1.2-8] [MQTT-3.1.2-16] MQTT5 [MQTT-3.1.2-7] [MQTT-3.1.2-8] [MQTT-3.1.2-14]
#[test]
fn mqtt_3_1_2_8_the_will_is_published_when_the_connection_ends_without_disconnect() {
    let broker = Broker::shared();
    for version in BOTH {
        for qos in [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce] {
            let topic = fresh("topic");
            let mut subscriber = subscriber(&broker, version, &topic);
            let will = Will {
                topic: &topic,
                payload: b"gone",
                qos,
                ..Will::default()
            };
            drop(client_with_will(&broker, version, &fresh("client"), will));
            let frame = subscriber.expect_message(&topic, b"gone");
            assert_eq!((frame.publish().qos, frame.publish().retain), (qos, false));
            // The will was not retained, so a new subscription receives no message.
            subscriber.unsubscribe(&[&topic]);
            subscriber.subscribe(&topic, Qos::AtMostOnce);
            subscriber.ping();
        }
    }
}

// proves: MQTT311 [MQTT-3.1.2-17] MQTT5 [MQTT-3.1.2-15]
#[test]
fn mqtt_3_1_2_17_a_will_with_retain_is_published_retained() {
    let broker = Broker::shared();
    for version in BOTH {
        let topic = fresh("topic");
        let mut first = subscriber(&broker, version, &topic);
        let will = Will {
            topic: &topic,
            payload: b"gone",
            qos: Qos::AtLeastOnce,
            retain: true,
            ..Will::default()
        };
        drop(client_with_will(&broker, version, &fresh("client"), will));
        let frame = first.expect_message(&topic, b"gone");
        assert!(!frame.publish().retain);
        let mut second = subscriber(&broker, version, &topic);
        assert!(second.expect_message(&topic, b"gone").publish().retain);
        first.publish_retained(&topic, b"", Qos::AtMostOnce);
    }
}

// proves: MQTT311 [MQTT-3.1.2-10] [MQTT-3.14.4-3] [MQTT-3.1.2-12]
// proves: MQTT5 [MQTT-3.1.2-10] [MQTT-3.14.4-3]
#[test]
fn mqtt_3_1_2_10_disconnect_discards_the_will() {
    let broker = Broker::shared();
    for version in BOTH {
        let (topic, name) = (fresh("topic"), fresh("client"));
        let mut subscriber = subscriber(&broker, version, &topic);
        let will = Will {
            topic: &topic,
            payload: b"gone",
            ..Will::default()
        };
        client_with_will(&broker, version, &name, will).disconnect();
        // DISCONNECT also removed the will from the session: nothing is published when the next connection breaks.
        let (client, had_session) = Client::resuming(&broker, version, &name);
        assert!(had_session);
        client.lose();
        // A published will is removed from the session: it is not published again when the next connection ends.
        drop(client_with_will(&broker, version, &name, will));
        subscriber.expect_message(&topic, b"gone");
        let (mut client, _) = Client::resuming(&broker, version, &name);
        client.publish(&topic, b"after", Qos::AtLeastOnce);
        client.disconnect();
        subscriber.expect_message(&topic, b"after");
        subscriber.ping();
    }
}

#[test]
fn mqtt5_3_14_2_1_disconnect_with_will_message_publishes_it() {
    let broker = Broker::shared();
    for reason in [
        ReasonCode::DisconnectWithWillMessage,
        ReasonCode::UnspecifiedError,
    ] {
        let topic = fresh("topic");
        let mut subscriber = subscriber(&broker, Version::Mqtt5, &topic);
        let will = Will {
            topic: &topic,
            payload: b"as asked",
            ..Will::default()
        };
        let client = client_with_will(&broker, Version::Mqtt5, &fresh("client"), will);
        client.disconnect_with(Disconnect {
            reason,
            ..Disconnect::default()
        });
        subscriber.expect_message(&topic, b"as asked");
    }
}

#[test]
fn mqtt_3_1_2_8_the_will_is_published_after_a_protocol_error() {
    let broker = Broker::shared();
    for version in BOTH {
        let topic = fresh("topic");
        let mut subscriber = subscriber(&broker, version, &topic);
        let will = Will {
            topic: &topic,
            payload: b"broken",
            ..Will::default()
        };
        let mut client = client_with_will(&broker, version, &fresh("client"), will);
        client.send_bytes(b"\x00\x00");
        client.expect_end(ReasonCode::MalformedPacket);
        subscriber.expect_message(&topic, b"broken");
    }
}

#[test]
fn mqtt5_3_1_3_2_2_a_will_waits_for_its_delay() {
    let broker = Broker::shared();
    let (topic, name) = (fresh("topic"), fresh("client"));
    let mut subscriber = subscriber(&broker, Version::Mqtt5, &topic);
    let delay = properties(&[Property::WillDelayInterval(1)]);
    let will = Will {
        topic: &topic,
        payload: b"late",
        properties: delay.as_properties(),
        ..Will::default()
    };
    let client = client_with_will(&broker, Version::Mqtt5, &name, will);
    let before = Instant::now();
    client.lose();
    subscriber.expect_message(&topic, b"late");
    let waited = before.elapsed();
    assert!(waited >= Duration::from_secs(1), "{waited:?}");
}

// proves: MQTT5 [MQTT-3.1.3-9]
#[test]
fn mqtt5_3_1_3_9_reconnecting_before_the_delay_discards_the_will() {
    let broker = Broker::shared();
    let (topic, name) = (fresh("topic"), fresh("client"));
    let mut subscriber = subscriber(&broker, Version::Mqtt5, &topic);
    let delay = properties(&[Property::WillDelayInterval(1)]);
    let will = Will {
        topic: &topic,
        payload: b"too early",
        properties: delay.as_properties(),
        ..Will::default()
    };
    // The client reconnects before the will delay ends: first after a broken connection, then by taking over the
    // session.
    drop(client_with_will(&broker, Version::Mqtt5, &name, will));
    let older = client_with_will(&broker, Version::Mqtt5, &name, will);
    let (mut newer, had_session) = Client::resuming(&broker, Version::Mqtt5, &name);
    assert!(had_session);
    older.lose();
    std::thread::sleep(Duration::from_millis(1500));
    newer.publish(&topic, b"back", Qos::AtLeastOnce);
    subscriber.expect_message(&topic, b"back");
}

#[test]
fn mqtt5_3_1_2_8_a_delayed_will_is_published_when_the_session_ends() {
    let broker = Broker::shared();
    let delay = properties(&[Property::WillDelayInterval(600)]);
    for expiry in [0, 1] {
        let (topic, name) = (fresh("topic"), fresh("client"));
        let mut subscriber = subscriber(&broker, Version::Mqtt5, &topic);
        let will = Will {
            topic: &topic,
            payload: b"ended",
            properties: delay.as_properties(),
            ..Will::default()
        };
        let expiry = properties(&[Property::SessionExpiryInterval(expiry)]);
        drop(Client::accepted(
            &broker,
            &Connect {
                version: Version::Mqtt5,
                client_id: &name,
                will: Some(will),
                properties: expiry.as_properties(),
                ..Connect::default()
            },
        ));
        subscriber.expect_message(&topic, b"ended");
        // A connection with Clean Start also ends the previous session, so the broker publishes the delayed will.
        drop(client_with_will(&broker, Version::Mqtt5, &name, will));
        Client::clean(&broker, Version::Mqtt5, &name).disconnect();
        subscriber.expect_message(&topic, b"ended");
    }
}

// proves: MQTT5 [MQTT-3.1.3-10]
#[test]
fn mqtt5_3_1_3_10_a_will_keeps_its_properties_in_order() {
    let broker = Broker::shared();
    let topic = fresh("topic");
    let mut subscriber = subscriber(&broker, Version::Mqtt5, &topic);
    let all = properties(&[
        Property::UserProperty("b", "1"),
        Property::PayloadFormatIndicator(true),
        Property::UserProperty("a", "2"),
        Property::ContentType("text/plain"),
        Property::MessageExpiryInterval(600),
        Property::ResponseTopic("answers"),
        Property::UserProperty("b", "1"),
        Property::CorrelationData(b"\x00\xFF"),
    ]);
    let will = Will {
        topic: &topic,
        payload: b"with properties",
        properties: all.as_properties(),
        ..Will::default()
    };
    drop(client_with_will(
        &broker,
        Version::Mqtt5,
        &fresh("client"),
        will,
    ));
    let frame = subscriber.expect_message(&topic, b"with properties");
    let properties = frame.publish().properties;
    let users: Vec<_> = properties.user_properties().collect();
    assert_eq!(users, [("b", "1"), ("a", "2"), ("b", "1")]);
    assert_eq!(properties.payload_format_indicator(), Some(true));
    assert_eq!(properties.content_type(), Some("text/plain"));
    assert_eq!(properties.response_topic(), Some("answers"));
    assert_eq!(properties.correlation_data(), Some(&b"\x00\xFF"[..]));
    let left = properties.message_expiry_interval().expect("an expiry");
    assert!((500..=600).contains(&left), "{left}");
}

#[test]
fn mqtt5_3_8_3_1_a_retained_will_keeps_retain_with_retain_as_published() {
    let broker = Broker::shared();
    let topic = fresh("topic");
    let mut client = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    let as_published = SubscriptionOptions {
        retain_as_published: true,
        ..SubscriptionOptions::default()
    };
    client.subscribe_all(&[(&topic, as_published)], Default::default());
    let will = Will {
        topic: &topic,
        payload: b"kept",
        retain: true,
        ..Will::default()
    };
    drop(client_with_will(
        &broker,
        Version::Mqtt5,
        &fresh("client"),
        will,
    ));
    assert!(client.expect_message(&topic, b"kept").publish().retain);
    client.publish_retained(&topic, b"", Qos::AtLeastOnce);
}

// proves: MQTT311 [MQTT-3.1.2-24] MQTT5 [MQTT-3.1.2-22] [MQTT-3.2.2-22]
#[test]
fn mqtt_3_1_2_24_a_silent_client_is_disconnected_after_one_and_a_half_keep_alive_intervals() {
    let broker = Broker::shared();
    for version in BOTH {
        let (topic, name) = (fresh("topic"), fresh("client"));
        let mut subscriber = subscriber(&broker, version, &topic);
        let connect = Connect {
            version,
            client_id: &name,
            clean_start: true,
            keep_alive: 1,
            will: Some(Will {
                topic: &topic,
                payload: b"silent",
                ..Will::default()
            }),
            ..Connect::default()
        };
        let (mut client, connack) = Client::request(&broker, &connect);
        assert_eq!(connack.connack().properties.server_keep_alive(), None);
        // Any packet from the client resets the broker's keep-alive timer.
        std::thread::sleep(Duration::from_millis(900));
        client.send(&Packet::Pingreq);
        let before = Instant::now();
        client.receive();
        client.expect_end(ReasonCode::KeepAliveTimeout);
        let waited = before.elapsed();
        assert!(waited >= Duration::from_millis(1400), "{waited:?}");
        subscriber.expect_message(&topic, b"silent");
    }
}

#[test]
fn mqtt5_3_2_2_3_14_a_server_keep_alive_replaces_a_longer_one() {
    let broker = Broker::start("limits.keepalive = \"30s\"", "");
    for (asked, told) in [(0, Some(30)), (31, Some(30)), (30, None), (5, None)] {
        let name = fresh("client");
        let connect = Connect {
            version: Version::Mqtt5,
            client_id: &name,
            keep_alive: asked,
            ..Connect::default()
        };
        let (_client, connack) = Client::request(&broker, &connect);
        let keep_alive = connack.connack().properties.server_keep_alive();
        assert_eq!(keep_alive, told, "asked for {asked}");
    }
}

/// A device that publishes its status: online after connecting, offline as its will.
#[derive(Clone, Copy, Debug)]
struct Device {
    version: Version,
    /// Whether the session is persistent.
    lasts: bool,
    qos: Qos,
    /// Whether the device closes its old connection before it reconnects.
    closed: bool,
    /// Whether the device publishes its status directly after CONNECT, without waiting for CONNACK.
    at_once: bool,
}

impl Device {
    fn all() -> Vec<Device> {
        let mut all = Vec::new();
        for n in 0..32_u8 {
            let bit = |at: u8| n >> at & 1 == 1;
            all.push(Device {
                version: BOTH[usize::from(bit(0))],
                lasts: bit(1),
                qos: if bit(2) {
                    Qos::AtLeastOnce
                } else {
                    Qos::AtMostOnce
                },
                closed: bit(3),
                at_once: bit(4),
            });
        }
        all
    }

    /// Connects the device, and publishes that it is online.
    fn come(self, broker: &Broker, name: &str) -> Client {
        let expiry = properties(&[Property::SessionExpiryInterval(300)]);
        let connect = Connect {
            version: self.version,
            client_id: name,
            clean_start: !self.lasts,
            will: Some(Will {
                topic: "state",
                payload: b"offline",
                qos: self.qos,
                ..Will::default()
            }),
            properties: if self.lasts && self.version.has_properties() {
                expiry.as_properties()
            } else {
                Default::default()
            },
            ..Connect::default()
        };
        let online = Publish {
            topic: "state",
            payload: b"online",
            qos: self.qos,
            packet_id: (self.qos != Qos::AtMostOnce).then(|| id(1)),
            ..Publish::default()
        };
        let mut client = Client::open(broker, self.version);
        let mut bytes = Vec::new();
        encode(&Packet::Connect(connect), self.version, &mut bytes).expect("it has an encoding");
        if self.at_once {
            encode(&Packet::Publish(online), self.version, &mut bytes).expect("it has an encoding");
        }
        client.send_bytes(&bytes);
        assert_eq!(client.receive().connack().reason, ReasonCode::Success);
        if !self.at_once {
            client.send(&Packet::Publish(online));
        }
        client
    }
}

#[test]
fn mqtt_3_1_4_3_the_will_of_the_old_connection_precedes_messages_of_the_new_one() {
    let broker = Broker::start("workers = 4", "");
    // Each worker serves two subscribers, one of them with a persistent session.
    let mut subscribers: Vec<_> = (0..8)
        .map(|n| match n / 4 {
            0 => Client::clean(&broker, Version::Mqtt5, &fresh("clean")),
            _ => Client::resuming(&broker, Version::Mqtt5, &fresh("lasting")).0,
        })
        .collect();
    for subscriber in &mut subscribers {
        subscriber.subscribe("state", Qos::AtLeastOnce);
    }
    for device in Device::all() {
        for _ in 0..scaled(10) {
            let name = fresh("device");
            let first = device.come(&broker, &name);
            let kept = (!device.closed).then_some(first);
            let second = device.come(&broker, &name);
            for subscriber in &mut subscribers {
                for state in [&b"online"[..], b"offline", b"online"] {
                    let frame = subscriber.receive();
                    let publish = frame.publish();
                    assert_eq!(publish.payload, state, "{device:?}");
                    if let Some(packet_id) = publish.packet_id {
                        subscriber.puback(packet_id);
                    }
                }
            }
            drop(kept);
            second.disconnect();
        }
    }
}
