use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::mpsc::Sender;

use dunlin_codec::{Ack, Packet, PacketId, Publish, Qos, ReasonCode, Version};

use super::persistent::Persistent;
use crate::{Client, Frame, id};

/// Maximum number of unacknowledged messages of a publisher.
const WINDOW: usize = 16;

/// A client that publishes numbered messages. It resends unacknowledged ones in later connections, as the standards
/// require.
///
/// ```text
///  PUBLISH ─▶ PUBACK: acknowledged                        (QoS 1)
///  PUBLISH ─▶ PUBREC: acknowledged ─▶ PUBREL ─▶ PUBCOMP   (QoS 2)
/// ```
pub struct Publisher {
    who: Persistent,
    qos: Qos,
    topic: String,
    payload_bytes: usize,
    /// Messages whose QoS 1 or QoS 2 exchange is not complete, in the order of publication.
    open: VecDeque<Open>,
    /// Number of the next message to publish. All messages with lower numbers were sent at least once.
    next: u32,
    /// Numbers of the messages that the broker has confirmed with PUBACK or PUBREC.
    acknowledged: BTreeSet<u32>,
    /// Number of messages that the broker refused because of a full disk.
    refused: u32,
}

#[derive(Clone, Copy)]
struct Open {
    number: u32,
    /// Whether PUBREC has arrived for this message. If so, only PUBREL is resent [MQTT-4.3.3-6].
    received: bool,
}

/// Condition that ends a publisher.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// The publisher continues until the broker is killed.
    Killed,
    /// The publisher sends no new messages, and stops when all previous ones are acknowledged.
    Settled,
}

impl Publisher {
    /// Creates a publisher. Its topic is `load/` followed by its client ID.
    pub fn new(client_id: String, version: Version, qos: Qos, payload_bytes: usize) -> Self {
        Publisher {
            topic: format!("load/{client_id}"),
            payload_bytes,
            who: Persistent::new(client_id, version),
            qos,
            open: VecDeque::new(),
            next: 0,
            acknowledged: BTreeSet::new(),
            refused: 0,
        }
    }

    /// Returns the topic of all messages of this publisher.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Returns the QoS of all messages of this publisher.
    pub fn qos(&self) -> Qos {
        self.qos
    }

    /// Returns the payload of the message with this number.
    pub fn payload(&self, number: u32) -> String {
        let width = self.payload_bytes;
        format!("{number:>width$}")
    }

    /// Returns the number of messages published so far.
    pub fn published(&self) -> u32 {
        self.next
    }

    /// Returns the numbers of the messages that the broker accepted.
    pub fn acknowledged(&self) -> &BTreeSet<u32> {
        &self.acknowledged
    }

    /// Returns the number of messages that the broker refused because of a full disk.
    pub fn refused(&self) -> u32 {
        self.refused
    }

    /// Connects, resends unacknowledged messages, and publishes until the condition `until` holds. Sends a value to
    /// `acknowledged` for each acknowledgement.
    pub fn run(&mut self, address: SocketAddr, until: Until, acknowledged: &Sender<()>) {
        let Some(mut client) = self.who.connect(address) else {
            return;
        };
        // Unacknowledged messages of the previous connection are resent in their original order [MQTT-4.6.0-1].
        for open in self.open.clone() {
            self.send(&mut client, open, true);
        }
        loop {
            while until == Until::Killed && self.open.len() < WINDOW {
                self.send_next(&mut client);
            }
            if self.open.is_empty() {
                return;
            }
            let Some(frame) = client.read_until_gone() else {
                return;
            };
            let before = self.acknowledged.len();
            self.take(&mut client, &frame);
            if self.acknowledged.len() > before {
                // Ignore errors, because the test may have stopped counting acknowledgements.
                let _ = acknowledged.send(());
            }
        }
    }

    fn send_next(&mut self, client: &mut Client) {
        let open = Open {
            number: self.next,
            received: false,
        };
        self.next += 1;
        self.open.push_back(open);
        self.send(client, open, false);
    }

    fn send(&self, client: &mut Client, open: Open, dup: bool) {
        let packet_id = packet_id(open.number);
        if open.received {
            return client.send_if_there(&Packet::Pubrel(Ack::success(packet_id)));
        }
        client.send_if_there(&Packet::Publish(Publish {
            topic: &self.topic,
            payload: self.payload(open.number).as_bytes(),
            qos: self.qos,
            retain: true,
            dup,
            packet_id: Some(packet_id),
            ..Publish::default()
        }));
    }

    fn take(&mut self, client: &mut Client, frame: &Frame) {
        match frame.packet() {
            Packet::Puback(ack) => {
                if let Some(open) = self.answered(ack) {
                    let number = open.number;
                    self.acknowledged.insert(number);
                }
                self.close(ack.packet_id);
            }
            Packet::Pubrec(ack) => match self.answered(ack) {
                Some(open) => {
                    open.received = true;
                    let number = open.number;
                    self.acknowledged.insert(number);
                    client.send_if_there(&Packet::Pubrel(Ack::success(ack.packet_id)));
                }
                // A refused message needs no PUBREL [MQTT-4.3.3-9].
                None => self.close(ack.packet_id),
            },
            Packet::Pubcomp(ack) => self.close(ack.packet_id),
            // After this DISCONNECT, the broker closes the connection.
            Packet::Disconnect(end) if end.reason == ReasonCode::UseAnotherServer => {}
            other => panic!("{}: {other:?}", self.who.client_id),
        }
    }

    /// Returns the unacknowledged message to which a PUBACK or PUBREC belongs. Returns `None` if the broker refused the
    /// message.
    fn answered(&mut self, ack: Ack<'_>) -> Option<&mut Open> {
        let mut open = self.open.iter_mut();
        let open = open.find(|open| packet_id(open.number) == ack.packet_id);
        let client_id = &self.who.client_id;
        match ack.reason {
            ReasonCode::Success => Some(open.unwrap_or_else(|| panic!("{client_id}: {ack:?}"))),
            ReasonCode::QuotaExceeded => {
                self.refused += 1;
                None
            }
            _ => panic!("{client_id}: {ack:?}"),
        }
    }

    fn close(&mut self, answered: PacketId) {
        self.open.retain(|open| packet_id(open.number) != answered);
    }
}

/// Returns the packet ID for the message with this number, unique among all unacknowledged messages.
fn packet_id(number: u32) -> PacketId {
    id((number % 65_535) as u16 + 1)
}
