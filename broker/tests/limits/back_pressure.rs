//! Full queues of connected subscribers: acknowledged messages arrive, unless the subscriber has stalled.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::thread;
use std::time::Duration;

use dunlin_codec::{Packet, Publish, Qos, ReasonCode, Version, encode};
use dunlin_testkit::flow::{Publisher, Subscriber, expect_all};
use dunlin_testkit::{Daemon, id, scaled};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::TestRunner;

use crate::queues::publish;

const SHORT_WAIT: &str = "limits.queued_messages = 5\nlimits.backpressure_timeout = \"300ms\"\n";

fn qos_1(bursts: Vec<u16>, payload_bytes: usize) -> Publisher {
    Publisher {
        version: Version::Mqtt311,
        qos: Qos::AtLeastOnce,
        bursts,
        payload_bytes,
    }
}

/// Starts one broker with one worker, and one with several.
fn brokers(settings: &str) -> impl Iterator<Item = Daemon> {
    [1, 3]
        .into_iter()
        .map(move |workers| Daemon::with(&format!("workers = {workers}\n{settings}")))
}

#[test]
fn a_burst_larger_than_the_queue_arrives() {
    for broker in brokers("limits.queued_messages = 100\n") {
        let subscriber = Subscriber::with_receive_maximum(1000);
        expect_all(&broker, &[qos_1(vec![1500], 0)], &broker, &subscriber);
    }
}

#[test]
fn a_pause_of_a_subscriber_loses_nothing() {
    for broker in brokers("limits.queued_messages = 100\nlimits.backpressure_timeout = \"30s\"\n") {
        let subscriber = Subscriber {
            pauses: [(50, Duration::from_secs(3))].into(),
            ..Subscriber::with_receive_maximum(20)
        };
        expect_all(&broker, &[qos_1(vec![20; 100], 0)], &broker, &subscriber);
        assert!(broker.metric("queue_waits_total") > 0);
    }
}

/// The subscriber needs longer than the timeout for its queue, but not for one message.
#[test]
fn a_slow_subscriber_of_large_messages_loses_nothing() {
    for broker in
        brokers("limits.queued_bytes = \"3 MiB\"\nlimits.backpressure_timeout = \"1500ms\"\n")
    {
        let subscriber = Subscriber {
            pauses: (0..40).map(|at| (at, Duration::from_millis(70))).collect(),
            ..Subscriber::with_receive_maximum(1)
        };
        expect_all(
            &broker,
            &[qos_1(vec![5; 12], 100_000)],
            &broker,
            &subscriber,
        );
    }
}

#[test]
fn a_stalled_subscriber_stops_publishers_only_until_the_timeout_and_again_after_progress() {
    for broker in brokers(&format!("{SHORT_WAIT}limits.when_full = \"drop_new\"\n")) {
        let mut stalled = Subscriber::with_receive_maximum(1).connect(&broker, "stalled", "t");
        let mut publisher = broker.client("publisher");
        assert_eq!(publish(&mut publisher, "t", b"", 1), ReasonCode::Success);
        let first = stalled.receive().publish().packet_id.expect("QoS 1");
        let mut reasons = |count| -> Vec<_> {
            (0..count)
                .map(|_| publish(&mut publisher, "t", b"", 1))
                .collect()
        };
        let (accepted, refused) = (ReasonCode::Success, ReasonCode::QuotaExceeded);
        assert_eq!(reasons(8), [&[accepted; 5][..], &[refused; 3]].concat());
        let waits = broker.metric("queue_waits_total");
        stalled.puback(first);
        stalled.receive();
        stalled.ping();
        assert_eq!(reasons(3), [accepted, refused, refused]);
        assert_eq!(broker.metric("queue_waits_total"), waits + 1);
        assert_eq!(broker.metric("messages_dropped_queue_full_total"), 5);
    }
}

#[test]
fn a_stalled_clean_subscriber_is_disconnected_and_the_others_continue() {
    for mut broker in brokers(SHORT_WAIT) {
        let mut stalled = Subscriber::with_receive_maximum(1).connect(&broker, "stalled", "t");
        let mut other = broker.client("other");
        other.subscribe("t", Qos::AtMostOnce);
        let mut publisher = broker.client("publisher");
        for number in 0..10 {
            assert_eq!(
                publish(&mut publisher, "t", &[number], 1),
                ReasonCode::Success
            );
            other.expect_message("t", &[number]);
            if number == 0 {
                assert_eq!(stalled.receive().publish().payload, [0]);
            }
        }
        stalled.expect_end(ReasonCode::QuotaExceeded);
        assert_eq!(broker.metric("slow_consumers_closed_total"), 1);
        let line = broker.expect_log("slow subscriber disconnected");
        assert!(line.contains("limits.queued_messages"), "{line}");
    }
}

/// The client's acknowledgements are behind more of its own messages than the broker reads ahead.
#[test]
fn a_client_receives_a_flood_of_its_own_messages() {
    const MESSAGES: u16 = 1000;
    for broker in brokers("limits.queued_messages = 10\nlimits.backpressure_timeout = \"30s\"\n") {
        let mut client = Subscriber::with_receive_maximum(5).connect(&broker, "echo", "t");
        let mut bytes = Vec::new();
        for packet_id in (1..=MESSAGES).map(id) {
            let publish = Publish {
                topic: "t",
                payload: &[0; 300],
                qos: Qos::AtLeastOnce,
                packet_id: Some(packet_id),
                ..Publish::default()
            };
            encode(&Packet::Publish(publish), Version::Mqtt5, &mut bytes).expect("a packet");
        }
        client.send_bytes(&bytes);
        for _ in 0..2 * MESSAGES {
            match client.receive().packet() {
                Packet::Publish(publish) => client.puback(publish.packet_id.expect("QoS 1")),
                Packet::Puback(ack) => assert_eq!(ack.reason, ReasonCode::Success),
                other => panic!("{other:?}"),
            }
        }
    }
}

