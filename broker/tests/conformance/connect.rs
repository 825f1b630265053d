//! CONNECT and CONNACK: sections 3.1 and 3.2 of MQTT 3.1.1 and MQTT 5.

use dunlin_codec::{Connect, Packet, Publish, Qos, ReasonCode, Version, encode};
use dunlin_testkit::{BOTH, Client, fresh, id};

use crate::broker::Broker;

// proves: MQTT311 [MQTT-3.1.4-4] [MQTT-3.2.0-1]
// proves: MQTT5 [MQTT-3.1.4-5] [MQTT-3.2.0-1] [MQTT-3.2.0-2] [MQTT-3.2.2-1]
#[test]
fn mqtt_3_1_4_connack_is_the_first_packet_and_sent_once() {
    let broker = Broker::shared();
    for version in BOTH {
        let mut client = Client::open(&broker, version);
        let name = fresh("client");
        let connect = Connect {
            version,
            client_id: &name,
            clean_start: true,
            ..Connect::default()
        };
        // A client may send packets directly after CONNECT, without waiting for the CONNACK. The broker processes them
        // afterwards.
        client.send(&Packet::Connect(connect));
        client.send(&Packet::Pingreq);
        let connack = client.receive();
        assert_eq!(connack.connack().reason, ReasonCode::Success);
        assert!(!connack.connack().session_present);
        assert_eq!(connack.bytes()[2], 0);
        assert_eq!(client.receive().packet(), Packet::Pingresp);
        client.ping();
    }
}

// proves: MQTT311 [MQTT-3.1.0-1] MQTT5 [MQTT-3.1.0-1] [MQTT-3.14.0-1]
#[test]
fn mqtt_3_1_0_1_a_first_packet_other_than_connect_closes_the_connection() {
    let broker = Broker::shared();
    let first_packets: [&[u8]; 6] = [
        b"\xC0\x00",
        b"\x30\x04\x00\x01ax",
        b"\x82\x06\x00\x01\x00\x01a\x00",
        b"\xE0\x00",
        b"\x20\x02\x00\x00",
        b"\x40\x02\x00\x01",
    ];
    for packet in first_packets {
        for version in BOTH {
            let mut client = Client::open(&broker, version);
            client.send_bytes(packet);
            client.expect_close();
        }
    }
}

// proves: MQTT311 [MQTT-3.1.0-2] MQTT5 [MQTT-3.1.0-2]
#[test]
fn mqtt_3_1_0_2_a_second_connect_closes_the_connection() {
    let broker = Broker::shared();
    for version in BOTH {
        let name = fresh("client");
        let mut client = Client::clean(&broker, version, &name);
        client.send(&Packet::Connect(Connect {
            version,
            client_id: &name,
            clean_start: true,
            ..Connect::default()
        }));
        client.expect_end(ReasonCode::ProtocolError);
    }
}

// proves: MQTT311 [MQTT-3.1.2-1] MQTT5 [MQTT-3.1.2-1]
#[test]
fn mqtt_3_1_2_1_a_wrong_protocol_name_closes_the_connection() {
    let broker = Broker::shared();
    for name in ["MQIsdp", "mqtt", "MQTt", "HTTP", ""] {
        for level in [4, 5] {
            let mut client = Client::open(&broker, Version::Mqtt311);
            let mut body = vec![0, name.len() as u8];
            body.extend_from_slice(name.as_bytes());
            body.extend_from_slice(&[level, 2, 0, 0]);
            body.extend_from_slice(if level == 5 { &[0, 0, 0] } else { &[0, 0] });
            client.send_bytes(&[0x10, body.len() as u8]);
            client.send_bytes(&body);
            let refused = client.next();
            if let Some(refused) = refused {
                let reason = refused.connack().reason;
                assert_eq!(reason, ReasonCode::UnsupportedProtocolVersion);
                client.expect_close();
            }
        }
    }
}

// proves: MQTT311 [MQTT-3.1.2-2] [MQTT-3.2.2-4] [MQTT-3.2.2-5]
// proves: MQTT5 [MQTT-3.1.2-2] [MQTT-3.2.2-6] [MQTT-3.2.2-7]
#[test]
fn mqtt_3_1_2_2_an_unsupported_protocol_version_is_refused_with_its_reason_code() {
    let broker = Broker::shared();
    for level in [0, 1, 2, 3, 6, 255_u8] {
        let mut client = Client::open(&broker, Version::Mqtt311);
        client.send_bytes(b"\x10\x0D\x00\x04MQTT");
        client.send_bytes(&[level]);
        client.send_bytes(b"\x02\x00\x00\x00\x01a");
        assert_eq!(client.receive().bytes(), b"\x20\x02\x00\x01");
        client.expect_close();
    }
}

