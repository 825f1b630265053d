use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use dunlin_codec::{Ack, Packet, Publish, Qos, ReasonCode, Version};

use super::persistent::Persistent;
use crate::{Client, Frame};

/// Topic of the last message of a test. When it arrives, subscribers stop.
pub const END: &str = "load/end";

/// A client that records delivered messages, and completes QoS 2 exchanges in later connections.
pub struct Subscriber {
    who: Persistent,
    subscribed: bool,
    /// Packet IDs of QoS 2 messages between PUBLISH and PUBREL. Another PUBLISH with such an ID is a retry
    /// [MQTT-4.3.3-10].
    receiving: BTreeSet<u16>,
    /// Numbers of the delivered messages by topic, in order of delivery.
    delivered: BTreeMap<String, Vec<u32>>,
    ended: bool,
}

impl Subscriber {
    /// Creates a client without connecting it.
    pub fn new(client_id: String, version: Version) -> Self {
        Subscriber {
            who: Persistent::new(client_id, version),
            subscribed: false,
            receiving: BTreeSet::new(),
            delivered: BTreeMap::new(),
            ended: false,
        }
    }

    /// Returns the client ID of this subscriber.
    pub fn client_id(&self) -> &str {
        &self.who.client_id
    }

    /// Returns the numbers of the delivered messages with this topic, in order of delivery.
    pub fn delivered(&self, topic: &str) -> &[u32] {
        self.delivered.get(topic).map_or(&[], Vec::as_slice)
    }

    /// Creates the persistent session of this client, subscribes and disconnects.
    pub fn subscribe(&mut self, address: SocketAddr) {
        let mut client = self.who.connect(address).expect("the broker is there");
        client.subscribe("load/+", Qos::ExactlyOnce);
        self.subscribed = true;
        client.disconnect();
    }

    /// Connects, and receives messages until the broker stops or the last message arrives.
    pub fn run(&mut self, address: SocketAddr) {
        assert!(self.subscribed, "it would wait for nothing");
        let Some(mut client) = self.who.connect(address) else {
            return;
        };
        // After the last message, continue until all QoS 2 exchanges are complete.
        while !self.ended || !self.receiving.is_empty() {
            let Some(frame) = client.read_until_gone() else {
                return;
            };
            self.take(&mut client, &frame);
        }
    }

    /// Returns whether the last message has arrived and all QoS 2 exchanges are complete, and resets this state.
    pub fn has_ended(&mut self) -> bool {
        std::mem::take(&mut self.ended) && self.receiving.is_empty()
    }

    fn take(&mut self, client: &mut Client, frame: &Frame) {
        match frame.packet() {
            Packet::Publish(publish) => self.receive(client, publish),
            Packet::Pubrel(ack) => {
                self.receiving.remove(&ack.packet_id.get());
                client.send_if_there(&Packet::Pubcomp(Ack::success(ack.packet_id)));
            }
            // After this DISCONNECT, the broker closes the connection.
            Packet::Disconnect(end) if end.reason == ReasonCode::UseAnotherServer => {}
            other => panic!("{}: {other:?}", self.who.client_id),
        }
    }

    fn receive(&mut self, client: &mut Client, publish: Publish<'_>) {
        let ack = publish.packet_id.map(Ack::success);
        match (publish.qos, ack) {
            (Qos::AtLeastOnce, Some(ack)) => {
                self.deliver(publish);
                client.send_if_there(&Packet::Puback(ack));
            }
            (Qos::ExactlyOnce, Some(ack)) => {
                if self.receiving.insert(ack.packet_id.get()) {
                    self.deliver(publish);
                }
                client.send_if_there(&Packet::Pubrec(ack));
            }
            _ => panic!("{}: {publish:?}", self.who.client_id),
        }
    }

    fn deliver(&mut self, publish: Publish<'_>) {
        if publish.topic == END {
            self.ended = true;
            return;
        }
        let number = std::str::from_utf8(publish.payload)
            .ok()
            .and_then(|text| text.trim().parse().ok());
        let numbers = self.delivered.entry(publish.topic.to_owned()).or_default();
        numbers.push(number.expect("a number"));
    }
}
