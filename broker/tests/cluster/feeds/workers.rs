//! A queue with keys under load, while workers hang and crash and the queue's node is killed.
//!
//! To see the figures of a longer run:
//! `DUNLIN_TEST_SCALE=20 cargo test --release -p dunlin --test cluster feeds::workers -- --nocapture`

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard};
use std::task::Poll;
use std::thread;
use std::time::{Duration, Instant};

use dunlin_codec::{Ack, Packet, Publish, Qos, ReasonCode, Version};
use dunlin_testkit::managed::get;
use dunlin_testkit::{Client, id, scaled};
use serde_json::Value;

use super::{declaring, expect_queue, number, property};
use crate::failover::WAIT;
use crate::load::{StopOnDrop, lock_load};

const QUEUE: &str = r#"queues = [
    { name = "jobs", topics = ["jobs/#"], key = "topic", ack_timeout = "2s", retry_delay = "200ms" },
]"#;
/// Default of `max_deliveries`.
const MAX_DELIVERIES: u32 = 5;
const KEYS: usize = 1000;
/// Message that every worker rejects.
const POISON: Job = Job { key: 7, round: 1 };
/// Number of messages that a faulty worker acknowledges first.
const BEFORE_FAULT: usize = 50;
/// Number of messages that each publisher sends at once, and its pause after their acknowledgement.
const WINDOW: usize = 32;
const PAUSE: Duration = Duration::from_millis(if cfg!(debug_assertions) { 100 } else { 10 });

/// Message of the queue. Each round has one for each key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Job {
    key: usize,
    round: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Behaviour {
    Works,
    /// Stays connected, and acknowledges nothing more.
    Hangs,
    /// Closes its socket with unacknowledged messages.
    Crashes,
}

/// Observations of all clients. A worker adds a delivery before it answers.
#[derive(Default)]
struct Ledger {
    keys: Vec<Key>,
    deliveries: usize,
    /// Value of `delivery-count` in each rejected delivery of the poison message.
    rejections: Vec<u32>,
    /// Messages that a faulty worker has got and not acknowledged.
    abandoned: Vec<(Behaviour, Job)>,
    last_processed: Option<Instant>,
    longest_pause: Duration,
}

#[derive(Clone, Default)]
struct Key {
    /// Number of rounds for which the publisher has a PUBACK.
    acknowledged: u32,
    /// Rounds in the order of their first deliveries.
    delivered: Vec<u32>,
    /// Rounds in the order in which workers have first finished them.
    processed: Vec<u32>,
}

struct Run {
    addresses: [SocketAddr; 3],
    ledger: Mutex<Ledger>,
    stops_publishing: AtomicBool,
    is_over: AtomicBool,
}

#[test]
fn a_queue_keeps_its_messages_and_their_order_when_workers_and_its_node_fail() {
    let _load = lock_load();
    let mut nodes = declaring(QUEUE);
    let run = &Run {
        addresses: nodes.each_ref().map(|it| it.listener(0)),
        ledger: Mutex::new(Ledger {
            keys: vec![Key::default(); KEYS],
            ..Ledger::default()
        }),
        stops_publishing: AtomicBool::new(false),
        is_over: AtomicBool::new(false),
    };
    thread::scope(|scope| {
        use Behaviour::{Crashes, Hangs, Works};
        let _stops = [&run.stops_publishing, &run.is_over].map(StopOnDrop);
        for (worker, behaviour) in [Works, Works, Works, Crashes, Hangs]
            .into_iter()
            .enumerate()
        {
            let client = run.join(worker, worker % 3);
            scope.spawn(move || run.work(worker, client, behaviour));
        }
        let publishers = [0, 1, 2].map(|at| scope.spawn(move || run.publish(at)));
        WAIT.until(
            "both workers have failed, and the poison is retried",
            || {
                let ledger = run.ledger();
                let has_failed = |wanted| ledger.abandoned.iter().any(|it| it.0 == wanted);
                has_failed(Hangs) && has_failed(Crashes) && ledger.rejections.len() >= 2
            },
        );
        expect_queue(&nodes[1], |it| it["node"] == "n0");
        nodes[0].crash();
        let killed_in = run.ledger().keys[0].acknowledged;
        for round in killed_in..=killed_in + scaled(1) as u32 {
            WAIT.until("another round is processed", || {
                (run.ledger().keys.iter()).all(|it| it.processed.len() > round as usize)
            });
        }
        run.stops_publishing.store(true, Relaxed);
        for publisher in publishers {
            publisher.join().expect("all messages are acknowledged");
        }
        WAIT.matching(|| run.ledger().missing().first().copied(), Option::is_none);
        expect_queue(&nodes[1], |it| {
            it["messages"] == 0 && it["dead_letters"] != 0
        });
    });
    let answer = get(&nodes[2], "queues/jobs/dead-letters");
    run.ledger()
        .check(answer["dead_letters"].as_array().expect("a list"));
}

