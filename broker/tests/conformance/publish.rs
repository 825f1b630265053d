//! PUBLISH and its acknowledgements: section 3.3 of MQTT 3.1.1 and MQTT 5.

use dunlin_codec::{
    Connect, Packet, Properties, Property, Publish, Qos, ReasonCode, SubscriptionOptions, Version,
};
use dunlin_testkit::{BOTH, Client, fresh, id, properties};

use crate::broker::Broker;

pub const ALL: [Qos; 3] = [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce];

// proves: MQTT311 [MQTT-3.3.4-1] [MQTT-4.3.1-1] [MQTT-4.3.2-1] [MQTT-4.3.2-2] [MQTT-4.3.3-1]
// proves: MQTT311 [MQTT-2.3.1-1] [MQTT-2.3.1-5] [MQTT-2.3.1-6] [MQTT-3.3.1-2] [MQTT-3.8.4-6]
// proves: MQTT5 [MQTT-3.3.4-1] [MQTT-4.3.1-1] [MQTT-4.3.2-1] [MQTT-4.3.2-2] [MQTT-4.3.2-4]
// proves: MQTT5 [MQTT-4.3.3-1] [MQTT-4.3.3-2] [MQTT-4.3.3-4] [MQTT-4.3.3-8] [MQTT-4.3.3-11]
// proves: MQTT5 [MQTT-2.2.1-2] [MQTT-2.2.1-4] [MQTT-2.2.1-5] [MQTT-3.3.1-2] [MQTT-3.8.4-8]
// proves: MQTT5 [MQTT-2.2.2-1]
#[test]
fn mqtt_3_3_4_every_qos_has_its_acknowledgements_on_both_sides() {
    let broker = Broker::shared();
    for version in BOTH {
        for published in ALL {
            for granted in ALL {
                let topic = fresh("topic");
                let mut subscriber = Client::clean(&broker, version, &fresh("client"));
                subscriber.subscribe(&topic, granted);
                let mut publisher = Client::clean(&broker, version, &fresh("client"));
                // `Client::publish` also checks the packet IDs of the acknowledgements.
                publisher.publish(&topic, b"payload", published);
                let frame = subscriber.expect_message(&topic, b"payload");
                let publish = frame.publish();
                assert_eq!(publish.qos, published.min(granted));
                assert_eq!(publish.packet_id.is_some(), publish.qos != Qos::AtMostOnce);
                assert!(!publish.dup && !publish.retain && publish.properties.is_empty());
                subscriber.ping();
            }
        }
    }
}

// proves: MQTT311 [MQTT-2.3.1-1] MQTT5 [MQTT-2.2.1-3]
#[test]
fn mqtt_2_2_1_3_packet_id_0_closes_the_connection() {
    let broker = Broker::shared();
    for version in BOTH {
        let v5 = version.has_properties();
        let packets: [&[u8]; 7] = [
            b"\x32\x06\x00\x01t\x00\x00x",
            b"\x34\x06\x00\x01t\x00\x00x",
            if v5 {
                b"\x82\x07\x00\x00\x00\x00\x01t\x00"
            } else {
                b"\x82\x06\x00\x00\x00\x01t\x00"
            },
            if v5 {
                b"\xA2\x06\x00\x00\x00\x00\x01t"
            } else {
                b"\xA2\x05\x00\x00\x00\x01t"
            },
            b"\x40\x02\x00\x00",
            b"\x62\x02\x00\x00",
            b"\x70\x02\x00\x00",
        ];
        for packet in packets {
            let mut client = Client::clean(&broker, version, &fresh("client"));
            client.send_bytes(packet);
            client.expect_end(ReasonCode::ProtocolError);
        }
    }
}

