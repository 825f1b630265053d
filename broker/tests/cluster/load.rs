//! Test clients that keep running while nodes of their cluster fail, and record their messages.
//!
//! Publishers stay at their node, and resend unacknowledged messages. Subscribers move to another node when theirs
//! fails. Visitors only measure how long it takes to move to another node.

mod publisher;
mod subscriber;

use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::thread;
use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Packet, Qos, ReasonCode, Version};
use dunlin_testkit::{Client, Daemon, fresh};

use crate::failures::Fault;
use publisher::Publisher;
use subscriber::Subscriber;

/// Number of messages per second that all publishers at QoS 1 send together. Messages at QoS 2 are additional. Three
/// debug builds on two slow CPUs must be able to catch up after a fault.
const RATE: u32 = if cfg!(debug_assertions) { 500 } else { 2_000 };
/// Number of clients without a persistent session that move from a failed node to another one.
const VISITORS: usize = 6;
/// Time limit for each event that the test waits for.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Time limit for a node to answer CONNECT.
const CONNACK: Duration = Duration::from_secs(15);
/// Interval between two checks of a condition, and between two attempts to connect.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Prevents several tests from loading clusters at the same time, for machines with few cores.
///
/// Nextest gives each test its own process, so callers must also be in the group `load` of `.config/nextest.toml`.
pub fn lock_load() -> MutexGuard<'static, ()> {
    static LOADS: Mutex<()> = Mutex::new(());
    LOADS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Index of a node in its cluster, from 0 to 2. It stays the same when the node restarts.
pub type NodeIndex = usize;

/// State of the nodes and of the test run, shared by all test clients.
#[derive(Debug)]
struct Nodes {
    begin: Instant,
    addresses: Mutex<[SocketAddr; 3]>,
    failing: Mutex<Option<NodeIndex>>,
    /// Whether the test run is ending, so publishers send no new messages.
    settles: AtomicBool,
    is_over: AtomicBool,
}

impl Nodes {
    fn fail(&self, place: NodeIndex) -> bool {
        *self.failing.lock().expect("nobody panicked") == Some(place)
    }

    fn set_failing(&self, place: Option<NodeIndex>) {
        *self.failing.lock().expect("nobody panicked") = place;
    }

    /// Returns the time since the start of the test run, in milliseconds.
    fn now(&self) -> u32 {
        self.begin.elapsed().as_millis() as u32
    }

    /// Connects to a node. Returns `None` if the node is unavailable or refuses the client, otherwise the client and
    /// whether its session existed before.
    fn connect(&self, place: NodeIndex, connect: &Connect<'_>) -> Option<(Client, bool)> {
        let address = self.addresses.lock().expect("nobody panicked")[place];
        let stream = TcpStream::connect_timeout(&address, CONNACK).ok()?;
        stream.set_nodelay(true).expect("a socket");
        let mut client = Client::over(stream, connect.version);
        client.set_timeout(CONNACK);
        client.send_if_there(&Packet::Connect(*connect));
        let Poll::Ready(Some(answer)) = client.poll_until_gone() else {
            return None;
        };
        let connack = answer.connack();
        (connack.reason == ReasonCode::Success).then_some((client, connack.session_present))
    }
}

/// Stops all test clients when this value is dropped. Otherwise, a failed test would wait for their threads forever.
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// Load on a cluster: publishers and subscribers at all nodes.
#[derive(Debug)]
pub struct Load {
    nodes: Nodes,
    publishers: Vec<Publisher>,
    subscribers: Vec<Subscriber>,
}

