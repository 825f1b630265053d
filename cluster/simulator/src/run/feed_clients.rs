//! Clients of the declared queue and stream: publishers of jobs, workers that hang and crash, and persistent readers.

use std::collections::VecDeque;
use std::time::Duration;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_session::Acknowledgement;

use crate::checker::Retain;
use crate::client::{Client, ClientEvent, SavedSession};
use crate::features::Features;
use crate::incidents::MachineIndex;
use crate::process::ClientInput;
use crate::run::world::World;
use crate::time::SimTime;
use crate::violation::Violation;

/// Number of keys of each publisher.
const KEYS_PER_PUBLISHER: u64 = 3;
/// Time between two connections of a client. Without faults or a move, the broker has handled the end of the first by then.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// Client IDs, roles, and whether the sessions are persistent.
const CLIENTS: [(&str, Role, bool); 7] = [
    ("publisher-1", Role::Publisher(Qos::AtLeastOnce), true),
    ("publisher-2", Role::Publisher(Qos::ExactlyOnce), true),
    ("worker-0", Role::Consumer { is_faulty: false }, false),
    ("worker-1", Role::Consumer { is_faulty: false }, true),
    ("worker-2", Role::Consumer { is_faulty: true }, false),
    ("worker-3", Role::Consumer { is_faulty: true }, true),
    ("reader", Role::Reader, true),
];

/// Extra stream readers that acknowledge slowly. They are only added in runs where streams have little memory, to check
/// that a stalled reader doesn't keep that memory from the other readers.
const SLOW_READERS: [(&str, Role, bool); 2] = [
    ("reader-slow", Role::SlowReader, true),
    ("reader-slow-2", Role::SlowReader, true),
];

/// Sizes by which test messages are padded in runs where declared queues and streams have little memory. The last two
/// sizes are larger than the batch of messages that a stream reader fetches at once.
const PADDING_BYTES: [usize; 6] = [0, 0, 500, 500, 3_000, LARGE_JOB_BYTES];

/// Size of a job that exceeds the smallest amount of memory that a queue can be assigned.
const LARGE_JOB_BYTES: usize = 10_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Publisher(Qos),
    Consumer { is_faulty: bool },
    Reader,
    SlowReader,
}

pub struct FeedClient {
    client_id: &'static str,
    role: Role,
    /// State of a persistent session while there is no connection. `None` for a clean session.
    saved_session: Option<SavedSession>,
    connection: Option<(MachineIndex, Client)>,
    offline_until: SimTime,
    /// Jobs that a worker has not answered, each with whether it is poison.
    unanswered: VecDeque<(u64, bool, Acknowledgement)>,
    hangs_until: SimTime,
    input: ClientInput,
    /// Stream messages of the latest connection whose acknowledgements are held back, or may still be on their way.
    recent_reads: Vec<Read>,
}

/// A message that a reader has received from the stream.
struct Read {
    partition: u16,
    offset: u64,
    ack: Ack,
}

/// Progress of a reader's acknowledgement.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ack {
    /// The reader hangs.
    Held,
    /// It ends at this byte of the connection. A relay doesn't read while it is paused for a move.
    Sent(usize),
    /// The reader's node has read it at this time, or has closed the connection.
    Taken(SimTime),
}

impl FeedClient {
    /// Returns the clients of a run.
    pub fn all(features: Features) -> Vec<Self> {
        let new = |&(client_id, role, is_persistent): &(_, _, bool)| FeedClient {
            client_id,
            role,
            saved_session: is_persistent.then(SavedSession::default),
            connection: None,
            offline_until: SimTime::ZERO,
            unanswered: VecDeque::new(),
            hangs_until: SimTime::ZERO,
            input: ClientInput::default(),
            recent_reads: Vec::new(),
        };
        let slow = (SLOW_READERS.iter()).filter(|_| features.small_feed_bytes.is_some());
        let all = CLIENTS.iter().chain(slow);
        all.filter(|_| features.has_feeds).map(new).collect()
    }

