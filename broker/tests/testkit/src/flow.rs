//! Publishers that send bursts, and subscribers that pause and check that no message is missing.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::thread;
use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Packet, Property, Publish, Qos, ReasonCode, Version, encode};

use crate::{Client, Daemon, dial, id, properties};

/// Time limit for each packet that a client waits for.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub struct Publisher {
    pub version: Version,
    /// QoS 1 or 2.
    pub qos: Qos,
    /// Number of messages in each write. The next write follows when all are acknowledged.
    pub bursts: Vec<u16>,
    pub payload_bytes: usize,
}

#[derive(Clone, Debug)]
pub struct Subscriber {
    pub is_persistent: bool,
    pub qos: Qos,
    pub receive_maximum: u16,
    /// Pauses, by the number of messages that precede them.
    pub pauses: BTreeMap<usize, Duration>,
}

impl Publisher {
    pub fn messages(&self) -> usize {
        self.bursts.iter().copied().map(usize::from).sum()
    }

    /// Publishes numbered messages on the topic `t/NUMBER`, and checks that each is acknowledged with success.
    pub fn run(&self, broker: SocketAddr, number: usize) {
        let (mut client, _) = Client::request_over(
            dial(broker),
            &Connect {
                version: self.version,
                client_id: &format!("publisher-{number}"),
                clean_start: true,
                ..Connect::default()
            },
        );
        client.set_timeout(TIMEOUT);
        let (topic, mut next) = (&format!("t/{number}"), 0u32);
        for &count in &self.bursts {
            let mut bytes = Vec::new();
            for packet_id in (1..=count).map(id) {
                let mut payload = next.to_be_bytes().to_vec();
                payload.resize(4 + self.payload_bytes, 0);
                next += 1;
                let publish = Publish {
                    topic,
                    payload: &payload,
                    qos: self.qos,
                    packet_id: Some(packet_id),
                    ..Publish::default()
                };
                encode(&Packet::Publish(publish), self.version, &mut bytes).expect("a packet");
            }
            client.send_bytes(&bytes);
            let mut open = count;
            while open > 0 {
                let frame = client.receive();
                match frame.packet() {
                    Packet::Pubrec(ack) if ack.reason == ReasonCode::Success => {
                        client.pubrel(ack.packet_id)
                    }
                    Packet::Puback(ack) | Packet::Pubcomp(ack)
                        if ack.reason == ReasonCode::Success =>
                    {
                        open -= 1
                    }
                    other => panic!("instead of an acknowledgement: {other:?}"),
                }
            }
        }
    }
}

impl Subscriber {
    /// Returns a subscriber with a clean session and QoS 1 that never pauses.
    pub fn with_receive_maximum(receive_maximum: u16) -> Self {
        Subscriber {
            is_persistent: false,
            qos: Qos::AtLeastOnce,
            receive_maximum,
            pauses: BTreeMap::new(),
        }
    }

    pub fn connect(&self, broker: &Daemon, client_id: &str, filter: &str) -> Client {
        let properties = properties(&[
            Property::SessionExpiryInterval(if self.is_persistent { 300 } else { 0 }),
            Property::ReceiveMaximum(NonZeroU16::new(self.receive_maximum).expect("not 0")),
        ]);
        let mut client = broker.client_with(&Connect {
            version: Version::Mqtt5,
            client_id,
            properties: properties.as_properties(),
            ..Connect::default()
        });
        client.subscribe(filter, self.qos);
        client
    }

    /// Receives messages until none is `missing`. Checks that those of each publisher arrive in order, and only once.
    pub fn run(&self, client: Client, missing: &AtomicUsize) {
        let mut last_by_topic = BTreeMap::new();
        self.run_with(client, missing, |topic, number| {
            let last = last_by_topic.insert(topic.to_owned(), number);
            assert!(last < Some(number), "{number} follows {last:?}");
        });
    }

    /// Receives messages until none is `missing`, and passes the topic and number of each to `check`. The members of a shared
    /// subscription use the same counter. Fails if a further message has arrived.
    pub fn run_with(
        &self,
        mut client: Client,
        missing: &AtomicUsize,
        mut check: impl FnMut(&str, u32),
    ) {
        client.set_timeout(Duration::from_millis(20));
        let (mut received, mut last_at) = (0, Instant::now());
        while missing.load(Ordering::Relaxed) > 0 {
            let Poll::Ready(frame) = client.poll_until_gone() else {
                assert!(
                    last_at.elapsed() < TIMEOUT,
                    "{missing:?} messages are missing for {self:?}"
                );
                continue;
            };
            let frame = frame.expect("a packet, not the end");
            if let Packet::Pubrel(ack) = frame.packet() {
                client.pubcomp(ack.packet_id);
                continue;
            }
            let publish = frame.publish();
            let number = u32::from_be_bytes(*publish.payload.first_chunk().expect("a number"));
            check(publish.topic, number);
            let was_missing = missing.fetch_sub(1, Ordering::Relaxed);
            assert!(was_missing > 0, "{number} is one message too many");
            if let Some(pause) = self.pauses.get(&received) {
                thread::sleep(*pause);
            }
            match (publish.qos, publish.packet_id) {
                (Qos::AtLeastOnce, Some(packet_id)) => client.puback(packet_id),
                (_, Some(packet_id)) => client.pubrec(packet_id),
                (_, None) => {}
            }
            (received, last_at) = (received + 1, Instant::now());
        }
        expect_no_message(client);
    }
}

/// Waits until the broker has read all acknowledgements, and checks that no message arrives until then.
///
/// Closing a socket with unread data resets the connection. The broker could then miss acknowledgements, and pass their
/// messages on to other members of a shared subscription.
fn expect_no_message(mut client: Client) {
    client.set_timeout(TIMEOUT);
    client.send(&Packet::Pingreq);
    loop {
        match client.receive().packet() {
            Packet::Pingresp => return,
            Packet::Pubrel(ack) => client.pubcomp(ack.packet_id),
            other => panic!("after the last message: {other:?}"),
        }
    }
}

/// Runs publishers on one broker and a subscriber on the same or another one, and checks that all messages arrive.
pub fn expect_all(from: &Daemon, publishers: &[Publisher], to: &Daemon, subscriber: &Subscriber) {
    let client = subscriber.connect(to, &crate::fresh("subscriber"), "t/#");
    let missing = AtomicUsize::new(publishers.iter().map(Publisher::messages).sum());
    thread::scope(|scope| {
        for (number, publisher) in publishers.iter().enumerate() {
            let address = from.listener(0);
            scope.spawn(move || publisher.run(address, number));
        }
        subscriber.run(client, &missing);
    });
    assert_eq!(to.metric("messages_dropped_queue_full_total"), 0);
}