/// Counts of messages and closed connections in a test run.
#[derive(Debug, Default)]
pub struct Totals {
    acknowledged: usize,
    delivered: usize,
    /// Missing deliveries of acknowledged messages, one per client that had subscribed before and didn't get the
    /// message.
    pub lost: usize,
    /// Repeated deliveries of QoS 2 messages.
    pub duplicated: usize,
    /// Repeated deliveries of QoS 1 messages, which are allowed.
    repeated: usize,
    /// How often a client received a message for the first time after a newer one of the same publisher.
    pub out_of_order: usize,
    /// Description of the first message delivered out of order.
    late: Option<String>,
    /// Number of connections that were closed by a node which was not failing.
    pub closed: u32,
}

impl Load {
    /// Creates publishers at QoS 1 and 2 for each node, and subscribers with and without persistent sessions.
    pub fn new(addresses: [SocketAddr; 3]) -> Self {
        Load::at_rate(addresses, RATE)
    }

    /// Like [`Load::new`], with this number of messages per second at QoS 1.
    pub fn at_rate(addresses: [SocketAddr; 3], rate: u32) -> Self {
        let places = 0..3;
        let publishers = places.clone().flat_map(|place| {
            [
                Publisher::new(place, Qos::AtLeastOnce, rate / 3),
                Publisher::new(place, Qos::ExactlyOnce, 20),
            ]
        });
        let subscribers = places.flat_map(|place| {
            [
                Subscriber::new(place, None),
                Subscriber::new((place + 1) % 3, Some(place)),
            ]
        });
        Load {
            nodes: Nodes {
                begin: Instant::now(),
                addresses: Mutex::new(addresses),
                failing: Mutex::default(),
                settles: AtomicBool::new(false),
                is_over: AtomicBool::new(false),
            },
            publishers: publishers.collect(),
            subscribers: subscribers.collect(),
        }
    }

    /// Runs the clients while `faults` runs, and then until all acknowledged messages are delivered or no more arrive.
    pub fn run(&self, faults: impl FnOnce()) -> Totals {
        thread::scope(|scope| {
            let _over = StopOnDrop(&self.nodes.is_over);
            for subscriber in &self.subscribers {
                scope.spawn(|| subscriber.run(&self.nodes));
            }
            self.expect("subscriptions", |load| {
                load.subscribers.iter().all(Subscriber::is_served)
            });
            for publisher in &self.publishers {
                scope.spawn(|| publisher.run(&self.nodes));
            }
            self.expect_calm();
            faults();
            self.nodes.settles.store(true, Relaxed);
            self.expect("all acknowledgements", |load| {
                load.publishers.iter().all(Publisher::is_settled)
            });
            self.await_deliveries()
        })
    }

    fn await_deliveries(&self) -> Totals {
        let (mut sum, mut moved) = (self.sum(), Instant::now());
        while sum.lost > 0 && moved.elapsed() < TIMEOUT / 3 {
            thread::sleep(20 * RETRY_INTERVAL);
            let before = std::mem::replace(&mut sum, self.sum());
            if sum.delivered > before.delivered {
                moved = Instant::now();
            }
        }
        sum
    }

    fn sum(&self) -> Totals {
        let mut sum = Totals::default();
        for publisher in &self.publishers {
            sum.acknowledged += publisher.acknowledged();
            sum.closed += publisher.closed.load(Relaxed);
        }
        for subscriber in &self.subscribers {
            sum.closed += subscriber.closed.load(Relaxed);
            subscriber.add_to(&mut sum, &self.publishers);
        }
        sum
    }

    /// Waits until every subscriber is connected, and every publisher gets its acknowledgements.
    fn expect_calm(&self) {
        self.expect("calm", |load| {
            load.subscribers.iter().all(Subscriber::is_served)
                && load.publishers.iter().all(Publisher::is_served)
        });
    }

    fn expect(&self, what: &str, is_so: impl Fn(&Load) -> bool) {
        let begin = Instant::now();
        while !is_so(self) {
            let waited = begin.elapsed();
            assert!(waited < TIMEOUT, "no {what} after {waited:?}: {self:#?}");
            thread::sleep(RETRY_INTERVAL);
        }
    }
}

