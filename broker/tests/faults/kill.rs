//! A broker process that is killed repeatedly under load.
//!
//! To kill and restart the broker 200 times: `DUNLIN_TEST_SCALE=50 cargo test --release -p dunlin --test faults killed
//! -- --nocapture`

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use dunlin_codec::{Qos, Version};
use dunlin_testkit::durable::{END, Publisher, Subscriber, Until};
use dunlin_testkit::{Daemon, scaled};

use crate::random::Random;

/// Broker settings with queues that hold all messages of a test, for clients that connect only at its end.
const SETTINGS: &str = "sys.interval = \"0s\"\nlimits.queued_messages = \"unlimited\"\nlimits.queued_bytes = \"unlimited\"\n";
/// Maximum number of acknowledged messages before the broker is killed.
const MAX_ACKNOWLEDGEMENTS: u64 = 600;
/// Time limit for a publisher to get an acknowledgement.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Some clients connect only in one out of this number of cycles.
const RARE_CYCLE: usize = 3;
/// In one out of this number of cycles, the restarted broker is killed again while it still loads its data.
const KILLED_EARLY: usize = 4;

/// Payload size of a small sensor reading, in bytes.
const SMALL: usize = 64;
/// Payload size in bytes with which about 280 messages fill a log file of the store.
const LARGE: usize = 60_000;

#[test]
fn a_killed_broker_loses_and_duplicates_no_messages() {
    let daemon = Daemon::with(SETTINGS);
    let load = Load::new(daemon.listener(0), SMALL);
    kill_repeatedly("", daemon, load);
}

/// All clients connect regularly, so most stored messages are soon delivered, and the broker compacts its log files.
#[test]
fn a_broker_killed_during_compaction_loses_and_duplicates_no_messages() {
    let daemon = Daemon::with(SETTINGS);
    let mut load = Load::new(daemon.listener(0), LARGE);
    load.sometimes.append(&mut load.offline);
    let daemon = kill_repeatedly("compacting, ", daemon, load);
    let first = daemon.file("dunlin-data/0000000000000001.log");
    assert!(!first.exists(), "nothing was compacted");
}

fn kill_repeatedly(name: &str, mut daemon: Daemon, mut load: Load) -> Daemon {
    let cycles = scaled(4);
    let mut random = Random(3);
    let mut recovered = Vec::new();
    for cycle in 0..cycles {
        load.run_until_killed(&mut daemon, cycle, 1 + random.below(MAX_ACKNOWLEDGEMENTS));
        if cycle % KILLED_EARLY == 1 {
            daemon.begin_again();
            daemon.crash();
        }
        let start = Instant::now();
        daemon.start_again();
        daemon.client("first").ping();
        recovered.push(start.elapsed());
    }
    load.finish(&daemon);
    let sum = load.sum();
    recovered.sort();
    println!(
        "{name}{cycles} kill -9 cycles: {} acknowledged, {} delivered, lost {}, doubled at QoS 2 \
         {}, sent again at QoS 1 {}; recovery seconds: median {:.3}, worst {:.3}",
        sum.acknowledged,
        sum.delivered,
        sum.lost,
        sum.duplicated,
        sum.repeated,
        recovered[cycles / 2].as_secs_f64(),
        recovered[cycles - 1].as_secs_f64(),
    );
    assert_eq!((sum.lost, sum.duplicated), (0, 0));
    load.expect_order();
    load.expect_retained(&daemon);
    daemon
}

/// Publishers at QoS 1 and 2, and subscribers that are always, sometimes or never connected before the end of the test,
/// each with MQTT 3.1.1 and 5.
struct Load {
    publishers: Vec<Publisher>,
    online: Vec<Subscriber>,
    sometimes: Vec<Subscriber>,
    offline: Vec<Subscriber>,
}

/// Counts of messages. All except `acknowledged` are added up over all subscribers.
#[derive(Default)]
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

