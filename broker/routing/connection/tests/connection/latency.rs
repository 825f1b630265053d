//! Delivery times, from the acceptance of a message to its acknowledgement, with a clock that the tests advance.

use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_connection::{ConnectionLimits, Feeds, Relays};
use dunlin_metrics::{DeliveryPath, RecipientKind};
use dunlin_queues::{FeedId, FeedKind};
use dunlin_router::ports::OfflineDestination;
use dunlin_router::{Origin, Publication, Recipients};
use dunlin_session::{Message, MessageParts, Provenance};
use dunlin_time::{Clock, ManualClock, WallTime};
use dunlin_topic::TopicName;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::LocalSet;

use crate::broker::{Broker, read};
use crate::bursts::subscriber;
use crate::parking::{broker_with_queue, wait_for_consumer};
use crate::turns::{SUBACK, SUBSCRIBE, connect, yield_until};
use crate::{durable, node_refusals};

/// PUBLISH to "t" with QoS 1 and packet ID 1.
const PUBLISH: [u8; 7] = [0x32, 5, 0, 1, b't', 0, 1];
const PUBACK: [u8; 4] = [0x40, 2, 0, 1];

/// Runs a test with a broker whose system clock and process clock both show one second.
async fn run(test: impl AsyncFnOnce(&Broker, &ManualClock)) {
    let run = async {
        let (broker, clock) = Broker::with_manual_clock();
        advance(clock, 1);
        test(&broker, clock).await;
    };
    LocalSet::new().run_until(run).await;
}

fn advance(clock: &ManualClock, seconds: u64) {
    clock.advance(Duration::from_secs(seconds));
}

/// Returns the recipient, the number of deliveries and the sum of their seconds for each histogram that isn't empty.
fn measured(broker: &Broker, from_node: bool) -> Vec<(&'static str, u64, u64)> {
    let all = RecipientKind::ALL.map(|recipient| {
        let times = broker.metrics.delivery_times(DeliveryPath {
            from_node,
            recipient,
        });
        (
            recipient.name(),
            times.count(),
            times.sum_seconds().round() as u64,
        )
    });
    all.into_iter().filter(|(_, count, _)| *count > 0).collect()
}

async fn exchange(client: &mut TcpStream, packets: &[u8], response: &[u8]) {
    client.write_all(packets).await.unwrap();
    assert_eq!(read(client, response.len()).await, response);
}

/// Receives a message like [`PUBLISH`], and acknowledges it after some time. Returns when the broker has measured it.
async fn process(broker: &Broker, client: &mut TcpStream, clock: &ManualClock, seconds: u64) {
    let publish = read(client, PUBLISH.len()).await;
    assert_eq!(publish[..5], PUBLISH[..5]);
    advance(clock, seconds);
    let totals = || [measured(broker, false), measured(broker, true)];
    let before = totals();
    client
        .write_all(&[0x40, 2, publish[5], publish[6]])
        .await
        .unwrap();
    yield_until(|| totals() != before).await;
}

/// Creates a message to "t" with QoS 1, as it comes from a disk or another node.
fn accepted_at(accepted_ms: u64) -> Message {
    let mut provenance = Vec::new();
    Provenance {
        accepted_ms,
        serial: 1,
        client_id: "p",
        user_name: "",
    }
    .encode(&mut provenance);
    let parts = MessageParts {
        qos: Qos::AtLeastOnce,
        topic: "t",
        provenance: &provenance,
        ..MessageParts::default()
    };
    Message::new(parts, &mut Vec::new())
}

#[tokio::test]
async fn the_time_includes_the_queue_and_ends_with_puback() {
    run(async |broker, clock| {
        let mut subscriber = subscriber(broker, b's').await;
        let mut publisher = broker.client(&connect(b'p')).await;
        exchange(&mut publisher, &PUBLISH, &PUBACK).await;
        exchange(&mut publisher, &PUBLISH, &PUBACK).await;
        assert!(measured(broker, false).is_empty());
        // Only one message may be in flight, so the second one waits for the first.
        process(broker, &mut subscriber, clock, 2).await;
        process(broker, &mut subscriber, clock, 3).await;
        assert_eq!(measured(broker, false), [("subscriber", 2, 2 + 5)]);
    })
    .await;
}