// proves: MQTT311 [MQTT-3.3.1-3] MQTT5 [MQTT-3.3.1-3] [MQTT-4.3.2-5]
#[test]
fn mqtt_3_3_1_3_dup_of_a_publisher_is_not_forwarded() {
    let broker = Broker::shared();
    for version in BOTH {
        let topic = fresh("topic");
        let mut subscriber = Client::clean(&broker, version, &fresh("client"));
        subscriber.subscribe(&topic, Qos::AtLeastOnce);
        let mut publisher = Client::clean(&broker, version, &fresh("client"));
        // After PUBACK, a PUBLISH with the same packet ID is a new message, even with DUP.
        for dup in [false, true, true] {
            publisher.send(&Packet::Publish(Publish {
                topic: &topic,
                payload: b"again",
                qos: Qos::AtLeastOnce,
                dup,
                packet_id: Some(id(9)),
                ..Publish::default()
            }));
            assert_eq!(publisher.receive().puback().0, 9);
            let frame = subscriber.expect_message(&topic, b"again");
            assert!(!frame.publish().dup);
        }
    }
}

// proves: MQTT311 [MQTT-3.3.1-4] [MQTT-3.3.1-2] MQTT5 [MQTT-3.3.1-4] [MQTT-3.3.1-2]
#[test]
fn mqtt_3_3_1_4_qos_3_and_dup_at_qos_0_close_the_connection() {
    let broker = Broker::shared();
    for version in BOTH {
        let mut client = Client::clean(&broker, version, &fresh("client"));
        client.send_bytes(b"\x36\x06\x00\x01t\x00\x01\x00");
        client.expect_end(ReasonCode::MalformedPacket);
        let mut client = Client::clean(&broker, version, &fresh("client"));
        client.send_bytes(b"\x38\x04\x00\x01t\x00");
        client.expect_end(ReasonCode::ProtocolError);
    }
}

// proves: MQTT311 [MQTT-3.3.2-1] [MQTT-3.3.2-2] [MQTT-4.7.1-1] [MQTT-4.7.3-1] [MQTT-4.7.3-2]
// proves: MQTT311 [MQTT-1.5.3-1] [MQTT-1.5.3-2]
// proves: MQTT5 [MQTT-3.3.2-1] [MQTT-3.3.2-2] [MQTT-4.7.0-1] [MQTT-4.7.3-1] [MQTT-4.7.3-2]
// proves: MQTT5 [MQTT-1.5.4-1] [MQTT-1.5.4-2]
#[test]
fn mqtt_3_3_2_2_an_invalid_topic_name_closes_the_connection() {
    let broker = Broker::shared();
    for version in BOTH {
        let names: [&[u8]; 9] = [
            b"+",
            b"#",
            b"a/+",
            b"a/#",
            b"a+b",
            b"",
            b"a\x00b",
            b"\xFF",
            b"\xED\xA0\x80",
        ];
        for name in names {
            let properties: &[u8] = if version.has_properties() { b"\0" } else { b"" };
            let body = [&[0, name.len() as u8], name, properties, b"payload"].concat();
            let mut client = Client::clean(&broker, version, &fresh("client"));
            client.send_bytes(&[0x30, body.len() as u8]);
            client.send_bytes(&body);
            // MQTT 5 allows an empty topic only with a topic alias.
            client.expect_end(match name {
                b"" => ReasonCode::ProtocolError,
                _ => ReasonCode::MalformedPacket,
            });
        }
    }
}

// proves: MQTT311 [MQTT-1.5.3-3] [MQTT-4.7.3-4] [MQTT-3.3.2-3]
// proves: MQTT5 [MQTT-1.5.4-3] [MQTT-4.7.3-4] [MQTT-3.3.2-3]
#[test]
fn mqtt_4_7_3_4_topics_are_matched_byte_by_byte() {
    let broker = Broker::shared();
    for version in BOTH {
        let name = fresh("topic");
        let pairs = [
            ("\u{FEFF}a", "a"),
            ("\u{E9}", "e\u{301}"), // é as one character, and as e with an accent
            ("A", "a"),
            ("a/", "a"),
            ("/a", "a"),
            ("a//b", "a/b"),
            ("a b", "ab"),
            ("\u{1F980}", "?"),
        ];
        let mut publisher = Client::clean(&broker, version, &fresh("client"));
        for (subscribed, other) in pairs {
            let (subscribed, other) = (format!("{name}/{subscribed}"), format!("{name}/{other}"));
            for (filter, not_this, this) in [
                (&subscribed, &other, &subscribed),
                (&other, &subscribed, &other),
            ] {
                let mut client = Client::clean(&broker, version, &fresh("client"));
                client.subscribe(filter, Qos::AtLeastOnce);
                publisher.publish(not_this, b"no", Qos::AtLeastOnce);
                publisher.publish(this, b"yes", Qos::AtLeastOnce);
                client.expect_message(this, b"yes");
            }
        }
    }
}