    /// Connects to a random node if the client is offline.
    pub fn reconnect(&mut self, world: &mut World) {
        if self.connection.is_none()
            && self.offline_until <= world.cluster.now
            && let Some(node) = world.random_ready_machine()
            && let Some(process) = &world.cluster.nodes[node].process
        {
            let client_id = self.client_id;
            (world.cluster).log(|| format!("{client_id} connects to node {node}"));
            let saved = self.saved_session.as_mut().map(std::mem::take);
            let now = process.now();
            let (stream, input) = process.accept_observed();
            self.input = input;
            let mut client = if self.role == Role::SlowReader {
                Client::connect_slow(client_id.into(), saved, now, stream)
            } else {
                Client::connect(client_id.into(), saved, None, now, stream)
            };
            // A job crosses the network many times. With the full padding, the slowest links could not keep up.
            client.padding_bytes = world.cluster.environment.settings.padding_bytes / 8;
            self.connection = Some((node, client));
            // The new connection overtakes the acknowledgements that are still on their way.
            self.record_unconfirmed_reads(world, |_| true);
        }
    }

    /// Sometimes publishes jobs, hangs, or ends the connection without DISCONNECT.
    pub fn random_action(&mut self, world: &mut World) {
        self.reconnect(world);
        if !self.is_connected() {
            return;
        }
        match (self.role, world.rng.below(24)) {
            (Role::Publisher(qos), 1..6) => self.publish(world, qos),
            (Role::Consumer { is_faulty: true }, 1..4) if self.unanswered.is_empty() => {
                let millis = world.rng.pick(&[100, 1_500, 5_000]);
                self.hangs_until = world.cluster.now + Duration::from_millis(millis);
            }
            (Role::Consumer { is_faulty: true }, 4..8) if !self.unanswered.is_empty() => {
                world.checker.counts.add("workers crashed with jobs");
                self.close(world);
            }
            (Role::Publisher(_) | Role::Reader, 0) => self.close(world),
            (Role::SlowReader, 0) if self.hangs_until < world.cluster.now => self.close(world),
            (Role::SlowReader, 1..3) => {
                self.hangs_until = world.cluster.now + Duration::from_secs(3);
                if let Some((_, client)) = &mut self.connection {
                    client.hang();
                    (world.cluster).log(|| format!("{} hangs", self.client_id));
                }
            }
            _ => {}
        }
    }

    /// Sends and receives packets. Returns whether there were any.
    pub fn poll(&mut self, world: &mut World, has_faults: bool) -> Result<bool, Violation> {
        self.forget_confirmed_reads(world);
        let Some((node, client)) = &mut self.connection else {
            return Ok(false);
        };
        let (mut events, now, client_id) = (Vec::new(), world.cluster.now, self.client_id);
        let has_progress = world.poll_client(*node, client, &mut events);
        for event in &events {
            let is_persistent = self.saved_session.is_some();
            world.record_and_check_client_event(
                format_args!("{client_id}"),
                client_id,
                is_persistent,
                *node,
                event,
            )?;
            match (event, self.role) {
                (ClientEvent::Connected { .. }, Role::Consumer { .. }) => {
                    subscribe(world, *node, client, "$queue/jobs")
                }
                (ClientEvent::Connected { .. }, Role::Reader | Role::SlowReader) => {
                    world.feeds.reader_connected(client_id);
                    subscribe(world, *node, client, "$stream/jobs@earliest");
                }
                (&ClientEvent::Acknowledged { number, accepted }, _) if accepted => {
                    world.checker.counts.add("jobs acknowledged");
                    world.feeds.acknowledged(number, now);
                }
                (&ClientEvent::Job { number, ack }, _) => {
                    world.checker.counts.add("jobs delivered to workers");
                    let is_poison = world.feeds.record_delivery_to_worker(number, now)?;
                    self.unanswered.push_back((number, is_poison, ack));
                }
                (
                    &ClientEvent::Replayed {
                        number,
                        partition,
                        offset,
                    },
                    _,
                ) => {
                    world.checker.counts.add("jobs read from the stream");
                    world
                        .feeds
                        .read((client_id, partition), number, offset, has_faults)?;
                    if world.cluster.nodes[*node].has_outage {
                        world
                            .feeds
                            .record_unconfirmed_read((client_id, partition), offset);
                    }
                    let ack = if client.is_hanging() {
                        Ack::Held
                    } else {
                        Ack::Sent(client.sent_bytes())
                    };
                    self.recent_reads.push(Read {
                        partition,
                        offset,
                        ack,
                    });
                }
                _ => {}
            }
        }
        if events.contains(&ClientEvent::Closed) {
            self.close(world);
            self.record_unconfirmed_reads(world, |ack| ack == Ack::Held);
        } else if now >= self.hangs_until {
            client.resume();
            for read in &mut self.recent_reads {
                if read.ack == Ack::Held {
                    read.ack = Ack::Sent(client.sent_bytes());
                }
            }
            for (number, is_poison, ack) in self.unanswered.drain(..) {
                if is_poison {
                    client.acknowledge(ack, ReasonCode::PayloadFormatInvalid);
                } else {
                    world.feeds.finished(number, now);
                    client.acknowledge(ack, ReasonCode::Success);
                }
            }
        }
        Ok(has_progress)
    }