#[tokio::test]
async fn the_time_ends_with_pubrec_at_qos_2() {
    run(async |broker, clock| {
        let mut subscriber = broker.client(&connect(b's')).await;
        exchange(
            &mut subscriber,
            &[0x82, 6, 0, 1, 0, 1, b't', 2],
            &[0x90, 3, 0, 1, 2],
        )
        .await;
        let mut publisher = broker.client(&connect(b'p')).await;
        exchange(
            &mut publisher,
            &[0x34, 5, 0, 1, b't', 0, 1],
            &[0x50, 2, 0, 1],
        )
        .await;
        let publish = read(&mut subscriber, 7).await;
        let packet = |first: u8| [first, 2, publish[5], publish[6]];
        advance(clock, 2);
        exchange(&mut subscriber, &packet(0x50), &packet(0x62)).await;
        advance(clock, 3);
        subscriber.write_all(&packet(0x70)).await.unwrap();
        exchange(&mut subscriber, &[0xC0, 0], &[0xD0, 0]).await;
        assert_eq!(measured(broker, false), [("subscriber", 1, 2)]);
    })
    .await;
}

#[tokio::test]
async fn each_message_of_a_burst_with_qos_0_counts_when_it_is_written() {
    run(async |broker, _| {
        let mut subscriber = subscriber(broker, b's').await;
        let mut publisher = broker.client(&connect(b'p')).await;
        let packets = [0x30, 4, 0, 1, b't', b'x'].repeat(20);
        publisher.write_all(&packets).await.unwrap();
        assert_eq!(read(&mut subscriber, packets.len()).await, packets);
        assert_eq!(measured(broker, false), [("subscriber", 20, 0)]);
    })
    .await;
}

#[tokio::test]
async fn queued_and_unacknowledged_messages_of_a_burst_have_an_age() {
    run(async |broker, clock| {
        let mut subscriber = subscriber(broker, b's').await;
        let mut publisher = broker.client(&connect(b'p')).await;
        let packets = Vec::from_iter((1..=20).flat_map(|id| [0x32, 5, 0, 1, b't', 0, id]));
        let pubacks = Vec::from_iter((1..=20).flat_map(|id| [0x40, 2, 0, id]));
        exchange(&mut publisher, &packets, &pubacks).await;
        // The first message on a topic may precede the burst.
        process(broker, &mut subscriber, clock, 60).await;
        let session = broker.router.session("s").unwrap();
        assert!(session.oldest_message().unwrap().provenance().is_empty());
        assert_eq!(broker.router.queued_since(&session), Some(1000));
        let details = session.details().await.unwrap();
        assert_eq!(details.oldest_inflight_ms, Some(1000));
    })
    .await;
}

#[tokio::test]
async fn a_message_that_has_waited_for_an_offline_client_counts_separately() {
    run(async |broker, clock| {
        drop(durable::subscriber(broker, b's', 1).await);
        let session = broker.router.session("s").unwrap();
        yield_until(|| !session.is_connected()).await;
        let mut publisher = broker.client(&connect(b'p')).await;
        durable::assert_answer_after_commit(broker, &mut publisher, &PUBLISH, &PUBACK).await;
        advance(clock, 60);
        let mut subscriber = TcpStream::connect(broker.address).await.unwrap();
        subscriber.write_all(&durable::connect(b's')).await.unwrap();
        broker.commit_continuously();
        assert_eq!(read(&mut subscriber, 4).await, [0x20, 2, 1, 0]);
        process(broker, &mut subscriber, clock, 2).await;
        assert_eq!(measured(broker, false), [("offline_session", 1, 62)]);
    })
    .await;
}

#[tokio::test]
async fn retained_messages_only_count_if_they_are_new() {
    run(async |broker, clock| {
        broker.commit_continuously();
        let mut subscriber = TcpStream::connect(broker.address).await.unwrap();
        subscriber
            .write_all(b"\x10\x0e\0\x04MQTT\x05\x02\0\0\0\0\x01s")
            .await
            .unwrap();
        let length = read(&mut subscriber, 2).await[1];
        read(&mut subscriber, length.into()).await;
        let mut publisher = broker.client(&connect(b'p')).await;
        let retain_and_ping = [0x31, 4, 0, 1, b't', b'x', 0xC0, 0];
        exchange(&mut publisher, &retain_and_ping, &[0xD0, 0]).await;
        advance(clock, 60);
        // The subscription has QoS 0 and Retain As Published.
        let subscribe = [0x82, 7, 0, 1, 0, 0, 1, b't', 0x08];
        exchange(&mut subscriber, &subscribe, &[0x90, 4, 0, 1, 0, 0]).await;
        let delivery = [0x31, 5, 0, 1, b't', 0, b'x'];
        assert_eq!(read(&mut subscriber, delivery.len()).await, delivery);
        assert!(measured(broker, false).is_empty());
        exchange(&mut publisher, &retain_and_ping, &[0xD0, 0]).await;
        assert_eq!(read(&mut subscriber, delivery.len()).await, delivery);
        assert_eq!(measured(broker, false), [("subscriber", 1, 0)]);
    })
    .await;
}