// proves: MQTT311 [MQTT-4.7.3-3] MQTT5 [MQTT-4.7.3-3]
#[test]
fn mqtt_4_7_3_3_topics_may_be_long() {
    let broker = Broker::start(
        "limits.topic_length = 65535\nlimits.packet_size = \"1 MiB\"",
        "",
    );
    for version in BOTH {
        let topic = "t".repeat(65_535);
        let mut client = Client::clean(&broker, version, &fresh("client"));
        client.subscribe(&topic, Qos::AtLeastOnce);
        let mut publisher = Client::clean(&broker, version, &fresh("client"));
        publisher.publish(&topic, b"far", Qos::AtLeastOnce);
        client.expect_message(&topic, b"far");
    }
}

// proves: MQTT311 [MQTT-3.3.5-2]
#[test]
fn mqtt_3_3_5_2_an_unauthorized_publish_is_acknowledged_and_dropped() {
    let broker = Broker::start("access.acl_file = \"acl\"", "");
    for version in BOTH {
        let mut reader = Client::clean(&broker, version, &fresh("client"));
        reader.subscribe("#", Qos::AtLeastOnce);
        let mut client = Client::clean(&broker, version, &fresh("client"));
        for (number, qos) in [(1, Qos::AtLeastOnce), (2, Qos::ExactlyOnce)] {
            client.send(&Packet::Publish(Publish {
                topic: "forbidden",
                qos,
                packet_id: Some(id(number)),
                ..Publish::default()
            }));
            let refused = if version.has_reason_codes() {
                ReasonCode::NotAuthorized
            } else {
                ReasonCode::Success
            };
            let frame = client.receive();
            match qos {
                Qos::AtLeastOnce => assert_eq!(frame.puback(), (number, refused)),
                _ => assert_eq!(frame.pubrec(), (number, refused)),
            }
        }
        if !version.has_reason_codes() {
            client.pubrel(id(2));
            assert_eq!(client.receive().pubcomp().0, 2);
        }
        client.publish("allowed", b"", Qos::AtLeastOnce);
        reader.expect_message("allowed", b"");
    }
}

// proves: MQTT5 [MQTT-3.4.2-1] [MQTT-3.5.2-1]
#[test]
fn mqtt5_3_4_2_1_a_publisher_learns_that_there_are_no_subscribers() {
    let broker = Broker::shared();
    let mut client = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    let topic = fresh("topic");
    for (qos, number) in [(Qos::AtLeastOnce, 1), (Qos::ExactlyOnce, 2)] {
        client.send(&Packet::Publish(Publish {
            topic: &topic,
            qos,
            packet_id: Some(id(number)),
            ..Publish::default()
        }));
        let expected = (number, ReasonCode::NoMatchingSubscribers);
        let frame = client.receive();
        match qos {
            Qos::AtLeastOnce => assert_eq!(frame.puback(), expected),
            _ => assert_eq!(frame.pubrec(), expected),
        }
    }
    // The PUBREC with the reason code No matching subscribers is no error, so the QoS 2 exchange continues.
    client.pubrel(id(2));
    assert_eq!(client.receive().pubcomp(), (2, ReasonCode::Success));
}

// proves: MQTT5 [MQTT-3.1.2-24] [MQTT-3.1.2-25]
#[test]
fn mqtt5_3_1_2_25_a_message_too_large_for_a_client_is_dropped_for_it_alone() {
    let broker = Broker::shared();
    let (name, topic) = (fresh("client"), fresh("topic"));
    let small = std::num::NonZeroU32::new(100).expect("not zero");
    let takes = properties(&[Property::MaximumPacketSize(small)]);
    let mut client = Client::accepted(
        &broker,
        &Connect {
            version: Version::Mqtt5,
            client_id: &name,
            properties: takes.as_properties(),
            ..Connect::default()
        },
    );
    client.subscribe(&topic, Qos::ExactlyOnce);
    let mut other = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    other.subscribe(&topic, Qos::ExactlyOnce);
    let mut publisher = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    for qos in ALL {
        publisher.publish(&topic, &[b'x'; 100], qos);
        publisher.publish(&topic, b"small", qos);
        client.expect_message(&topic, b"small");
        other.expect_message(&topic, &[b'x'; 100]);
        other.expect_message(&topic, b"small");
    }
}

