//! Nodes that are killed or restarted one after another, also with an empty disk, while clients publish and subscribe
//! at all nodes.
//!
//! To kill nodes 60 times: `DUNLIN_TEST_SCALE=20 cargo test --release -p dunlin --test cluster killed -- --nocapture`

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use dunlin_codec::{Qos, Version};
use dunlin_testkit::durable::{END, Publisher, Subscriber, Until};
use dunlin_testkit::{Daemon, scaled};
use rustix::process::Signal;

use crate::load::{StopOnDrop, lock_load};
use crate::nodes::three_nodes_with;
use crate::replication::expect_replicas;
use crate::secret::bootstrapped;

/// Broker settings with queues that hold all messages of a test.
const SETTINGS: &str = "sys.interval = \"0s\"\nlimits.queued_messages = \"unlimited\"\nlimits.queued_bytes = \"unlimited\"\n";
/// Number of acknowledged messages to wait for before each failure of a node, and after the last one.
const ACKNOWLEDGEMENTS: usize = 500;
const TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before a client whose connection has failed tries the next node.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

#[test]
fn killed_nodes_lose_no_messages() {
    let _alone = lock_load();
    let mut nodes = three_nodes_with(SETTINGS);
    play(&mut nodes, scaled(3), |nodes, at| {
        nodes[at].crash();
        thread::sleep(Duration::from_millis(500));
        nodes[at].start_again();
    });
}

#[test]
fn nodes_with_lost_disks_lose_no_messages() {
    let _alone = lock_load();
    let mut nodes = bootstrapped(SETTINGS);
    play(&mut nodes, scaled(2), |nodes, at| {
        expect_replicas(&nodes[(at + 1) % 3], 3);
        nodes[at].crash();
        std::fs::remove_dir_all(nodes[at].file("dunlin-data")).expect("a directory");
        nodes[at].start_again();
    });
}

#[test]
fn a_rolling_restart_loses_no_messages() {
    let _alone = lock_load();
    let mut nodes = three_nodes_with(SETTINGS);
    play(&mut nodes, scaled(3), |nodes, at| {
        nodes[at].signal(Signal::TERM);
        assert!(nodes[at].wait().success());
        nodes[at].start_again();
        // Before the next node stops, wait like an orchestrator until this one is ready and all sessions have a replica
        // again.
        nodes[at].expect_status("/readyz", 200);
        expect_replicas(&nodes[at], 3);
    });
}

/// Calls `fail` for one node after another while clients publish and subscribe, and checks that no message is lost.
fn play(nodes: &mut [Daemon; 3], count: usize, fail: impl Fn(&mut [Daemon; 3], usize)) {
    let addresses = Mutex::new(nodes.each_ref().map(|node| node.listener(0)));
    let mut publishers = [
        ("one", Version::Mqtt311, Qos::AtLeastOnce),
        ("two", Version::Mqtt5, Qos::AtLeastOnce),
        ("three", Version::Mqtt5, Qos::ExactlyOnce),
    ]
    .map(|(name, version, qos)| Publisher::new(name.into(), version, qos, 64));
    let mut subscribers = ["a", "b", "c"].map(|name| Subscriber::new(name.into(), Version::Mqtt5));
    for (subscriber, node) in subscribers.iter_mut().zip(&*nodes) {
        subscriber.subscribe(node.listener(0));
    }
    let is_over = AtomicBool::new(false);
    let roams = Failover {
        addresses: &addresses,
        is_over: &is_over,
    };
    thread::scope(|scope| {
        // The clients end when their nodes do, so both must also happen if the test fails.
        let nodes = CrashOnDrop(nodes);
        let _over = StopOnDrop(&is_over);
        let (acknowledged, heard) = channel();
        for (first, publisher) in publishers.iter_mut().enumerate() {
            let acknowledged = acknowledged.clone();
            scope.spawn(move || {
                roams.run(first, |at| publisher.run(at, Until::Killed, &acknowledged));
            });
        }
        for (first, subscriber) in subscribers.iter_mut().enumerate() {
            scope.spawn(move || roams.run(first + 1, |at| subscriber.run(at)));
        }
        for cycle in 0..count {
            expect(&heard, ACKNOWLEDGEMENTS);
            let at = cycle % nodes.0.len();
            fail(nodes.0, at);
            addresses.lock().expect("nobody panicked")[at] = nodes.0[at].listener(0);
        }
        expect(&heard, ACKNOWLEDGEMENTS);
    });
    nodes.iter_mut().for_each(Daemon::launch_again);
    nodes.iter_mut().for_each(Daemon::expect_start);
    finish(nodes, &mut publishers, &mut subscribers);
    let sum = Totals::of(&publishers, &subscribers);
    println!("{count} times: {sum:?}");
    assert_eq!(sum.lost, 0, "{sum:?}");
}