#[test]
fn mqtt31_is_supported() {
    let broker = Broker::shared();
    let topic = fresh("topic");
    let mut client = Client::clean(&broker, Version::Mqtt31, &fresh("client"));
    client.subscribe(&topic, Qos::ExactlyOnce);
    let mut publisher = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    for qos in [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce] {
        publisher.publish(&topic, b"hi", qos);
        assert_eq!(client.expect_message(&topic, b"hi").publish().qos, qos);
    }
    client.unsubscribe(&[&topic]);
    client.ping();
    client.disconnect();
}

/// Encodes a CONNECT with any flags and payload, to leave out or add fields.
fn raw_connect(version: Version, flags: u8, payload: &[u8]) -> Vec<u8> {
    let mut body = b"\x00\x04MQTT".to_vec();
    body.extend_from_slice(&[version.protocol_level(), flags, 0, 60]);
    if version.has_properties() {
        body.push(0);
    }
    body.extend_from_slice(payload);
    let mut packet = vec![0x10, body.len() as u8];
    packet.append(&mut body);
    packet
}

/// Checks that the broker refuses a malformed CONNECT with these flags and this payload. With MQTT 5 it must send the
/// reason, but MQTT 3.1.1 has no return code for it.
fn refused_as_malformed(broker: &Broker, version: Version, flags: u8, payload: &[u8]) {
    let mut client = Client::open(broker, version);
    client.send_bytes(&raw_connect(version, flags, payload));
    if version.has_reason_codes() {
        let connack = client.receive();
        let (flags, payload) = (format!("{flags:08b}"), payload);
        let reason = connack.connack().reason;
        assert_eq!(reason, ReasonCode::MalformedPacket, "{flags} {payload:?}");
    }
    client.expect_close();
}

// proves: MQTT311 [MQTT-3.1.2-3] [MQTT-3.1.2-11] [MQTT-3.1.2-13] [MQTT-3.1.2-14] [MQTT-3.1.2-15]
// proves: MQTT311 [MQTT-3.1.4-1] [MQTT-3.2.2-6]
// proves: MQTT5 [MQTT-3.1.2-3] [MQTT-3.1.2-11] [MQTT-3.1.2-12] [MQTT-3.1.2-13] [MQTT-3.1.4-1]
#[test]
fn mqtt_3_1_2_3_contradictory_flags_close_the_connection() {
    let broker = Broker::shared();
    for version in BOTH {
        let (reserved, will_qos_1, will_qos_2, will_retain) = (0x01, 0x08, 0x10, 0x20);
        for flag in [reserved, will_qos_1, will_qos_2, will_retain] {
            refused_as_malformed(&broker, version, 0x02 | flag, b"\x00\x01a");
        }
        let will_qos_3: &[u8] = match version {
            Version::Mqtt5 => b"\x00\x01a\x00\x00\x01t\x00\x01p",
            _ => b"\x00\x01a\x00\x01t\x00\x01p",
        };
        refused_as_malformed(&broker, version, 0x02 | 0x1C, will_qos_3);
    }
}

// proves: MQTT311 [MQTT-3.1.2-9] [MQTT-3.1.2-11] [MQTT-3.1.2-18] [MQTT-3.1.2-19] [MQTT-3.1.2-20]
// proves: MQTT311 [MQTT-3.1.2-21] [MQTT-3.1.3-1] [MQTT-3.1.3-3]
// proves: MQTT5 [MQTT-3.1.2-9] [MQTT-3.1.2-16] [MQTT-3.1.2-17] [MQTT-3.1.2-18] [MQTT-3.1.2-19]
// proves: MQTT5 [MQTT-3.1.3-1] [MQTT-3.1.3-3]
#[test]
fn mqtt_3_1_3_1_the_payload_must_match_the_flags() {
    let broker = Broker::shared();
    for version in BOTH {
        let (will, password, user) = (0x04, 0x40, 0x80);
        // The payload of CONNECT lacks the client ID, or a field that the flags announce.
        refused_as_malformed(&broker, version, 0x02, b"");
        refused_as_malformed(&broker, version, 0x02 | will, b"\x00\x01a");
        refused_as_malformed(&broker, version, 0x02 | user, b"\x00\x01a");
        refused_as_malformed(
            &broker,
            version,
            0x02 | user | password,
            b"\x00\x01a\x00\x01u",
        );
        // The payload of CONNECT contains fields that the flags don't announce.
        refused_as_malformed(&broker, version, 0x02, b"\x00\x01a\x00\x01u");
        refused_as_malformed(
            &broker,
            version,
            0x02 | user,
            b"\x00\x01a\x00\x01u\x00\x01p",
        );
    }
}

