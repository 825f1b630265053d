//! Steps that the tests share.

use std::num::NonZeroU16;

use dunlin_codec::{
    Ack, Connect, Packet, PacketId, Property, Publish, Qos, ReasonCode, SubscriptionOptions,
    Version,
};
use dunlin_testkit::{Client, Daemon, id, properties};

/// Message that a consumer has received, but not acknowledged.
#[derive(Debug)]
pub struct Received {
    pub topic: String,
    pub text: String,
    packet_id: Option<PacketId>,
    properties: Vec<(String, String)>,
}

impl Received {
    pub fn by(client: &mut Client) -> Self {
        let frame = client.receive();
        let publish = frame.publish();
        let properties = publish.properties.user_properties();
        Received {
            topic: publish.topic.into(),
            text: String::from_utf8_lossy(publish.payload).trim_end().into(),
            packet_id: publish.packet_id,
            properties: properties
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
        }
    }

    /// Returns the value of a User Property that must occur exactly once.
    pub fn property(&self, name: &str) -> &str {
        let values = Vec::from_iter(self.properties.iter().filter(|it| it.0 == name));
        assert_eq!(values.len(), 1, "{name} in {self:?}");
        &values[0].1
    }

    /// Returns the number in a User Property that must occur exactly once.
    pub fn number(&self, name: &str) -> u64 {
        self.property(name).parse().expect("a number")
    }

    /// Returns the payload and the `delivery-count`.
    pub fn attempt(&self) -> (&str, u64) {
        (&self.text, self.number("delivery-count"))
    }

    pub fn accept(self, client: &mut Client) -> Self {
        self.answer(client, ReasonCode::Success)
    }

    pub fn reject(self, client: &mut Client) -> Self {
        self.answer(client, ReasonCode::UnspecifiedError)
    }

    fn answer(self, client: &mut Client, reason: ReasonCode) -> Self {
        let success = Ack::success(self.packet_id.expect("QoS 1"));
        client.send(&Packet::Puback(Ack { reason, ..success }));
        self
    }
}

/// Returns the declaration of the queue `jobs` for `jobs/#`.
pub fn queue(keys: &str) -> String {
    format!("[[queues]]\nname = \"jobs\"\ntopics = [\"jobs/#\"]\n{keys}\n")
}

/// Returns the declaration of the stream `log` for `log/#`.
pub fn stream(keys: &str) -> String {
    format!("[[streams]]\nname = \"log\"\ntopics = [\"log/#\"]\n{keys}\n")
}

/// Connects a client with a clean session and a Receive Maximum, and subscribes it with QoS 1.
pub fn consumer(daemon: &Daemon, client_id: &str, filter: &str, window: u16) -> Client {
    let window = Property::ReceiveMaximum(NonZeroU16::new(window).expect("a window"));
    let mut client = daemon.client_with(&Connect {
        version: Version::Mqtt5,
        client_id,
        clean_start: true,
        properties: properties(&[window]).as_properties(),
        ..Connect::default()
    });
    client.subscribe(filter, Qos::AtLeastOnce);
    client
}

/// Subscribes with QoS 1, and returns the reason code.
pub fn subscribe(client: &mut Client, filter: &str, list: &[Property<'_>]) -> ReasonCode {
    let options = SubscriptionOptions {
        qos: Qos::AtLeastOnce,
        ..SubscriptionOptions::default()
    };
    client.subscribe_all(&[(filter, options)], properties(list).as_properties())[0]
}

/// Publishes pairs of topic and payload with QoS 1.
pub fn publish(daemon: &Daemon, messages: &[(&str, &str)]) {
    let mut publisher = daemon.client("publisher");
    for (topic, text) in messages {
        publisher.publish(topic, text.as_bytes(), Qos::AtLeastOnce);
    }
}

/// Publishes numbers that are padded to 1 kB with QoS 1, and returns the reason codes.
pub fn publish_numbers(
    daemon: &Daemon,
    topic: &str,
    numbers: std::ops::Range<u32>,
) -> Vec<ReasonCode> {
    let (mut publisher, mut reasons) = (daemon.client("publisher"), Vec::new());
    for batch in Vec::from_iter(numbers).chunks(32) {
        for (packet_id, number) in (1..).zip(batch) {
            publisher.send(&Packet::Publish(Publish {
                topic,
                payload: format!("{number:<1000}").as_bytes(),
                qos: Qos::AtLeastOnce,
                packet_id: Some(id(packet_id)),
                ..Publish::default()
            }));
        }
        reasons.extend(batch.iter().map(|_| publisher.receive().puback().1));
    }
    reasons
}

/// Receives and acknowledges messages, and returns their payloads.
pub fn take(client: &mut Client, count: usize) -> Vec<String> {
    (0..count)
        .map(|_| Received::by(client).accept(client).text)
        .collect()
}

/// Receives and acknowledges the messages of [`publish_numbers`].
pub fn expect_numbers(client: &mut Client, numbers: std::ops::Range<u32>) {
    for number in numbers {
        assert_eq!(take(client, 1), [number.to_string()]);
    }
}
