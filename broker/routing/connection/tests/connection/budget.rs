//! Expensive work proceeds in steps, between which other clients are served.

use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::{
    AccessPolicy, AccessRequest, AccessResponse, Authorizer, Coverage, Decision, Principal,
};
use dunlin_metrics::Counter;
use dunlin_router::Settings;
use dunlin_time::{Clock, ManualClock, WallTime};
use dunlin_topic::TopicFilter;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::LocalSet;
use tokio::time::timeout;

use crate::broker::{Broker, RESPONSE_TIMEOUT, read};
use crate::turns::{SUBACK, SUBSCRIBE, connect, yield_until};

fn start() -> Broker {
    Broker::with_settings(
        AccessPolicy::allow_all(),
        Clock::start(),
        Settings::default(),
    )
}

fn packet(first_byte: u8, body: &[u8]) -> Vec<u8> {
    let (mut bytes, mut length) = (vec![first_byte], body.len());
    while length >= 128 {
        bytes.push((length % 128) as u8 | 128);
        length /= 128;
    }
    [&bytes[..], &[length as u8], body].concat()
}

/// Returns a packet with ID 1 and `count` topic filters, each followed by `options`.
fn filters(first_byte: u8, count: usize, options: &[u8]) -> Vec<u8> {
    let filter = |n| [&[0, 4], format!("{n:04}").as_bytes(), options].concat();
    let body: Vec<_> = [0, 1]
        .into_iter()
        .chain((0..count).flat_map(filter))
        .collect();
    packet(first_byte, &body)
}

async fn retain(broker: &Broker, count: usize) -> TcpStream {
    let mut publisher = broker.client(&connect(b'p')).await;
    let message = |n| packet(0x31, format!("\0\x05{n:05}x").as_bytes());
    let all: Vec<_> = (0..count).flat_map(message).collect();
    publisher.write_all(&all).await.unwrap();
    yield_until(|| broker.router.retained_count_and_bytes().0 == count).await;
    publisher
}

