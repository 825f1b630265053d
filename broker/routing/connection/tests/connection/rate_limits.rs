//! Rate limits hold between packets, across reconnects, and when a connection ends.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use dunlin_connection::{ConnectionLimits, RateLimit};
use dunlin_metrics::Counter;
use dunlin_time::ManualClock;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::LocalSet;

use crate::broker::{Broker, read};
use crate::turns::{SUBACK, SUBSCRIBE, connect, connect_with_will, yield_until};
use crate::unread_input::wake;

const MESSAGE: [u8; 6] = [0x30, 4, 0, 1, b't', b'x'];
const DISCONNECT: [u8; 2] = [0xE0, 0];

/// Starts a broker with these limits per second. 0 means no limit.
fn start(messages: u32, bytes: u32) -> (Broker, &'static ManualClock) {
    let (broker, clock) = Broker::with_manual_clock();
    let rate = |limit| NonZeroU32::new(limit).map(|per_second| RateLimit { per_second });
    broker.context.limits.store(Arc::new(ConnectionLimits {
        messages: rate(messages),
        bytes: rate(bytes),
        ..ConnectionLimits::default()
    }));
    (broker, clock)
}

/// Returns the number of handled messages after the broker has read everything that the client has sent.
async fn handled(broker: &Broker, client: &mut TcpStream) -> u64 {
    client.write_all(&[0xC0, 0]).await.unwrap();
    assert_eq!(read(client, 2).await, [0xD0, 0]);
    broker.metrics.total(Counter::PublishesReceived)
}

#[tokio::test]
async fn messages_of_one_write_pass_at_the_allowed_rate() {
    let other = [0x30, 4, 0, 1, b'u', b'x'];
    // Messages with one topic form bursts. The byte limit leaves room for PINGREQ.
    for (messages, bytes, second) in [(10, 0, MESSAGE), (10, 0, other), (0, 62, MESSAGE)] {
        let run = async {
            let (broker, clock) = start(messages, bytes);
            let mut client = broker.client(&connect(b'p')).await;
            let all = [MESSAGE, second].concat().repeat(2500);
            client.write_all(&all).await.unwrap();
            assert_eq!(handled(&broker, &mut client).await, 10);
            clock.advance(Duration::from_millis(500));
            assert_eq!(handled(&broker, &mut client).await, 15);
            clock.advance(Duration::from_secs(60));
            assert_eq!(handled(&broker, &mut client).await, 25);
        };
        LocalSet::new().run_until(run).await;
    }
}

#[tokio::test]
async fn acknowledgements_pass_the_waiting_messages() {
    let run = async {
        let (broker, _) = start(2, 0);
        let mut client = broker.client(&connect(b'p')).await;
        client.write_all(&SUBSCRIBE).await.unwrap();
        assert_eq!(read(&mut client, 5).await, SUBACK);
        let message = |id| [0x32, 6, 0, 1, b't', 0, id, id];
        let all: Vec<_> = (1..=5).flat_map(message).collect();
        client.write_all(&all).await.unwrap();
        // Two PUBACK packets and the first message. The second one is sent when the first is acknowledged.
        assert_eq!(read(&mut client, 16).await[8..], message(1));
        client.write_all(&[0x40, 2, 0, 1]).await.unwrap();
        assert_eq!(read(&mut client, 8).await, message(2));
        assert_eq!(handled(&broker, &mut client).await, 2);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn qos_0_messages_are_limited_while_others_wait_for_the_store() {
    let run = async {
        let (broker, _) = start(10, 0);
        let mut client = broker.client(&connect(b'p')).await;
        broker.store.set_busy(true);
        let retained = [0x33, 6, 0, 1, b'r', 0, 1, b'x'];
        let all = [&retained[..], &MESSAGE.repeat(100)].concat();
        client.write_all(&all).await.unwrap();
        assert_eq!(handled(&broker, &mut client).await, 10);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn a_reconnect_neither_flushes_messages_nor_refills_the_bucket() {
    let without_id = [0x10, 12, 0, 4, b'M', b'Q', b'T', b'T', 4, 2, 0, 0, 0, 0];
    for (connect, is_taken_over) in [
        (&connect(b'p')[..], true),
        (&connect(b'p'), false),
        (&without_id, false),
    ] {
        let run = async {
            let (broker, _) = start(10, 0);
            let mut open = Vec::new();
            for closed in 1..=3 {
                let mut client = broker.client(connect).await;
                client.write_all(&MESSAGE.repeat(100)).await.unwrap();
                assert_eq!(handled(&broker, &mut client).await, 10);
                if is_taken_over {
                    open.push(client);
                } else {
                    drop(client);
                    yield_until(|| broker.metrics.total(Counter::ConnectionsClosed) == closed)
                        .await;
                }
            }
            let dropped = broker.metrics.total(Counter::PublishesOverRateLimit);
            assert_eq!(dropped, if is_taken_over { 190 } else { 290 });
            let mut other = broker.client(&connect_with_will(b'o')).await;
            other.write_all(&MESSAGE.repeat(100)).await.unwrap();
            assert_eq!(handled(&broker, &mut other).await, 20);
        };
        LocalSet::new().run_until(run).await;
    }
}

#[tokio::test]
async fn messages_before_disconnect_are_published_at_the_allowed_rate() {
    for is_taken_over in [false, true] {
        let run = async {
            let (broker, clock) = start(10, 0);
            let total = |counter| broker.metrics.total(counter);
            let mut client = broker.client(&connect_with_will(b'p')).await;
            let all = [&MESSAGE.repeat(25)[..], &DISCONNECT].concat();
            client.write_all(&all).await.unwrap();
            drop(client);
            yield_until(|| total(Counter::PublishesReceived) == 10).await;
            clock.advance(Duration::from_secs(1));
            wake(&broker, "p").await;
            yield_until(|| total(Counter::PublishesReceived) == 20).await;
            if is_taken_over {
                broker.client(&connect(b'p')).await;
            } else {
                clock.advance(Duration::from_secs(1));
                wake(&broker, "p").await;
            }
            yield_until(|| total(Counter::ConnectionsClosed) > 0).await;
            let expected = if is_taken_over {
                [20, 5, 0]
            } else {
                [25, 0, 0]
            };
            let counters = [
                Counter::PublishesReceived,
                Counter::PublishesOverRateLimit,
                Counter::WillsPublished,
            ];
            assert_eq!(counters.map(total), expected);
        };
        LocalSet::new().run_until(run).await;
    }
}
