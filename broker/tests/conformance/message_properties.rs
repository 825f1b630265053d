//! Properties of messages, message expiry and topic aliases: section 3.3.2 of MQTT 5.

use std::num::NonZeroU16;
use std::thread::sleep;
use std::time::Duration;

use dunlin_codec::{Connect, Packet, Property, Publish, Qos, ReasonCode, Version};
use dunlin_testkit::{Client, fresh, properties};

use crate::broker::Broker;
use crate::publish::ALL;

// proves: MQTT5 [MQTT-3.3.2-4] [MQTT-3.3.2-15] [MQTT-3.3.2-16] [MQTT-3.3.2-17] [MQTT-3.3.2-18]
// proves: MQTT5 [MQTT-3.3.2-20]
#[test]
fn mqtt5_3_3_2_3_properties_are_forwarded_unaltered() {
    let broker = Broker::shared();
    let topic = fresh("topic");
    let all = properties(&[
        Property::UserProperty("b", "1"),
        Property::PayloadFormatIndicator(false),
        Property::UserProperty("a", "2"),
        Property::ContentType("image/png"),
        Property::ResponseTopic("answers/here"),
        Property::UserProperty("b", "1"),
        Property::CorrelationData(b"\x00\x01\xFF"),
        Property::UserProperty("", ""),
    ]);
    for qos in ALL {
        let mut subscribers = [(); 2].map(|()| {
            let mut subscriber = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
            subscriber.subscribe(&topic, qos);
            subscriber
        });
        let mut older = Client::clean(&broker, Version::Mqtt311, &fresh("client"));
        older.subscribe(&topic, qos);
        let mut publisher = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
        publisher.publish_packet(&Publish {
            topic: &topic,
            payload: b"p",
            qos,
            properties: all.as_properties(),
            ..Publish::default()
        });
        for subscriber in &mut subscribers {
            let frame = subscriber.expect_message(&topic, b"p");
            assert_eq!(frame.publish().properties, all.as_properties());
        }
        older.expect_message(&topic, b"p");
    }
}

// proves: MQTT5 [MQTT-3.3.2-13] [MQTT-3.3.2-14] [MQTT-3.3.2-19] [MQTT-1.5.7-1]
#[test]
fn mqtt5_3_3_2_14_invalid_strings_in_properties_close_the_connection() {
    let broker = Broker::shared();
    let (malformed, protocol) = (ReasonCode::MalformedPacket, ReasonCode::ProtocolError);
    let cases: [(&[u8], ReasonCode); 8] = [
        (b"\x08\x00\x01+", protocol),
        (b"\x08\x00\x03a/#", protocol),
        (b"\x08\x00\x01\xFF", malformed),
        (b"\x03\x00\x01\xFF", malformed),
        (b"\x26\x00\x01\xFF\x00\x01v", malformed),
        (b"\x26\x00\x01n\x00\x01\xFF", malformed),
        (b"\x26\x00\x01\x00\x00\x01v", malformed),
        (b"\x01\x02", protocol), // Payload Format Indicator 2
    ];
    for (property, reason) in cases {
        let body = [&b"\x00\x01t"[..], &[property.len() as u8], property].concat();
        let mut client = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
        client.send_bytes(&[0x30, body.len() as u8]);
        client.send_bytes(&body);
        client.expect_end(reason);
    }
}

// proves: MQTT5 [MQTT-3.3.2-5] [MQTT-3.3.2-6] [MQTT-4.3.3-7] [MQTT-4.3.3-13]
#[test]
fn mqtt5_3_3_2_5_only_unsent_messages_expire() {
    let broker = Broker::shared();
    let (name, topic) = (fresh("client"), fresh("topic"));
    let (mut client, _) = Client::resuming(&broker, Version::Mqtt5, &name);
    client.subscribe(&topic, Qos::ExactlyOnce);
    let mut publisher = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    let mut publish = |payload: &[u8], expiry| {
        let properties = properties(&[Property::MessageExpiryInterval(expiry)]);
        publisher.publish_packet(&Publish {
            topic: &topic,
            payload,
            qos: Qos::ExactlyOnce,
            properties: properties.as_properties(),
            ..Publish::default()
        });
    };
    publish(b"sent before", 1);
    let sent = client.receive();
    assert_eq!(sent.publish().properties.message_expiry_interval(), Some(1));
    client.lose();
    publish(b"too late", 1);
    publish(b"in time", 100);
    sleep(Duration::from_millis(2100));

    let (mut client, _) = Client::resuming(&broker, Version::Mqtt5, &name);
    let again = client.expect_message(&topic, b"sent before");
    assert!(again.publish().dup);
    let waited = client.expect_message(&topic, b"in time");
    let left = waited.publish().properties.message_expiry_interval();
    let left = left.expect("an expiry");
    assert!((50..100).contains(&left), "{left}");
    client.ping();
}

