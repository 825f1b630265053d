//! Crashes a relaying pipe at random points, between models of its two brokers.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_codec::{AckKind, Decoded, Packet, Publish, Qos, Version, decode, encode, encode_ack};
use dunlin_session::client::Event;

use super::tests::connection;
use super::*;
use crate::client::connection::Connection;
use crate::mqtt::send_rules::SendRules;
use crate::system::mapper::IdentityMapper;
use crate::topics::{Direction, TopicRule, Topics};

const VERSION: Version = Version::Mqtt5;
const MESSAGES: u8 = 40;
const WINDOW: u16 = 4;

/// Two brokers and the bridge between them. The buffers of the connections are the network, and are lost in a crash.
struct Model {
    /// Open exchanges of the source in order, with the message until its PUBREC. The source reuses IDs at once.
    exchanges: Vec<(PacketId, Option<u8>)>,
    published: u8,
    /// Messages that the source has lost before their PUBREC.
    forgotten: BTreeSet<u8>,
    /// Messages that the destination delivers at their PUBREL, as Mosquitto does.
    held: BTreeMap<PacketId, u8>,
    delivered: Vec<u8>,
    is_marked: bool,
    /// Value of `published` when the bridge has connected to the destination.
    published_before: u8,
    topics: Topics,
    pipe: Pipe,
    from: Connection,
    to: Option<Connection>,
}

impl Model {
    async fn new() -> Self {
        let rule = TopicRule {
            pattern: "t".into(),
            direction: Direction::Out,
            qos: Qos::ExactlyOnce,
            local_prefix: String::new(),
            remote_prefix: String::new(),
        };
        let mut model = Model {
            exchanges: Vec::new(),
            published: 0,
            forgotten: BTreeSet::new(),
            held: BTreeMap::new(),
            delivered: Vec::new(),
            is_marked: false,
            published_before: 0,
            topics: Topics::new(&[rule]).unwrap(),
            pipe: Pipe::new(&Context::for_tests(None), BrokerSide::Local),
            from: connection().await,
            to: None,
        };
        model.restart().await;
        model
    }

    /// Starts a new process, which is connected to the source only.
    async fn restart(&mut self) {
        self.pipe = Pipe::new(&Context::for_tests(None), BrokerSide::Local);
        self.pipe.relay = Relay::new(std::mem::take(&mut self.is_marked));
        self.from = connection().await;
        self.to = None;
        self.pipe.relay.source_connected(&mut self.from);
        for (id, message) in &self.exchanges {
            match message {
                Some(message) => publish(&mut self.from, *id, *message, true),
                None => answer(&mut self.from, AckKind::Pubrel, *id),
            }
        }
        self.read_source();
    }

    async fn connect_destination(&mut self) {
        let mut to = connection().await;
        let inherited = self.pipe.relay.inherited();
        let released = self.held.extract_if(.., |id, _| !inherited.contains(id));
        self.delivered.extend(released.map(|(_, message)| message));
        // The last answer to the release of all other packet IDs.
        answer(&mut to, AckKind::Pubcomp, PacketId::MAX);
        self.pipe.relay.destination_connected(&mut to);
        self.pipe.exclude_received_from_relay();
        self.published_before = self.published;
        self.to = Some(to);
    }

    async fn step(&mut self, choice: u64) {
        match choice % 6 {
            0 => self.publish_next(),
            1 => self.run_source(),
            2 => self.run_destination(),
            3 => self.read_source(),
            4 => self.read_destination(),
            _ if self.to.is_none() => self.connect_destination().await,
            _ => {}
        }
    }

    fn publish_next(&mut self) {
        let mut ids = (1..=WINDOW).filter_map(PacketId::new);
        let free = ids.find(|id| self.exchanges.iter().all(|(used, _)| used != id));
        if let Some(id) = free.filter(|_| self.published < MESSAGES) {
            self.published += 1;
            self.exchanges.push((id, Some(self.published)));
            publish(&mut self.from, id, self.published, false);
        }
    }

    fn run_source(&mut self) {
        let bytes = take_packet(&mut self.from);
        match decode(&bytes, VERSION, u32::MAX) {
            Ok(Decoded::Packet {
                packet: Packet::Pubrec(ack),
                ..
            }) => {
                let exchange = self
                    .exchanges
                    .iter_mut()
                    .find(|(id, _)| *id == ack.packet_id);
                exchange.unwrap().1 = None;
                answer(&mut self.from, AckKind::Pubrel, ack.packet_id);
            }
            Ok(Decoded::Packet {
                packet: Packet::Pubcomp(ack),
                ..
            }) => {
                self.exchanges.retain(|(id, _)| *id != ack.packet_id);
            }
            _ => assert!(bytes.is_empty()),
        }
    }

    fn run_destination(&mut self) {
        let Some(to) = &mut self.to else {
            return;
        };
        let bytes = take_packet(to);
        match decode(&bytes, VERSION, u32::MAX) {
            Ok(Decoded::Packet {
                packet: Packet::Publish(publish),
                ..
            }) => {
                let id = publish.packet_id.unwrap();
                // Reports a known packet ID with an error, as EMQX does.
                let reason = if self.held.contains_key(&id) {
                    ReasonCode::PacketIdentifierInUse
                } else {
                    ReasonCode::Success
                };
                self.held.entry(id).or_insert(publish.payload[0]);
                let mut pubrec = Vec::new();
                encode_ack(AckKind::Pubrec, id, reason, VERSION, &mut pubrec);
                to.wire.input.extend_from_slice(&pubrec);
            }
            Ok(Decoded::Packet {
                packet: Packet::Pubrel(ack),
                ..
            }) => {
                self.delivered.extend(self.held.remove(&ack.packet_id));
                answer(to, AckKind::Pubcomp, ack.packet_id);
            }
            _ => assert!(bytes.is_empty()),
        }
    }

