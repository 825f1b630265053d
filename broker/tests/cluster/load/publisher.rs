use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::task::Poll;
use std::thread;
use std::time::{Duration, Instant};

use dunlin_codec::{Ack, Connect, Packet, PacketId, Publish, Qos, Version};
use dunlin_testkit::{Client, Frame, id};

use super::{NodeIndex, Nodes, RETRY_INTERVAL};

/// Maximum number of unacknowledged messages of a publisher.
const WINDOW: usize = 10_000;
/// Interval at which a publisher checks whether its next message is due.
const TICK: Duration = Duration::from_millis(2);

/// A client that publishes numbered messages at a constant rate, always at the same node.
#[derive(Debug)]
pub struct Publisher {
    pub place: NodeIndex,
    pub topic: String,
    pub qos: Qos,
    interval: Duration,
    state: Mutex<State>,
    /// Number of connections that the node closed although it was not failing.
    pub closed: AtomicU32,
}

#[derive(Default)]
struct State {
    /// All messages published so far. The index is the number of the message.
    sent: Vec<Sent>,
    unanswered: usize,
    connected: Option<Instant>,
    slowest: Duration,
}

/// State of a published message.
#[derive(Clone, Copy)]
pub struct Sent {
    /// Time at which the message was first sent, in milliseconds of [`Nodes::now`].
    pub at: u32,
    pub is_answered: bool,
}

#[derive(Clone, Copy)]
struct Open {
    number: u32,
    since: Instant,
    /// Whether PUBREC has arrived for this message. If so, only PUBREL is resent [MQTT-4.3.3-6].
    is_received: bool,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let connected = self.connected.map(|at| at.elapsed());
        write!(
            f,
            "{} sent, {} open, connected since {connected:?}",
            self.sent.len(),
            self.unanswered
        )
    }
}

impl Publisher {
    pub fn new(place: NodeIndex, qos: Qos, per_second: u32) -> Self {
        Publisher {
            place,
            topic: format!("load/{place}/{}", qos as u8),
            qos,
            interval: Duration::from_secs(1) / per_second,
            state: Mutex::default(),
            closed: AtomicU32::new(0),
        }
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().expect("nobody panicked")
    }

    /// Returns all messages published so far. The index is the number of the message.
    pub fn sent(&self) -> Vec<Sent> {
        self.state().sent.clone()
    }

    pub fn acknowledged(&self) -> usize {
        self.state().sent.iter().filter(|it| it.is_answered).count()
    }

    pub fn is_settled(&self) -> bool {
        self.state().unanswered == 0
    }

    /// Returns whether the publisher is connected and has few unacknowledged messages.
    pub fn is_served(&self) -> bool {
        let state = self.state();
        state.connected.is_some() && state.unanswered < 200 && !state.sent.is_empty()
    }

    pub fn has_connected_since(&self, moment: Instant) -> bool {
        self.state().connected.is_some_and(|at| at > moment)
    }

    /// Returns the longest time that a message waited for its acknowledgement since the last call of this function.
    pub fn take_slowest(&self) -> Duration {
        std::mem::take(&mut self.state().slowest)
    }

    pub(super) fn run(&self, nodes: &Nodes) {
        let mut open = VecDeque::new();
        let connect = Connect {
            version: Version::Mqtt311,
            client_id: &self.topic,
            // Open QoS 2 exchanges can only be completed in the same session.
            clean_start: self.qos != Qos::ExactlyOnce,
            ..Connect::default()
        };
        while !nodes.is_over.load(Relaxed) {
            if let Some((client, _)) = nodes.connect(self.place, &connect) {
                self.state().connected = Some(Instant::now());
                self.publish(client, &mut open, nodes);
                self.state().connected = None;
            }
            thread::sleep(RETRY_INTERVAL);
        }
    }

    /// Publishes messages until the connection closes or the test run ends.
    fn publish(&self, mut client: Client, open: &mut VecDeque<Open>, nodes: &Nodes) {
        client.set_timeout(TICK);
        // Unacknowledged messages of the previous connection are resent in their original order [MQTT-4.6.0-1].
        open.iter()
            .for_each(|open| self.send(&mut client, *open, true));
        let mut due = Instant::now();
        while !nodes.is_over.load(Relaxed) {
            while due <= Instant::now() && open.len() < WINDOW && !nodes.settles.load(Relaxed) {
                due += self.interval;
                open.push_back(self.next(nodes));
                self.send(&mut client, open[open.len() - 1], false);
            }
            match client.poll_until_gone() {
                Poll::Pending => {}
                Poll::Ready(Some(frame)) => self.process(&mut client, &frame, open),
                Poll::Ready(None) => {
                    let failed = nodes.fail(self.place);
                    self.closed.fetch_add(u32::from(!failed), Relaxed);
                    return;
                }
            }
        }
    }

    fn next(&self, nodes: &Nodes) -> Open {
        let mut state = self.state();
        state.unanswered += 1;
        state.sent.push(Sent {
            at: nodes.now(),
            is_answered: false,
        });
        Open {
            number: state.sent.len() as u32 - 1,
            since: Instant::now(),
            is_received: false,
        }
    }

    fn send(&self, client: &mut Client, open: Open, dup: bool) {
        let packet_id = packet_id(open.number);
        if open.is_received {
            return client.send_if_there(&Packet::Pubrel(Ack::success(packet_id)));
        }
        client.send_if_there(&Packet::Publish(Publish {
            topic: &self.topic,
            payload: &open.number.to_be_bytes(),
            qos: self.qos,
            dup,
            packet_id: Some(packet_id),
            ..Publish::default()
        }));
    }

    fn process(&self, client: &mut Client, frame: &Frame, open: &mut VecDeque<Open>) {
        let (ack, is_over) = match frame.packet() {
            Packet::Puback(ack) | Packet::Pubcomp(ack) => (ack, true),
            Packet::Pubrec(ack) => (ack, false),
            other => panic!("{}: {other:?}", self.topic),
        };
        let mut waiting = open.iter();
        let Some(at) = waiting.position(|it| packet_id(it.number) == ack.packet_id) else {
            panic!("{}: {ack:?} answers nothing", self.topic);
        };
        let Open {
            number,
            since,
            is_received,
        } = open[at];
        let mut state = self.state();
        if !is_received {
            state.sent[number as usize].is_answered = true;
            state.slowest = state.slowest.max(since.elapsed());
        }
        if is_over {
            state.unanswered -= 1;
            open.remove(at);
        } else {
            open[at].is_received = true;
            drop(state);
            client.send_if_there(&Packet::Pubrel(Ack::success(ack.packet_id)));
        }
    }
}

/// Returns the packet ID for the message with this number, unique among all unacknowledged messages.
fn packet_id(number: u32) -> PacketId {
    id((number % 65_535) as u16 + 1)
}