#[test]
fn mqtt5_3_3_2_3_3_messages_with_an_expiry_of_zero_reach_connected_clients() {
    let broker = Broker::shared();
    let (name, topic) = (fresh("client"), fresh("topic"));
    let (mut away, _) = Client::resuming(&broker, Version::Mqtt5, &name);
    away.subscribe(&topic, Qos::AtLeastOnce);
    away.lose();
    let mut here = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    here.subscribe(&topic, Qos::AtLeastOnce);
    let properties = properties(&[Property::MessageExpiryInterval(0)]);
    here.publish_packet(&Publish {
        topic: &topic,
        payload: b"now",
        qos: Qos::AtLeastOnce,
        properties: properties.as_properties(),
        ..Publish::default()
    });
    here.expect_message(&topic, b"now");
    sleep(Duration::from_millis(1100));
    let (mut late, _) = Client::resuming(&broker, Version::Mqtt5, &name);
    late.ping();
}

#[test]
fn mqtt5_3_3_2_5_retained_messages_expire() {
    let broker = Broker::shared();
    let (short, long) = (fresh("topic"), fresh("topic"));
    let mut publisher = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    for (topic, expiry) in [(&short, 1), (&long, 100)] {
        let properties = properties(&[Property::MessageExpiryInterval(expiry)]);
        publisher.publish_packet(&Publish {
            topic,
            payload: b"kept",
            qos: Qos::AtLeastOnce,
            retain: true,
            properties: properties.as_properties(),
            ..Publish::default()
        });
    }
    sleep(Duration::from_millis(1500));
    let mut client = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    client.subscribe(&short, Qos::AtLeastOnce);
    client.subscribe(&long, Qos::AtLeastOnce);
    let frame = client.expect_message(&long, b"kept");
    let left = frame.publish().properties.message_expiry_interval();
    assert!(
        left.is_some_and(|left| (50..100).contains(&left)),
        "{left:?}"
    );
    publisher.publish_retained(&long, b"", Qos::AtMostOnce);
}

fn alias(alias: u16) -> Property<'static> {
    Property::TopicAlias(NonZeroU16::new(alias).expect("not zero"))
}

// proves: MQTT5 [MQTT-3.3.2-7] [MQTT-3.3.2-12]
#[test]
fn mqtt5_3_3_2_12_topic_aliases_up_to_the_maximum_apply_to_one_connection() {
    let broker = Broker::shared();
    let (name, one, other) = (fresh("client"), fresh("topic"), fresh("topic"));
    let mut subscriber = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    subscriber.subscribe(&one, Qos::AtLeastOnce);
    subscriber.subscribe(&other, Qos::AtLeastOnce);
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: &name,
        ..Connect::default()
    };
    let (mut client, connack) = Client::request(&broker, &connect);
    let maximum = connack.connack().properties.topic_alias_maximum();
    let maximum = maximum.expect("aliases are available");
    let publish = |client: &mut Client, topic: &str, payload: &[u8], number| {
        let properties = properties(&[alias(number)]);
        client.publish_packet(&Publish {
            topic,
            payload,
            properties: properties.as_properties(),
            ..Publish::default()
        });
    };
    publish(&mut client, &one, b"1", 1);
    publish(&mut client, &other, b"2", maximum);
    publish(&mut client, "", b"3", 1);
    publish(&mut client, "", b"4", maximum);
    // A topic alias can later be assigned to another topic.
    publish(&mut client, &other, b"5", 1);
    publish(&mut client, "", b"6", 1);
    for (topic, payload) in [
        (&one, b"1"),
        (&other, b"2"),
        (&one, b"3"),
        (&other, b"4"),
        (&other, b"5"),
        (&other, b"6"),
    ] {
        let frame = subscriber.expect_message(topic, payload);
        assert_eq!(frame.publish().properties.topic_alias(), None);
    }
    client.disconnect();

    let mut client = Client::accepted(&broker, &connect);
    let properties = properties(&[alias(1)]);
    client.send(&Packet::Publish(Publish {
        topic: "",
        properties: properties.as_properties(),
        ..Publish::default()
    }));
    client.expect_end(ReasonCode::ProtocolError);
}