struct CrashOnDrop<'a>(&'a mut [Daemon; 3]);

impl Drop for CrashOnDrop<'_> {
    fn drop(&mut self) {
        self.0.iter_mut().for_each(Daemon::crash);
    }
}

fn expect(heard: &Receiver<()>, count: usize) {
    for _ in 0..count {
        heard.recv_timeout(TIMEOUT).expect("an acknowledgement");
    }
}

/// State shared by all clients, from which a client chooses another node after its own has failed.
#[derive(Clone, Copy)]
struct Failover<'a> {
    addresses: &'a Mutex<[SocketAddr; 3]>,
    is_over: &'a AtomicBool,
}

impl Failover<'_> {
    fn run(self, first: usize, mut client: impl FnMut(SocketAddr)) {
        let mut at = first;
        while !self.is_over.load(Ordering::Relaxed) {
            let address = self.addresses.lock().expect("nobody panicked")[at % 3];
            client(address);
            thread::sleep(RETRY_INTERVAL);
            at += 1;
        }
    }
}

/// Completes the open QoS 1 and QoS 2 exchanges of all publishers, and waits until all messages are delivered.
fn finish(nodes: &[Daemon], publishers: &mut [Publisher], subscribers: &mut [Subscriber]) {
    let (acknowledged, _heard) = channel();
    for (publisher, node) in publishers.iter_mut().zip(nodes) {
        publisher.run(node.listener(0), Until::Settled, &acknowledged);
    }
    // Publish a last message at each node. It arrives after all messages that the node still holds for the subscribers.
    for last in nodes {
        last.client("end")
            .publish(END, b"the last", Qos::ExactlyOnce);
        for (subscriber, node) in subscribers.iter_mut().zip(nodes) {
            subscriber.run(node.listener(0));
            assert!(subscriber.has_ended(), "the broker closed");
        }
    }
}

/// Counts of messages. All except `acknowledged` are added up over all subscribers.
#[derive(Debug, Default)]
struct Totals {
    acknowledged: usize,
    delivered: usize,
    /// Missing deliveries of acknowledged messages, one per subscriber that didn't get the message.
    lost: usize,
    /// Repeated deliveries of QoS 2 messages.
    duplicated: usize,
    /// Repeated deliveries of QoS 1 messages, which are allowed.
    repeated: usize,
}

impl Totals {
    fn of(publishers: &[Publisher], subscribers: &[Subscriber]) -> Self {
        let mut sum = Totals::default();
        for publisher in publishers {
            sum.acknowledged += publisher.acknowledged().len();
            for subscriber in subscribers {
                let delivered = subscriber.delivered(publisher.topic());
                let unique: BTreeSet<_> = delivered.iter().copied().collect();
                let again = delivered.len() - unique.len();
                sum.delivered += delivered.len();
                sum.lost += publisher.acknowledged().difference(&unique).count();
                match publisher.qos() {
                    Qos::ExactlyOnce => sum.duplicated += again,
                    _ => sum.repeated += again,
                }
            }
        }
        sum
    }
}
