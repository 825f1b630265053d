//! Refusals name the setting of their limit, in the log and in Reason Strings.

use dunlin_codec::{Connect, Packet, Property, Publish, Qos, ReasonCode, Version, Will};
use dunlin_testkit::{Client, Daemon, LISTENER, id, properties};

fn connect(client_id: &str) -> Connect<'_> {
    Connect {
        version: Version::Mqtt5,
        client_id,
        clean_start: true,
        username: Some("ada"),
        ..Connect::default()
    }
}

fn message<'a>(topic: &'a str, payload: &'a [u8], qos: Qos) -> Publish<'a> {
    Publish {
        topic,
        payload,
        qos,
        packet_id: Some(id(1)),
        ..Publish::default()
    }
}

/// Returns the Reason String of the next packet, which must be a refusal, or "" if the string is missing.
fn reason_string(client: &mut Client) -> String {
    let frame = client.receive();
    let properties = match frame.packet() {
        Packet::Puback(ack) | Packet::Pubrec(ack) if ack.reason.is_error() => ack.properties,
        Packet::Suback(suback) => suback.properties,
        Packet::Disconnect(disconnect) => disconnect.properties,
        other => panic!("{other:?}"),
    };
    properties.reason_string().unwrap_or_default().to_owned()
}

#[test]
fn acknowledgements_name_the_limit_if_the_client_accepts_it() {
    let daemon = Daemon::with("limits.payload_size = 4\nlimits.topic_levels = 4\n");
    let small = Property::MaximumPacketSize(44.try_into().expect("not zero"));
    for (property, is_named) in [
        (Property::RequestProblemInformation(true), true),
        (Property::RequestProblemInformation(false), false),
        (small, false),
    ] {
        let properties = properties(&[property]);
        let mut client = daemon.client_with(&Connect {
            properties: properties.as_properties(),
            ..connect("c")
        });
        // A refusal frees the packet ID, so the second QoS 2 message is not a duplicate.
        for qos in [Qos::AtLeastOnce, Qos::ExactlyOnce, Qos::ExactlyOnce] {
            client.send(&Packet::Publish(message("t", b"too long", qos)));
            assert_eq!(
                reason_string(&mut client).contains("limits.payload_size"),
                is_named
            );
        }
        client.send_bytes(b"\x82\x0f\0\x02\0\0\x09a/b/c/d/e\0");
        assert_eq!(
            reason_string(&mut client).contains("limits.topic_levels"),
            is_named
        );
    }
}

#[test]
fn a_full_queue_is_named_to_the_publisher() {
    let daemon = Daemon::with("limits.queued_messages = 1\n");
    let expiry = properties(&[Property::SessionExpiryInterval(300)]);
    let mut offline = daemon.client_with(&Connect {
        properties: expiry.as_properties(),
        ..connect("offline")
    });
    offline.subscribe("t", Qos::AtLeastOnce);
    offline.disconnect();
    daemon.expect_metric("connections_closed_total", 1);
    let mut client = daemon.client("c");
    client.publish("t", b"1", Qos::AtLeastOnce);
    client.send(&Packet::Publish(message("t", b"2", Qos::AtLeastOnce)));
    assert!(reason_string(&mut client).contains("limits.queued_messages"));
}

#[test]
fn closed_connections_name_the_limit() {
    let mut daemon = Daemon::start(&format!(
        "limits.topic_levels = 4\nlimits.topic_aliases = 1\n{LISTENER}max_qos = 1\nretain_available = false\n"
    ));
    let alias = properties(&[Property::TopicAlias(2.try_into().expect("not zero"))]);
    let plain = message("t", b"", Qos::AtLeastOnce);
    for (publish, setting) in [
        (message("t", b"", Qos::ExactlyOnce), "max_qos"),
        (
            message("a/b/c/d/e", b"", Qos::AtLeastOnce),
            "limits.topic_levels",
        ),
        (
            Publish {
                retain: true,
                ..plain
            },
            "retain_available",
        ),
        (
            Publish {
                properties: alias.as_properties(),
                ..plain
            },
            "limits.topic_aliases",
        ),
    ] {
        let mut client = daemon.client("c");
        client.send(&Packet::Publish(publish));
        let text = reason_string(&mut client);
        assert!(text.contains(setting), "{text}");
        let line = daemon.expect_log("client disconnected");
        assert!(line.contains(setting), "{line}");
    }
}

#[test]
fn refused_clients_are_logged_with_limit_and_user() {
    let mut daemon = Daemon::start(&format!(
        "access.allow_zero_length_clientid = false\nlimits.payload_size = 4\nlimits.connections = 1\n\
         {LISTENER}max_qos = 1\n"
    ));
    let _first = daemon.client("first");
    let with_will = |payload, qos| Connect {
        will: Some(Will {
            topic: "t",
            payload,
            qos,
            ..Will::default()
        }),
        ..connect("c")
    };
    for (connect, setting) in [
        (with_will(&b""[..], Qos::ExactlyOnce), "max_qos"),
        (
            with_will(b"too long", Qos::AtMostOnce),
            "limits.payload_size",
        ),
        (connect(""), "access.allow_zero_length_clientid"),
        (connect("second"), "limits.connections"),
    ] {
        assert_ne!(daemon.ask(&connect).1, ReasonCode::Success);
        let line = daemon.expect_log("client refused");
        assert!(
            line.contains(setting) && line.contains("user=\"ada\""),
            "{line}"
        );
    }
}

#[test]
fn messages_above_the_packet_size_of_a_subscriber_are_logged() {
    let mut daemon = Daemon::with("");
    let small = properties(&[Property::MaximumPacketSize(
        100.try_into().expect("not zero"),
    )]);
    let mut subscriber = daemon.client_with(&Connect {
        properties: small.as_properties(),
        ..connect("small")
    });
    subscriber.subscribe("t", Qos::AtMostOnce);
    daemon.client("c").publish("t", &[0; 200], Qos::AtLeastOnce);
    let line = daemon.expect_log("message dropped");
    assert!(
        line.contains("\"small\"") && line.contains("Maximum Packet Size"),
        "{line}"
    );
}