/// Effect of one node fault on clients.
#[derive(Debug, Default)]
pub struct Round {
    /// Longest time that a publisher at another node waited for an acknowledgement.
    pub slowest_acknowledgement: Duration,
    /// For each visitor of the failed node, the time until another node served it.
    pub failover_times: Vec<Duration>,
    /// Time from the end of the fault until all clients were served again.
    pub recovery_time: Duration,
}

impl Load {
    /// Lets a node fail for the time `lasts`, and returns the effect on clients.
    pub fn fail_node(
        &self,
        place: NodeIndex,
        lasts: Duration,
        node: &mut Daemon,
        fault: Fault,
    ) -> Round {
        let begin = |node: &mut Daemon| fault.begin(node, place);
        self.interrupt(place, node, begin, |node| {
            thread::sleep(lasts);
            let end = Instant::now();
            fault.end(node);
            end
        })
    }

    /// Calls `begin_fault` and `end_fault`, which make a node fail and recover, and returns the effect on clients.
    /// `end_fault` returns the time at which the node started to recover.
    pub fn interrupt(
        &self,
        place: NodeIndex,
        node: &mut Daemon,
        begin_fault: impl FnOnce(&mut Daemon),
        end_fault: impl FnOnce(&mut Daemon) -> Instant,
    ) -> Round {
        let visitors = [(); VISITORS].map(|()| Visitor::new(&self.nodes, place));
        let others = || self.publishers.iter().filter(|it| it.place != place);
        others().for_each(|publisher| _ = publisher.take_slowest());
        let begin = Instant::now();
        self.nodes.set_failing(Some(place));
        begin_fault(node);
        let (served, end) = thread::scope(|scope| {
            let leave = |visitor: Visitor| scope.spawn(|| visitor.leave(&self.nodes, place, begin));
            let served = visitors.map(leave);
            let end = end_fault(node);
            self.nodes.addresses.lock().expect("nobody panicked")[place] = node.listener(0);
            (served.map(|it| it.join().expect("it is served")), end)
        });
        self.expect("new connections", |load| {
            let mut its = load.publishers.iter().filter(|it| it.place == place);
            its.all(|it| it.has_connected_since(end))
        });
        self.nodes.set_failing(None);
        self.expect_calm();
        let slowest = others().map(Publisher::take_slowest).max();
        Round {
            slowest_acknowledgement: slowest.unwrap_or_default(),
            failover_times: served.to_vec(),
            recovery_time: end.elapsed(),
        }
    }
}

/// A client without a persistent session, which measures how long it takes to move from a failed node to another one.
struct Visitor {
    client_id: String,
    client: Client,
}

impl Visitor {
    fn new(nodes: &Nodes, place: NodeIndex) -> Self {
        let client_id = fresh("visitor");
        let client = Self::connect(nodes, place, &client_id).expect("the node is well");
        Visitor { client_id, client }
    }

    fn connect(nodes: &Nodes, place: NodeIndex, client_id: &str) -> Option<Client> {
        let connect = Connect {
            version: Version::Mqtt5,
            client_id,
            clean_start: true,
            ..Connect::default()
        };
        let (mut client, _) = nodes.connect(place, &connect)?;
        client.set_timeout(TIMEOUT);
        client.subscribe(client_id, Qos::AtLeastOnce);
        Some(client)
    }

    /// Moves from a failed node to another. Returns the time from `begin` until the new node has accepted the
    /// subscription.
    fn leave(self, nodes: &Nodes, place: NodeIndex, begin: Instant) -> Duration {
        drop(self.client);
        for step in 1.. {
            // Alternate between the two other nodes.
            let other = (place + 1 + step % 2) % 3;
            if Self::connect(nodes, other, &self.client_id).is_some() {
                break;
            }
            assert!(begin.elapsed() < TIMEOUT, "nobody takes {}", self.client_id);
            thread::sleep(RETRY_INTERVAL);
        }
        begin.elapsed()
    }
}