// proves: MQTT311 [MQTT-3.1.2-22]
#[test]
fn mqtt311_3_1_2_22_a_password_without_user_name_closes_the_connection() {
    let broker = Broker::shared();
    refused_as_malformed(&broker, Version::Mqtt311, 0x42, b"\x00\x01a\x00\x01p");
}

// proves: MQTT311 [MQTT-3.1.3-4] [MQTT-3.1.3-10] [MQTT-3.1.3-11] [MQTT-1.5.3-1] [MQTT-1.5.3-2]
// proves: MQTT5 [MQTT-3.1.3-4] [MQTT-3.1.3-11] [MQTT-3.1.3-12] [MQTT-1.5.4-1] [MQTT-1.5.4-2]
#[test]
fn mqtt_3_1_3_4_client_id_will_topic_and_user_name_must_be_utf_8() {
    let broker = Broker::shared();
    let bad_strings: [&[u8]; 6] = [
        b"\xFF",
        b"\xC0\x80",         // overlong encoding of U+0000
        b"\xED\xA0\x80",     // U+D800
        b"\xED\xBF\xBF",     // U+DFFF
        b"\xF4\x90\x80\x80", // above U+10FFFF
        b"a\x00b",           // U+0000
    ];
    for version in BOTH {
        for bad in bad_strings {
            let string = [&[0, bad.len() as u8], bad].concat();
            refused_as_malformed(&broker, version, 0x02, &string);
            let user = [b"\x00\x01a", &string[..]].concat();
            refused_as_malformed(&broker, version, 0x82, &user);
            let properties: &[u8] = if version.has_properties() { b"\0" } else { b"" };
            let will = [b"\x00\x01a", properties, &string, b"\x00\x01p"].concat();
            refused_as_malformed(&broker, version, 0x06, &will);
        }
    }
}

// proves: MQTT311 [MQTT-3.1.3-5] MQTT5 [MQTT-3.1.3-5]
#[test]
fn mqtt_3_1_3_5_client_ids_of_letters_and_digits_are_accepted() {
    let broker = Broker::shared();
    let ids = [
        "0",
        "0123456789abcdefghijklm",
        "nopqrstuvwxyzABCDEFGHIJ",
        "KLMNOPQRSTUVWXYZ",
    ];
    for version in BOTH {
        for client_id in ids {
            Client::clean(&broker, version, client_id).disconnect();
        }
        let long = fresh("client ids may be long, hold spaces, / + # and åβ語");
        Client::clean(&broker, version, &long).disconnect();
        Client::clean(&broker, version, &fresh(&"x".repeat(1000))).disconnect();
    }
}

// proves: MQTT311 [MQTT-3.1.3-6]
#[test]
fn mqtt311_3_1_3_6_clients_without_id_get_separate_sessions() {
    let broker = Broker::shared();
    let mut one = Client::clean(&broker, Version::Mqtt311, "");
    let mut other = Client::clean(&broker, Version::Mqtt311, "");
    one.ping();
    other.ping();
}

// proves: MQTT311 [MQTT-3.1.3-8] [MQTT-3.1.3-9]
#[test]
fn mqtt311_3_1_3_8_an_empty_client_id_needs_a_clean_session() {
    let broker = Broker::shared();
    let connect = Connect {
        version: Version::Mqtt311,
        ..Connect::default()
    };
    let (mut client, connack) = Client::request(&broker, &connect);
    assert_eq!(connack.bytes(), b"\x20\x02\x00\x02");
    client.expect_close();
}

// proves: MQTT5 [MQTT-3.1.3-6] [MQTT-3.1.3-7] [MQTT-3.2.2-16]
#[test]
fn mqtt5_3_1_3_6_a_client_without_id_gets_a_unique_one() {
    let broker = Broker::shared();
    let assigned = |clean_start| {
        let connect = Connect {
            version: Version::Mqtt5,
            clean_start,
            ..Connect::default()
        };
        let (client, connack) = Client::request(&broker, &connect);
        let connack = connack.connack();
        assert_eq!(connack.reason, ReasonCode::Success);
        assert!(!connack.session_present);
        let assigned = connack.properties.assigned_client_identifier();
        (client, assigned.expect("an id").to_owned())
    };
    let (mut one, first) = assigned(true);
    let (mut other, second) = assigned(false);
    assert!(!first.is_empty() && first != second);
    one.ping();
    other.ping();
    // A client ID that the broker has assigned works like any other: a connection with the same ID takes over the
    // session.
    Client::clean(&broker, Version::Mqtt5, &first).ping();
    one.expect_end(ReasonCode::SessionTakenOver);
    // A client that sends a client ID gets no assigned one.
    let name = fresh("client");
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: &name,
        ..Connect::default()
    };
    let (_, connack) = Client::request(&broker, &connect);
    let assigned = connack.connack().properties.assigned_client_identifier();
    assert_eq!(assigned, None);
}

