use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard};
use std::task::Poll;
use std::thread;

use dunlin_codec::{Ack, Connect, Packet, PacketId, Property, Publish, Qos, Version};
use dunlin_testkit::{Client, Frame, fresh, properties};

use super::publisher::Publisher;
use super::{NodeIndex, Nodes, RETRY_INTERVAL, Totals};

/// A client that subscribes to all messages, and moves to another node when its own fails.
#[derive(Debug)]
pub struct Subscriber {
    client_id: String,
    /// Node to which the client connects first.
    first: NodeIndex,
    /// Node with the client's persistent session, if it has one.
    home: Option<NodeIndex>,
    is_served: AtomicBool,
    // Messages received in the current session. The lock is taken for each new message.
    session: Mutex<Session>,
    /// Number of connections that a node closed although neither it nor the node with the client's session was failing.
    pub closed: AtomicU32,
}

/// Messages that a subscriber has received since its SUBACK.
#[derive(Default)]
struct Session {
    /// Time of the SUBACK, in milliseconds of [`Nodes::now`].
    since: Option<u32>,
    /// Received messages by topic. The index is the number of the message.
    topics: HashMap<String, Vec<Arrival>>,
    arrivals: u32,
    /// Packet IDs of QoS 2 messages between PUBLISH and PUBREL. Another PUBLISH with such an ID is a retry
    /// [MQTT-4.3.3-10].
    receiving: HashSet<PacketId>,
}

#[derive(Clone, Copy, Default)]
struct Arrival {
    /// How often the message was delivered.
    count: u8,
    /// Position of the message's first delivery among all deliveries to this client.
    place: u32,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "subscribed at {:?} ms", self.since)
    }
}

impl Subscriber {
    pub fn new(first: NodeIndex, home: Option<NodeIndex>) -> Self {
        Subscriber {
            client_id: fresh("subscriber"),
            first,
            home,
            is_served: AtomicBool::new(false),
            session: Mutex::default(),
            closed: AtomicU32::new(0),
        }
    }

    pub fn is_served(&self) -> bool {
        self.is_served.load(Relaxed)
    }

    fn session(&self) -> MutexGuard<'_, Session> {
        self.session.lock().expect("nobody panicked")
    }

    pub(super) fn run(&self, nodes: &Nodes) {
        // Create the persistent session at the node `home`, because a session stays at the node where it was created.
        if let Some(home) = self.home {
            self.connect(nodes, home)
                .expect("the node is well")
                .disconnect();
        }
        let mut place = self.first;
        while !nodes.is_over.load(Relaxed) {
            if !nodes.fail(place)
                && let Some(client) = self.connect(nodes, place)
            {
                self.is_served.store(true, Relaxed);
                self.receive(client, nodes, place);
                self.is_served.store(false, Relaxed);
            }
            place = (place + 1) % 3;
            thread::sleep(RETRY_INTERVAL);
        }
    }

    fn connect(&self, nodes: &Nodes, place: NodeIndex) -> Option<Client> {
        let expiry = properties(&[Property::SessionExpiryInterval(24 * 3600)]);
        let connect = Connect {
            version: Version::Mqtt5,
            client_id: &self.client_id,
            ..Connect::default()
        };
        let connect = match self.home {
            Some(_) => Connect {
                properties: expiry.as_properties(),
                ..connect
            },
            None => Connect {
                clean_start: true,
                ..connect
            },
        };
        let (mut client, is_present) = nodes.connect(place, &connect)?;
        let mut session = self.session();
        if !is_present {
            assert!(
                self.home.is_none() || session.since.is_none(),
                "{} has lost its session",
                self.client_id
            );
            client.subscribe("load/#", Qos::ExactlyOnce);
            *session = Session {
                since: Some(nodes.now()),
                ..Session::default()
            };
        }
        Some(client)
    }

    /// Receives messages until the node fails, the connection closes or the test run ends.
    fn receive(&self, mut client: Client, nodes: &Nodes, place: NodeIndex) {
        client.set_timeout(RETRY_INTERVAL);
        while !nodes.is_over.load(Relaxed) && !nodes.fail(place) {
            match client.poll_until_gone() {
                Poll::Pending => {}
                Poll::Ready(Some(frame)) => self.process(&mut client, &frame),
                Poll::Ready(None) => {
                    let failed = nodes.fail(place) || self.home.is_some_and(|it| nodes.fail(it));
                    self.closed.fetch_add(u32::from(!failed), Relaxed);
                    return;
                }
            }
        }
    }

    fn process(&self, client: &mut Client, frame: &Frame) {
        match frame.packet() {
            Packet::Publish(publish) => {
                let packet_id = publish.packet_id.expect("it is above QoS 0");
                if publish.qos != Qos::ExactlyOnce || self.session().receiving.insert(packet_id) {
                    self.deliver(publish);
                }
                let ack = Ack::success(packet_id);
                client.send_if_there(&match publish.qos {
                    Qos::ExactlyOnce => Packet::Pubrec(ack),
                    _ => Packet::Puback(ack),
                });
            }
            Packet::Pubrel(ack) => {
                self.session().receiving.remove(&ack.packet_id);
                client.send_if_there(&Packet::Pubcomp(Ack::success(ack.packet_id)));
            }
            // After this DISCONNECT, the node closes the connection.
            Packet::Disconnect(_) => {}
            other => panic!("{}: {other:?}", self.client_id),
        }
    }

    fn deliver(&self, publish: Publish<'_>) {
        let number = u32::from_be_bytes(publish.payload.try_into().expect("a number")) as usize;
        let mut session = self.session();
        session.arrivals += 1;
        let place = session.arrivals;
        if !session.topics.contains_key(publish.topic) {
            session.topics.insert(publish.topic.to_owned(), Vec::new());
        }
        let arrivals = session.topics.get_mut(publish.topic).expect("it is there");
        arrivals.resize(arrivals.len().max(number + 1), Arrival::default());
        let arrival = &mut arrivals[number];
        if arrival.count == 0 {
            arrival.place = place;
        }
        arrival.count = arrival.count.saturating_add(1);
    }

    /// Compares received with published messages, and adds the differences to `sum`.
    pub fn add_to(&self, sum: &mut Totals, publishers: &[Publisher]) {
        for publisher in publishers {
            // Read the published messages before the received ones, because more messages may arrive while this
            // function counts.
            let sent = publisher.sent();
            let session = self.session();
            let Some(since) = session.since else { return };
            let (none, mut newest) = (Vec::new(), 0);
            let arrivals = session.topics.get(&publisher.topic).unwrap_or(&none);
            for (number, sent) in sent.iter().enumerate() {
                let Arrival { count, place } = arrivals.get(number).copied().unwrap_or_default();
                // Messages that were first sent before the SUBACK may be missing, even if the publisher resent them
                // afterwards.
                let is_due = sent.is_answered && sent.at > since;
                sum.lost += usize::from(is_due && count == 0);
                sum.delivered += usize::from(count);
                let again = usize::from(count.saturating_sub(1));
                match publisher.qos {
                    Qos::ExactlyOnce => sum.duplicated += again,
                    _ => sum.repeated += again,
                }
                if is_due && count > 0 {
                    if place < newest {
                        sum.out_of_order += 1;
                        let late = || {
                            let (who, topic, at) = (&self.client_id, &publisher.topic, sent.at);
                            format!("{who}, home {:?}: {topic} {number} of {at} ms", self.home)
                        };
                        sum.late.get_or_insert_with(late);
                    }
                    newest = newest.max(place);
                }
            }
        }
    }
}