    /// Returns why the client still waits for the cluster after a recovery, or `None` if it doesn't.
    pub fn reason_not_yet_recovered(&self) -> Option<String> {
        let is_idle = self.connection.as_ref().is_some_and(|it| it.1.is_idle());
        (!self.is_connected() || !is_idle)
            .then(|| format!("{} waits for CONNACK or an acknowledgement", self.client_id))
    }

    fn forget_confirmed_reads(&mut self, world: &World) {
        let cluster = &world.cluster;
        let since = cluster.now.saturating_sub(cluster.network.max_round_trip());
        self.recent_reads.retain_mut(|read| match read.ack {
            Ack::Sent(end) if !self.input.is_behind(end) => {
                read.ack = Ack::Taken(cluster.now);
                true
            }
            Ack::Held | Ack::Sent(_) => true,
            Ack::Taken(at) => at >= since,
        });
    }

    /// Tells the checks which messages may be repeated, because the connection has ended before the broker had their
    /// acknowledgements.
    fn record_unconfirmed_reads(&mut self, world: &mut World, is_lost: impl Fn(Ack) -> bool) {
        for read in self.recent_reads.drain(..).filter(|read| is_lost(read.ack)) {
            let reader = (self.client_id, read.partition);
            world.feeds.record_unconfirmed_read(reader, read.offset);
        }
    }

    fn is_connected(&self) -> bool {
        (self.connection.as_ref()).is_some_and(|it| it.1.is_connected())
    }

    fn publish(&mut self, world: &mut World, qos: Qos) {
        let Some((node, client)) = &mut self.connection else {
            return;
        };
        let Some(process) = &world.cluster.nodes[*node].process else {
            return;
        };
        for _ in 0..=world.rng.below(3) {
            let key = qos as u64 * KEYS_PER_PUBLISHER + world.rng.below(KEYS_PER_PUBLISHER);
            let is_poison = world.rng.one_in(12);
            let number = world
                .feeds
                .record_publish(self.client_id, key, qos, is_poison);
            let features = world.cluster.environment.settings.features;
            if let Some(feed_bytes) = features.small_feed_bytes {
                client.padding_bytes = world.rng.pick(&PADDING_BYTES);
                if client.padding_bytes == LARGE_JOB_BYTES && feed_bytes < LARGE_JOB_BYTES {
                    world
                        .checker
                        .counts
                        .add("jobs larger than the queue's memory");
                }
            }
            client.publish(
                process.now(),
                &format!("$jobs/{key}"),
                qos,
                Retain::No,
                number,
            );
            (world.cluster)
                .log(|| format!("job {number} published with key {key}, poison: {is_poison}"));
        }
    }

    fn close(&mut self, world: &mut World) {
        if let Some((_, client)) = self.connection.take() {
            (world.cluster).log(|| format!("{} is offline", self.client_id));
            world.feeds.record_connection_lost(self.client_id);
            let (saved, _) = client.disconnect();
            self.saved_session = self.saved_session.take().and(Some(saved));
            self.unanswered.clear();
            self.offline_until = world.cluster.now + RECONNECT_DELAY;
            // A removal closes relayed connections while acknowledgements are on their way. The client doesn't see
            // that if it closes the connection at the same time.
            if world.cluster.environment.settings.features.has_removals {
                self.record_unconfirmed_reads(world, |_| true);
            }
        }
    }
}

/// Subscribes on every connection, as many applications do.
fn subscribe(world: &World, node: MachineIndex, client: &mut Client, filter: &'static str) {
    if let Some(process) = &world.cluster.nodes[node].process {
        client.subscribe(process.now(), filter, Qos::AtLeastOnce);
    }
}