impl Run {
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().expect("nobody panicked")
    }

    /// Publishes to a third of the keys, and continues at the next node if its own fails.
    fn publish(&self, at: usize) {
        let connect = |node: usize| {
            let mut client =
                Client::clean(&self.addresses[node], Version::Mqtt5, &format!("p{at}"));
            client.set_timeout(Duration::from_secs(60));
            client
        };
        let (mut client, keys) = (connect(at), Vec::from_iter((at..KEYS).step_by(3)));
        for round in (0..).take_while(|_| !self.stops_publishing.load(Relaxed)) {
            for mut window in keys.chunks(WINDOW) {
                while !window.is_empty() {
                    let taken = send_jobs(&mut client, window, round);
                    for key in window.split_off(..taken).expect("they were sent") {
                        self.ledger().keys[*key].acknowledged = round + 1;
                    }
                    if !window.is_empty() {
                        assert_eq!(at, 0, "only the first node fails");
                        client = connect(1);
                    }
                }
                thread::sleep(PAUSE);
            }
        }
    }

    fn join(&self, worker: usize, node: usize) -> Client {
        let client_id = format!("w{worker}");
        let mut client = Client::clean(&self.addresses[node], Version::Mqtt5, &client_id);
        client.subscribe("$queue/jobs", Qos::AtLeastOnce);
        client.set_timeout(Duration::from_millis(100));
        client
    }

    fn work(&self, worker: usize, mut client: Client, behaviour: Behaviour) {
        let mut received = 0;
        while !self.is_over.load(Relaxed) {
            let frame = match client.poll_until_gone() {
                Poll::Pending => continue,
                Poll::Ready(Some(frame)) => frame,
                Poll::Ready(None) => {
                    assert_eq!(worker, 0, "only the first node fails");
                    client = self.join(worker, 2);
                    continue;
                }
            };
            let key = frame.publish().topic.strip_prefix("jobs/");
            let job = Job {
                key: key.and_then(|it| it.parse().ok()).expect("a key"),
                round: number(&frame),
            };
            let mut ledger = self.ledger();
            ledger.deliveries += 1;
            add_once(&mut ledger.keys[job.key].delivered, job.round);
            received += 1;
            if behaviour != Behaviour::Works && received > BEFORE_FAULT {
                ledger.abandoned.push((behaviour, job));
                if behaviour == Behaviour::Crashes {
                    return;
                }
                continue;
            }
            let mut ack = Ack::success(frame.publish().packet_id.expect("QoS 1"));
            if job == POISON {
                ack.reason = ReasonCode::PayloadFormatInvalid;
                ledger.rejections.push(property(&frame, "delivery-count"));
            } else {
                ledger.finish(job);
            }
            drop(ledger);
            client.send_if_there(&Packet::Puback(ack));
        }
    }
}

/// Publishes a message for each key. Returns how many were acknowledged before the connection ended.
fn send_jobs(client: &mut Client, keys: &[usize], round: u32) -> usize {
    for (key, packet_id) in keys.iter().zip(1..) {
        client.send_if_there(&Packet::Publish(Publish {
            topic: &format!("jobs/{key}"),
            payload: &round.to_be_bytes(),
            qos: Qos::AtLeastOnce,
            packet_id: Some(id(packet_id)),
            ..Publish::default()
        }));
    }
    let answers = keys.iter().map_while(|_| client.read_until_gone());
    answers
        .inspect(|it| assert_eq!(it.puback().1, ReasonCode::Success))
        .count()
}

fn add_once(rounds: &mut Vec<u32>, round: u32) {
    if !rounds.contains(&round) {
        rounds.push(round);
    }
}

impl Ledger {
    fn finish(&mut self, job: Job) {
        add_once(&mut self.keys[job.key].processed, job.round);
        if let Some(before) = self.last_processed.replace(Instant::now()) {
            self.longest_pause = self.longest_pause.max(before.elapsed());
        }
    }

    /// Returns the acknowledged messages that no worker has finished, except the poison message.
    fn missing(&self) -> Vec<Job> {
        let all = (self.keys.iter().enumerate())
            .flat_map(|(key, it)| (0..it.acknowledged).map(move |round| Job { key, round }));
        all.filter(|it| *it != POISON && !self.keys[it.key].processed.contains(&it.round))
            .collect()
    }

    fn check(&self, dead_letters: &[Value]) {
        let acknowledged: u32 = self.keys.iter().map(|it| it.acknowledged).sum();
        let is_disordered = |key: &&Key| !key.delivered.is_sorted() || !key.processed.is_sorted();
        let disordered = self.keys.iter().filter(is_disordered).count();
        let abandoned = |wanted| self.abandoned.iter().filter(|it| it.0 == wanted).count();
        println!(
            "{acknowledged} acknowledged messages with {KEYS} keys: {} lost, {disordered} keys out of order, {} dead letter(s)\n\
             {} repeated deliveries; {} left with the hung worker, {} with the crashed one\n\
             poison message rejected in deliveries {:?}; longest pause of the queue {:.1?}",
            self.missing().len(),
            dead_letters.len(),
            self.deliveries - acknowledged as usize,
            abandoned(Behaviour::Hangs),
            abandoned(Behaviour::Crashes),
            self.rejections,
            self.longest_pause,
        );
        assert_eq!((self.missing(), disordered), (Vec::new(), 0));
        let [letter] = dead_letters else {
            panic!("{dead_letters:?}");
        };
        assert_eq!(letter["topic"], format!("jobs/{}", POISON.key));
        assert_eq!(letter["deliveries"], MAX_DELIVERIES);
    }
}