// proves: MQTT311 [MQTT-3.1.3-9] MQTT5 [MQTT-3.1.3-8]
#[test]
fn mqtt_3_1_3_9_a_rejected_client_id_is_refused_with_its_reason_code() {
    let broker = Broker::start("access.allow_zero_length_clientid = false", "");
    for version in BOTH {
        let connect = Connect {
            version,
            clean_start: true,
            ..Connect::default()
        };
        let (mut client, connack) = Client::request(&broker, &connect);
        let reason = connack.connack().reason;
        assert_eq!(reason, ReasonCode::ClientIdentifierNotValid);
        client.expect_close();
    }
}

// proves: MQTT311 [MQTT-3.1.4-5] MQTT5 [MQTT-3.1.4-6]
#[test]
fn mqtt_3_1_4_5_packets_after_a_refused_connect_are_ignored() {
    let broker = Broker::start("access.allow_zero_length_clientid = false", "");
    for version in BOTH {
        let mut reader = Client::clean(&broker, version, &fresh("client"));
        reader.subscribe("topic", Qos::AtLeastOnce);
        let mut client = Client::open(&broker, version);
        let mut bytes = Vec::new();
        let connect = Packet::Connect(Connect {
            version,
            clean_start: true,
            ..Connect::default()
        });
        let publish = Packet::Publish(Publish {
            topic: "topic",
            payload: b"refused",
            qos: Qos::AtLeastOnce,
            packet_id: Some(id(1)),
            ..Publish::default()
        });
        for packet in [connect, publish] {
            encode(&packet, version, &mut bytes).expect("it has an encoding");
        }
        client.send_bytes(&bytes);
        let reason = client.receive().connack().reason;
        assert_eq!(reason, ReasonCode::ClientIdentifierNotValid);
        client.expect_close();
        reader.publish("topic", b"after", Qos::AtLeastOnce);
        reader.expect_message("topic", b"after");
    }
}

// proves: MQTT5 [MQTT-3.1.4-2] [MQTT-3.2.2-8]
#[test]
fn mqtt_3_1_4_2_an_unauthorized_client_gets_a_reason_code_and_is_disconnected() {
    let broker = Broker::start("access.allow_anonymous = false", "");
    for version in BOTH {
        let anonymous = Connect {
            version,
            client_id: "client",
            clean_start: true,
            ..Connect::default()
        };
        let stranger = Connect {
            username: Some("stranger"),
            password: Some(b"secret"),
            ..anonymous
        };
        for connect in [anonymous, stranger] {
            let (mut client, connack) = Client::request(&broker, &connect);
            let reason = connack.connack().reason;
            let refused = [ReasonCode::NotAuthorized, ReasonCode::BadUserNameOrPassword];
            assert!(refused.contains(&reason), "{reason:?}");
            client.expect_close();
        }
    }
}

// proves: MQTT311 [MQTT-4.8.0-1] MQTT5 [MQTT-4.13.1-1] [MQTT-4.13.2-1]
#[test]
fn mqtt_4_13_duplicate_unknown_and_misplaced_properties_are_refused() {
    let broker = Broker::shared();
    let (malformed, protocol) = (ReasonCode::MalformedPacket, ReasonCode::ProtocolError);
    let cases: [(&[u8], ReasonCode); 7] = [
        (b"\x11\x00\x00\x00\x01\x11\x00\x00\x00\x01", protocol), // Session Expiry Interval twice
        (b"\x21\x00\x00", protocol),                             // Receive Maximum 0
        (b"\x27\x00\x00\x00\x00", protocol),                     // Maximum Packet Size 0
        (b"\x17\x02", protocol),                                 // Request Problem Information 2
        (b"\x16\x00\x01d", protocol),                            // Authentication Data alone
        (b"\x12\x00\x01c", malformed), // Assigned Client Identifier, only for CONNACK
        (b"\x7F", malformed),          // unknown property
    ];
    for (bytes, reason) in cases {
        let mut body = b"\x00\x04MQTT\x05\x02\x00\x00".to_vec();
        body.push(bytes.len() as u8);
        body.extend_from_slice(bytes);
        body.extend_from_slice(b"\x00\x01a");
        let mut client = Client::open(&broker, Version::Mqtt5);
        client.send_bytes(&[0x10, body.len() as u8]);
        client.send_bytes(&body);
        assert_eq!(client.receive().connack().reason, reason, "{bytes:02x?}");
        client.expect_close();
    }
}