// proves: MQTT5 [MQTT-3.2.2-15]
#[test]
fn mqtt5_3_2_2_15_a_packet_above_the_servers_maximum_size_closes_the_connection() {
    let broker = Broker::start("limits.packet_size = \"1 KiB\"", "");
    for version in BOTH {
        let name = fresh("client");
        let connect = Connect {
            version,
            client_id: &name,
            clean_start: true,
            ..Connect::default()
        };
        let (mut client, connack) = Client::request(&broker, &connect);
        if version.has_properties() {
            let maximum = connack.connack().properties.maximum_packet_size();
            assert_eq!(maximum.map(std::num::NonZeroU32::get), Some(1024));
        }
        // This PUBLISH has 1,024 bytes, the maximum that the broker accepts: 3 for the fixed header, 3 or 4 for the
        // topic and the length of the properties, and the payload.
        let rest = 1024 - 3 - 3 - usize::from(version.has_properties());
        client.publish("t", &vec![0; rest], Qos::AtMostOnce);
        client.send(&Packet::Publish(Publish {
            topic: "t",
            payload: &vec![0; rest + 1],
            ..Publish::default()
        }));
        client.expect_end(ReasonCode::PacketTooLarge);
    }
}

// proves: MQTT5 [MQTT-3.1.2-29] [MQTT-3.4.2-2] [MQTT-3.4.2-3] [MQTT-3.5.2-2] [MQTT-3.5.2-3]
// proves: MQTT5 [MQTT-3.6.2-2] [MQTT-3.6.2-3] [MQTT-3.7.2-2] [MQTT-3.7.2-3] [MQTT-3.9.2-1]
// proves: MQTT5 [MQTT-3.9.2-2] [MQTT-3.11.2-1] [MQTT-3.11.2-2]
#[test]
fn mqtt5_3_1_2_29_problem_information_is_omitted_on_request() {
    let broker = Broker::start("access.acl_file = \"acl\"", "");
    let name = fresh("client");
    let declined = properties(&[Property::RequestProblemInformation(false)]);
    let mut client = Client::accepted(
        &broker,
        &Connect {
            version: Version::Mqtt5,
            client_id: &name,
            properties: declined.as_properties(),
            ..Connect::default()
        },
    );
    let empty = |properties: Properties<'_>| assert!(properties.is_empty(), "{properties:?}");
    for (qos, number) in [(Qos::AtLeastOnce, 1), (Qos::ExactlyOnce, 2)] {
        client.send(&Packet::Publish(Publish {
            topic: "forbidden",
            qos,
            packet_id: Some(id(number)),
            ..Publish::default()
        }));
    }
    client.pubrel(id(77));
    client.pubrec(id(77));
    for _ in 0..4 {
        match client.receive().packet() {
            Packet::Puback(ack) | Packet::Pubrec(ack) => {
                assert_eq!(ack.reason, ReasonCode::NotAuthorized);
                empty(ack.properties);
            }
            Packet::Pubcomp(ack) | Packet::Pubrel(ack) => {
                assert_eq!(ack.reason, ReasonCode::PacketIdentifierNotFound);
                empty(ack.properties);
            }
            other => panic!("{other:?}"),
        }
    }
    let options = SubscriptionOptions::default();
    client.send_bytes(b"\x82\x07\x00\x09\x00\x00\x01+\x00");
    empty(client.receive().suback().properties);
    client.send_bytes(b"\xA2\x06\x00\x09\x00\x00\x01x");
    empty(client.receive().unsuback().properties);
    client.subscribe_all(&[("x", options)], Properties::EMPTY);
}