#[tokio::test]
async fn a_small_subscribe_does_not_wait_for_large_ones() {
    let run = async {
        let broker = start();
        let mut small = broker.client(&connect(b's')).await;
        let mut large = Vec::new();
        for id in b'A'..b'K' {
            large.push(broker.client(&connect(id)).await);
        }
        let subscribe = filters(0x82, 5000, &[1]);
        for client in &mut large {
            client.write_all(&subscribe).await.unwrap();
        }
        yield_until(|| broker.router.total_subscriptions() > 0).await;
        small.write_all(&SUBSCRIBE).await.unwrap();
        assert_eq!(read(&mut small, 5).await, SUBACK);
        let made = broker.router.total_subscriptions();
        assert!(made < 50_000, "{made}");
        let suback = packet(0x90, &[&[0, 1][..], &[1; 5000]].concat());
        for client in &mut large {
            assert_eq!(read(client, suback.len()).await, suback);
        }
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn packets_keep_their_order_behind_many_filters() {
    let run = async {
        let broker = start();
        let mut client = broker.client(&connect(b's')).await;
        let message = packet(0x30, b"\0\x042999x");
        let (subscribe, unsubscribe) = (filters(0x82, 3000, &[0]), filters(0xa2, 3000, &[]));
        let all = [&subscribe[..], &message, &unsubscribe, &message].concat();
        client.write_all(&all).await.unwrap();
        let suback = packet(0x90, &[&[0, 1][..], &[0; 3000]].concat());
        let expected = [&suback[..], &message, &[0xb0, 2, 0, 1]].concat();
        assert_eq!(read(&mut client, expected.len()).await, expected);
        assert_eq!(broker.router.total_subscriptions(), 0);
        // Each packet counts once, although it has waited. The first one was CONNECT.
        assert_eq!(broker.metrics.total(Counter::PacketsReceived), 5);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn mqtt_3_8_1_1_a_waiting_subscribe_with_wrong_flags_closes_the_connection() {
    let run = async {
        let broker = start();
        let mut client = broker.client(&connect(b's')).await;
        let all = [filters(0x82, 3000, &[0]), filters(0x80, 1, &[0])].concat();
        client.write_all(&all).await.unwrap();
        let mut received = Vec::new();
        let closed = timeout(RESPONSE_TIMEOUT, client.read_to_end(&mut received));
        closed.await.unwrap().unwrap();
        let suback = packet(0x90, &[&[0, 1][..], &[0; 3000]].concat());
        assert_eq!(received, suback);
        assert_eq!(broker.metrics.total(Counter::ProtocolErrors), 1);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn a_message_behind_many_filters_survives_the_end_of_the_connection() {
    let run = async {
        let broker = start();
        let mut subscriber = broker.client(&connect(b's')).await;
        subscriber.write_all(&SUBSCRIBE).await.unwrap();
        assert_eq!(read(&mut subscriber, 5).await, SUBACK);
        let mut client = broker.client(&connect(b'c')).await;
        let message = packet(0x30, b"\0\x01tx");
        let all = [filters(0x82, 3000, &[0]), message.clone()].concat();
        client.write_all(&all).await.unwrap();
        drop(client);
        assert_eq!(read(&mut subscriber, message.len()).await, message);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn other_clients_are_served_while_retained_messages_are_scanned() {
    let run = async {
        let broker = start();
        let mut other = retain(&broker, 30_000).await;
        let mut subscriber = broker.client(&connect(b's')).await;
        let subscribe = [0x82, 6, 0, 1, 0, 1, b'#', 0];
        subscriber.write_all(&subscribe).await.unwrap();
        read(&mut subscriber, 5).await;
        let live = packet(0x30, b"\0\x05live!x");
        other.write_all(&live).await.unwrap();
        let received = read(&mut subscriber, 30_001 * live.len()).await;
        let position = received.chunks(live.len()).position(|it| it == live);
        assert!(position.unwrap() < 30_000);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn retained_messages_leave_room_for_publishers() {
    let run = async {
        let broker = Broker::start();
        let mut publisher = broker.client(&connect(b'p')).await;
        let message = |n| packet(0x33, &[0, 1, b'0' + n, 0, n, b'x']);
        let all: Vec<_> = (1..=70).flat_map(message).collect();
        publisher.write_all(&all).await.unwrap();
        yield_until(|| broker.router.retained_count_and_bytes().0 == 70).await;
        // The subscriber never acknowledges its first message, so its queue stays filled.
        let mut subscriber = broker.client(&connect(b's')).await;
        let subscribe = [0x82, 6, 0, 1, 0, 1, b'#', 1];
        subscriber.write_all(&subscribe).await.unwrap();
        read(&mut subscriber, 5 + 8).await;
        let session = broker.router.session("s").unwrap();
        yield_until(|| session.queue_len() >= 25).await;
        let queued = session.queue_len();
        let live = packet(0x30, b"\0\x01tx").repeat(20);
        publisher.write_all(&live).await.unwrap();
        yield_until(|| session.queue_len() == queued + 20).await;
        let limits = broker.router.queue_limits(&session);
        assert!(!session.wait_until_drained(
            &limits,
            broker.router.now().monotonic,
            std::task::Waker::noop()
        ));
    };
    LocalSet::new().run_until(run).await;
}

/// Rules whose check of a topic filter takes a millisecond of the test's clock.
struct SlowRules(&'static ManualClock);

impl Authorizer for SlowRules {
    fn authorize(&self, _: &Principal, _: &AccessRequest<'_>) -> AccessResponse {
        Decision::Allow.into()
    }

    fn topic_filter_coverage(&self, _: &Principal, _: TopicFilter<'_>) -> Coverage {
        self.0.advance(Duration::from_millis(1));
        Coverage::All
    }
}

#[tokio::test]
async fn other_clients_are_served_between_expensive_permission_checks() {
    let run = async {
        let clock: &'static ManualClock = Box::leak(Box::new(ManualClock::at(WallTime(0))));
        let access = AccessPolicy::allow_all().with_authorizer(Arc::new(SlowRules(clock)));
        let broker = Broker::with_settings(access, Clock::manual(clock), Settings::default());
        let mut other = broker.client(&connect(b'o')).await;
        let mut client = broker.client(&connect(b's')).await;
        // Without the cost of the rules, all filters would fit into one budget.
        client.write_all(&filters(0x82, 200, &[0])).await.unwrap();
        yield_until(|| broker.router.total_subscriptions() > 0).await;
        other.write_all(&[0xC0, 0]).await.unwrap();
        assert_eq!(read(&mut other, 2).await, [0xD0, 0]);
        let made = broker.router.total_subscriptions();
        assert!(made < 200, "{made}");
        yield_until(|| broker.router.total_subscriptions() == 200).await;
    };
    LocalSet::new().run_until(run).await;
}