// proves: MQTT5 [MQTT-3.3.2-8] [MQTT-3.3.2-9] [MQTT-3.2.2-17] [MQTT-3.2.2-18]
#[test]
fn mqtt5_3_3_2_9_a_topic_alias_of_0_or_above_the_maximum_closes_the_connection() {
    let broker = Broker::shared();
    let without = Broker::start("limits.topic_aliases = 0", "");
    for (broker, alias) in [(&*broker, 0), (&*broker, 65_535_u16), (&without, 1)] {
        let mut client = Client::clean(broker, Version::Mqtt5, &fresh("client"));
        let [high, low] = alias.to_be_bytes();
        client.send_bytes(&[0x30, 7, 0, 1, b't', 3, 0x23, high, low]);
        client.expect_end(ReasonCode::TopicAliasInvalid);
    }
}

// proves: MQTT5 [MQTT-3.1.2-26] [MQTT-3.1.2-27] [MQTT-3.3.2-11]
#[test]
fn mqtt5_3_3_2_11_topic_aliases_respect_the_clients_maximum() {
    let broker = Broker::shared();
    for maximum in [0_u16, 1, 3] {
        let (name, topic) = (fresh("client"), fresh("topic"));
        let accepts = properties(&[Property::TopicAliasMaximum(maximum)]);
        let mut client = Client::accepted(
            &broker,
            &Connect {
                version: Version::Mqtt5,
                client_id: &name,
                properties: accepts.as_properties(),
                ..Connect::default()
            },
        );
        client.subscribe(&format!("{topic}/+"), Qos::AtLeastOnce);
        let mut publisher = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
        let mut names = vec![String::new(); usize::from(maximum) + 1];
        let mut shortened = 0;
        for round in 0..20 {
            let topic = format!("{topic}/{}", round / 4);
            publisher.publish(&topic, b"", Qos::AtMostOnce);
            let frame = client.receive();
            let publish = frame.publish();
            let alias = publish.properties.topic_alias().map_or(0, NonZeroU16::get);
            assert!(alias <= maximum, "{alias} of {maximum}");
            if alias == 0 {
                assert_eq!(publish.topic, topic);
            } else if publish.topic.is_empty() {
                assert_eq!(names[usize::from(alias)], topic);
                shortened += 1;
            } else {
                assert_eq!(publish.topic, topic);
                names[usize::from(alias)] = topic;
            }
        }
        assert!(maximum < 3 || shortened > 0);
    }
}

// proves: MQTT5 [MQTT-3.3.4-6]
#[test]
fn mqtt5_3_3_4_6_a_publish_with_subscription_identifier_closes_the_connection() {
    let broker = Broker::shared();
    let mut client = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    client.send_bytes(b"\x30\x06\x00\x01t\x02\x0B\x01");
    client.expect_end(ReasonCode::ProtocolError);
}

#[test]
fn mqtt5_request_and_response() {
    let broker = Broker::shared();
    let (requests, answers) = (fresh("requests"), fresh("answers"));
    let mut server = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    server.subscribe(&requests, Qos::AtLeastOnce);
    let mut client = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    client.subscribe(&answers, Qos::AtLeastOnce);
    let request = properties(&[
        Property::ResponseTopic(&answers),
        Property::CorrelationData(b"42"),
    ]);
    client.publish_packet(&Publish {
        topic: &requests,
        payload: b"question",
        qos: Qos::AtLeastOnce,
        properties: request.as_properties(),
        ..Publish::default()
    });
    let question = server.expect_message(&requests, b"question");
    let asked = question.publish().properties;
    let correlation = Property::CorrelationData(asked.correlation_data().expect("some"));
    let answer = properties(&[correlation]);
    server.publish_packet(&Publish {
        topic: asked.response_topic().expect("a topic"),
        payload: b"answer",
        qos: Qos::AtLeastOnce,
        properties: answer.as_properties(),
        ..Publish::default()
    });
    let answer = client.expect_message(&answers, b"answer");
    assert_eq!(
        answer.publish().properties.correlation_data(),
        Some(&b"42"[..])
    );
}