#[tokio::test]
async fn a_bridge_is_its_own_kind_of_recipient() {
    run(async |broker, clock| {
        let mut publisher = broker.client(&connect(b'p')).await;
        let limits = ConnectionLimits {
            is_bridge: true,
            ..ConnectionLimits::default()
        };
        broker.context.limits.store(limits.into());
        let mut bridge = broker
            .client(b"\x10\x15\0\x04MQTT\x04\x02\0\0\0\x09$bridge.b")
            .await;
        exchange(&mut bridge, &SUBSCRIBE, &SUBACK).await;
        exchange(&mut publisher, &PUBLISH, &PUBACK).await;
        process(broker, &mut bridge, clock, 4).await;
        assert_eq!(measured(broker, false), [("bridge", 1, 4)]);
    })
    .await;
}

#[tokio::test]
async fn the_hop_to_another_node_does_not_count() {
    run(async |broker, _| {
        let mut node = node_refusals::connect(broker).await;
        let mut dispatch = broker.router.dispatch(None, Arc::default());
        let destination = OfflineDestination {
            store_id: 2,
            qos: Qos::AtLeastOnce,
            recipients: Recipients::Persistent,
        };
        dispatch.queue_for_node(&accepted_at(1000), destination);
        dispatch.flush();
        assert_eq!(read(&mut node, 8).await, [0x32, 6, 0, 1, b't', 0, 1, 0]);
        exchange(&mut node, &[0x40, 2, 0, 1, 0xC0, 0], &[0xD0, 0]).await;
        assert!(measured(broker, false).is_empty() && measured(broker, true).is_empty());
    })
    .await;
}

#[tokio::test]
async fn the_time_in_the_queue_of_another_node_counts() {
    run(async |broker, clock| {
        let mut subscriber = subscriber(broker, b's').await;
        advance(clock, 19 * 60);
        let message = accepted_at(1000);
        let counters = broker.metrics.register_thread();
        counters.begin_turn(clock.now().monotonic.0 * 1000);
        let mut dispatch = broker.router.dispatch(None, counters);
        let publication = Publication {
            provenance: message.provenance(),
            origin: Origin::Node {
                packet_id: None,
                recipients: Recipients::All,
                number: None,
            },
            ..Publication::from_server(TopicName::new("t").unwrap(), Qos::AtLeastOnce, false, b"")
        };
        dispatch.publish(publication).unwrap();
        dispatch.flush();
        process(broker, &mut subscriber, clock, 2).await;
        assert_eq!(measured(broker, true), [("subscriber", 1, 19 * 60 + 2)]);
    })
    .await;
}

#[tokio::test]
async fn the_time_in_a_declared_queue_counts() {
    let run = async {
        let clock: &'static ManualClock = Box::leak(Box::new(ManualClock::at(WallTime(0))));
        advance(clock, 1);
        let relays = Arc::new(Relays::new(0));
        let feeds = Feeds::default();
        let queue = FeedId::new(FeedKind::Queue, "q").unwrap();
        let broker = broker_with_queue(Clock::manual(clock), &relays, &feeds, &queue).await;
        let mut consumer = broker.client(&connect(b'c')).await;
        exchange(&mut consumer, b"\x82\x0d\0\x01\0\x08$queue/q\x01", &SUBACK).await;
        wait_for_consumer(&feeds, &queue).await;
        let mut publisher = broker.client(&connect(b'p')).await;
        exchange(&mut publisher, &PUBLISH, &PUBACK).await;
        exchange(&mut publisher, &PUBLISH, &PUBACK).await;
        process(&broker, &mut consumer, clock, 2).await;
        process(&broker, &mut consumer, clock, 3).await;
        assert_eq!(measured(&broker, false), [("queue", 2, 2 + 5)]);
    };
    LocalSet::new().run_until(run).await;
}