    fn read_source(&mut self) {
        let policy = IntakePolicy {
            now: Monotonic::default(),
            topics: &self.topics,
            identity: "test",
            loop_detection: false,
            keep_retain: true,
            queue_messages: true,
            queue_qos_0: true,
            pending_bytes: 1 << 20,
        };
        let received = self.from.receive(Now::default(), |event, client, output| {
            if let Event::Message(message) = event {
                self.pipe.accept(message, &policy, client, output);
            }
        });
        assert!(received.is_ok());
        self.pipe.relay.receive_pubrels(&mut self.from);
        self.transfer();
    }

    fn read_destination(&mut self) {
        let Some(to) = &mut self.to else {
            return;
        };
        let received = to.receive(Now::default(), |event, _, _| {
            if let Event::Published { packet_id, reason } = event {
                self.pipe.on_ack(Now::default(), packet_id, reason);
            }
        });
        assert!(received.is_ok());
        self.pipe.receive_pubrecs(to);
        self.transfer();
    }

    fn transfer(&mut self) {
        let pipe = &mut self.pipe;
        pipe.map(Now::default(), &IdentityMapper);
        pipe.send_releases(self.to.as_mut(), true);
        pipe.relay.send_completions(&mut self.from);
        if let Some(to) = &mut self.to {
            self.is_marked |= pipe.is_settled(to);
            pipe.publish_pending(Now::default(), to, SendRules::default());
        }
        pipe.intake.acknowledgements.send(Some(&mut self.from));
    }

    /// Whether the source has got PUBREC for all messages that the bridge had when it connected.
    fn has_caught_up(&self) -> bool {
        let mut messages = self.exchanges.iter().filter_map(|(_, message)| *message);
        messages.all(|message| message > self.published_before)
    }

    /// Runs without failures until all messages have crossed.
    async fn finish(&mut self) {
        for choice in 0..10_000 {
            if self.published == MESSAGES
                && self.exchanges.is_empty()
                && self.held.is_empty()
                && self.to.is_some()
            {
                return;
            }
            self.step(choice).await;
        }
        panic!("the bridge is stuck");
    }
}

fn publish(connection: &mut Connection, id: PacketId, message: u8, dup: bool) {
    let payload = [message];
    let publish = Packet::Publish(Publish {
        topic: "t",
        payload: &payload,
        qos: Qos::ExactlyOnce,
        packet_id: Some(id),
        dup,
        ..Publish::default()
    });
    let mut bytes = Vec::new();
    encode(&publish, VERSION, &mut bytes).unwrap();
    connection.wire.input.extend_from_slice(&bytes);
}

fn answer(connection: &mut Connection, kind: AckKind, id: PacketId) {
    let mut bytes = Vec::new();
    encode_ack(kind, id, ReasonCode::Success, VERSION, &mut bytes);
    connection.wire.input.extend_from_slice(&bytes);
}

/// Removes the next packet that the bridge has sent, whose length has one byte. Returns no bytes if there is none.
fn take_packet(connection: &mut Connection) -> Vec<u8> {
    let output = &mut connection.wire.output;
    let length = output.get(1).map_or(0, |length| 2 + usize::from(*length));
    output.drain(..length).collect()
}

fn random_numbers(seed: u64) -> impl Iterator<Item = u64> {
    let next = |state: &u64| {
        Some(
            state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1),
        )
    };
    std::iter::successors(Some(seed), next)
        .skip(2)
        .map(|state| state >> 33)
}

#[tokio::test]
async fn a_crash_of_a_marked_bridge_repeats_nothing() {
    for seed in 0..100 {
        let mut model = Model::new().await;
        let mut crashes = 0;
        for choice in random_numbers(seed).take(1000) {
            if choice % 23 == 7 && model.is_marked && model.has_caught_up() {
                model.restart().await;
                crashes += 1;
            } else {
                model.step(choice).await;
            }
        }
        model.finish().await;
        assert!(crashes > 0, "seed {seed}");
        model.delivered.sort_unstable();
        assert_eq!(model.delivered, Vec::from_iter(1..=MESSAGES), "seed {seed}");
    }
}

#[tokio::test]
async fn no_crash_loses_a_message_even_if_the_source_forgets_exchanges() {
    for seed in 0..100 {
        let mut model = Model::new().await;
        for choice in random_numbers(seed).take(1000) {
            if choice % 23 != 7 {
                model.step(choice).await;
                continue;
            }
            if choice % 3 == 1 {
                let lost = model.exchanges.drain(..);
                model
                    .forgotten
                    .extend(lost.filter_map(|(_, message)| message));
            }
            model.restart().await;
        }
        model.finish().await;
        for message in (1..=MESSAGES).filter(|message| !model.forgotten.contains(message)) {
            assert!(model.delivered.contains(&message), "seed {seed}: {message}");
        }
    }
}