#[derive(Clone, Debug)]
struct Scenario {
    workers: u16,
    queued_messages: u32,
    queued_bytes: &'static str,
    publishers: Vec<Publisher>,
    subscribers: Vec<Subscriber>,
    /// Members of one shared subscription.
    members: Vec<Subscriber>,
    /// Whether another subscriber reads nothing until all messages are published.
    has_stalled: bool,
}

fn any_publisher() -> impl Strategy<Value = Publisher> {
    let versions = select(&[Version::Mqtt311, Version::Mqtt5][..]);
    let qos = select(&[Qos::AtLeastOnce, Qos::AtLeastOnce, Qos::ExactlyOnce][..]);
    let parts = (
        versions,
        qos,
        vec(1..150u16, 1..4),
        select(&[0, 100, 3000][..]),
    );
    parts.prop_map(|(version, qos, bursts, payload_bytes)| Publisher {
        version,
        qos,
        bursts,
        payload_bytes,
    })
}

fn any_subscriber() -> impl Strategy<Value = Subscriber> {
    let qos = select(&[Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce][..]);
    let pauses = btree_map(
        0..300usize,
        (0..200u64).prop_map(Duration::from_millis),
        0..3,
    );
    let parts = (any::<bool>(), qos, select(&[1, 10, 1000][..]), pauses);
    parts.prop_map(|(is_persistent, qos, receive_maximum, pauses)| Subscriber {
        is_persistent,
        qos,
        receive_maximum,
        pauses,
    })
}

prop_compose! {
    fn any_scenario()(
        workers in 1..=4u16,
        queued_messages in select(&[1, 2, 10, 100, 10_000][..]),
        queued_bytes in select(&["1 KiB", "20 KiB", "8 MiB"][..]),
        publishers in vec(any_publisher(), 1..6),
        subscribers in vec(any_subscriber(), 1..4),
        members in vec(any_subscriber(), 0..3),
        has_stalled in proptest::bool::weighted(0.2),
    ) -> Scenario {
        Scenario { workers, queued_messages, queued_bytes, publishers, subscribers, members, has_stalled }
    }
}

impl Scenario {
    fn run(&self) {
        let Scenario {
            workers,
            queued_messages,
            queued_bytes,
            ..
        } = self;
        let timeout = if self.has_stalled { "3s" } else { "60s" };
        let when_full = if self.has_stalled { "drop_new" } else { "auto" };
        let broker = Daemon::with(&format!(
            "workers = {workers}\ndurability = \"os\"\nlimits.queued_messages = {queued_messages}\n\
             limits.queued_bytes = \"{queued_bytes}\"\nlimits.backpressure_timeout = \"{timeout}\"\n\
             limits.when_full = \"{when_full}\"\n"
        ));
        let total: usize = self.publishers.iter().map(Publisher::messages).sum();
        let stalling = Subscriber::with_receive_maximum(1);
        let stalled = self
            .has_stalled
            .then(|| stalling.connect(&broker, "stalled", "t/#"));
        let missing_for_members = &AtomicUsize::new(total);
        let seen_by_members = &Mutex::new(BTreeSet::new());
        thread::scope(|scope| {
            for (number, subscriber) in self.subscribers.iter().enumerate() {
                let client = subscriber.connect(&broker, &format!("subscriber-{number}"), "t/#");
                scope.spawn(move || subscriber.run(client, &AtomicUsize::new(total)));
            }
            for (number, member) in self.members.iter().enumerate() {
                let client = member.connect(&broker, &format!("member-{number}"), "$share/g/t/#");
                if self.members.len() == 1 {
                    scope.spawn(move || member.run(client, missing_for_members));
                    continue;
                }
                // A message that moves from a slow member arrives after newer ones, but only once in the whole group.
                let check = move |topic: &str, number| {
                    let is_new = seen_by_members
                        .lock()
                        .expect("no panic")
                        .insert((topic.to_owned(), number));
                    assert!(is_new, "{topic} {number} arrived twice");
                };
                scope.spawn(move || member.run_with(client, missing_for_members, check));
            }
            for (number, publisher) in self.publishers.iter().enumerate() {
                let address = broker.listener(0);
                scope.spawn(move || publisher.run(address, number));
            }
        });
        let dropped = broker.metric("messages_dropped_queue_full_total") as usize;
        match stalled {
            Some(client) => stalling.run(client, &AtomicUsize::new(total - dropped)),
            None => assert_eq!(dropped, 0),
        }
    }
}

#[test]
fn acknowledged_messages_reach_every_subscriber_that_makes_progress() {
    let config = ProptestConfig {
        cases: scaled(16) as u32,
        // A failure depends on timing, so a smaller scenario would rarely show it again.
        max_shrink_iters: 0,
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let result = TestRunner::new(config).run(&any_scenario(), |scenario| {
        scenario.run();
        Ok(())
    });
    result.expect("no scenario loses a message");
}