impl Load {
    fn new(address: SocketAddr, payload_bytes: usize) -> Load {
        use Version::{Mqtt5, Mqtt311};
        let publisher =
            |name: &str, version, qos| Publisher::new(name.into(), version, qos, payload_bytes);
        let subscribers = |name: &str| {
            [Mqtt311, Mqtt5].map(|version| {
                let mut one = Subscriber::new(format!("{name} {version:?}"), version);
                one.subscribe(address);
                one
            })
        };
        Load {
            publishers: vec![
                publisher("one", Mqtt311, Qos::AtLeastOnce),
                publisher("two", Mqtt5, Qos::AtLeastOnce),
                publisher("three", Mqtt311, Qos::ExactlyOnce),
                publisher("four", Mqtt5, Qos::ExactlyOnce),
            ],
            online: subscribers("online").into(),
            sometimes: subscribers("sometimes").into(),
            offline: subscribers("offline").into(),
        }
    }

    /// Runs all clients, and kills the broker after this number of acknowledgements.
    fn run_until_killed(&mut self, daemon: &mut Daemon, cycle: usize, acknowledgements: u64) {
        let address = daemon.listener(0);
        let sometimes = match cycle % RARE_CYCLE {
            0 => self.sometimes.as_mut_slice(),
            _ => &mut [],
        };
        thread::scope(|scope| {
            let (acknowledged, heard) = channel();
            for subscriber in self.online.iter_mut().chain(sometimes) {
                scope.spawn(|| subscriber.run(address));
            }
            for publisher in &mut self.publishers {
                let acknowledged = acknowledged.clone();
                scope.spawn(move || publisher.run(address, Until::Killed, &acknowledged));
            }
            for _ in 0..acknowledgements {
                heard.recv_timeout(TIMEOUT).expect("an acknowledgement");
            }
            daemon.crash();
        });
    }

    /// Completes the open QoS 1 and QoS 2 exchanges of all publishers, and waits until all messages are delivered.
    fn finish(&mut self, daemon: &Daemon) {
        let address = daemon.listener(0);
        let (acknowledged, _heard) = channel();
        for publisher in &mut self.publishers {
            publisher.run(address, Until::Settled, &acknowledged);
        }
        daemon
            .client("end")
            .publish(END, b"the last", Qos::ExactlyOnce);
        let all = [&mut self.online, &mut self.sometimes, &mut self.offline];
        for subscriber in all.into_iter().flatten() {
            subscriber.run(address);
            let has_ended = subscriber.has_ended();
            assert!(has_ended, "{}: the broker closed", subscriber.client_id());
        }
    }

    fn subscribers(&self) -> impl Iterator<Item = &Subscriber> {
        self.online
            .iter()
            .chain(&self.sometimes)
            .chain(&self.offline)
    }

    /// Returns all pairs of a subscriber and a publisher.
    fn pairs(&self) -> impl Iterator<Item = (&Subscriber, &Publisher)> {
        self.subscribers().flat_map(|subscriber| {
            let pair = move |publisher| (subscriber, publisher);
            self.publishers.iter().map(pair)
        })
    }

    fn sum(&self) -> Totals {
        let mut sum = Totals::default();
        for publisher in &self.publishers {
            let acknowledged = publisher.acknowledged().len();
            // Every published message was acknowledged.
            assert_eq!(acknowledged, publisher.published() as usize);
            sum.acknowledged += acknowledged;
        }
        for (subscriber, publisher) in self.pairs() {
            let delivered = subscriber.delivered(publisher.topic());
            let unique: BTreeSet<_> = delivered.iter().collect();
            let again = delivered.len() - unique.len();
            sum.delivered += delivered.len();
            sum.lost += publisher.published() as usize - unique.len();
            match publisher.qos() {
                Qos::ExactlyOnce => sum.duplicated += again,
                _ => sum.repeated += again,
            }
        }
        sum
    }

    /// Checks that each subscriber got the messages of each publisher in order, apart from repeated deliveries.
    fn expect_order(&self) {
        for (subscriber, publisher) in self.pairs() {
            let mut seen = BTreeSet::new();
            let delivered = subscriber.delivered(publisher.topic());
            let first = delivered.iter().filter(|&number| seen.insert(*number));
            let (client_id, topic) = (subscriber.client_id(), publisher.topic());
            assert!(first.is_sorted(), "{client_id}, {topic}: out of order");
        }
    }

    /// Checks that the broker has retained the last message of each publisher.
    fn expect_retained(&self, daemon: &Daemon) {
        for publisher in &self.publishers {
            let mut client = daemon.client("late");
            client.subscribe(publisher.topic(), Qos::AtMostOnce);
            let last = publisher.payload(publisher.published() - 1);
            client.expect_message(publisher.topic(), last.as_bytes());
            client.disconnect();
        }
    }
}
