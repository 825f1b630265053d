use dunlin_metrics::Counter;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::{LocalSet, yield_now};
use tokio::time::timeout;

use crate::broker::{Broker, RESPONSE_TIMEOUT, assert_nothing_received, read};

/// Returns a CONNECT for a clean session, with a one-letter client ID.
pub fn connect(id: u8) -> [u8; 15] {
    [0x10, 13, 0, 4, b'M', b'Q', b'T', b'T', 4, 2, 0, 0, 0, 1, id]
}

/// Returns a CONNECT for a clean session, with the will "w" on topic "w".
pub fn connect_with_will(id: u8) -> [u8; 21] {
    [
        0x10, 19, 0, 4, b'M', b'Q', b'T', b'T', 4, 6, 0, 0, 0, 1, id, 0, 1, b'w', 0, 1, b'w',
    ]
}

/// SUBSCRIBE to topic "t" with QoS 1.
pub const SUBSCRIBE: [u8; 8] = [0x82, 6, 0, 1, 0, 1, b't', 1];
pub const SUBACK: [u8; 5] = [0x90, 3, 0, 1, 1];

#[tokio::test]
async fn waiting_messages_are_not_lost_when_their_client_disconnects() {
    let run = async {
        let broker = Broker::start();
        let mut subscriber = broker.client(&connect(b's')).await;
        subscriber.write_all(&SUBSCRIBE).await.unwrap();
        assert_eq!(read(&mut subscriber, 5).await, SUBACK);
        let mut publisher = broker.client(&connect_with_will(b'p')).await;
        // The subscriber never acknowledges the first message, so the others are queued. Back-pressure starts when 51
        // messages are in the queue.
        let mut bytes = Vec::new();
        for id in 1..=80 {
            bytes.extend([0x32, 6, 0, 1, b't', 0, id, id]);
        }
        bytes.extend([0xE0, 0]);
        publisher.write_all(&bytes).await.unwrap();
        publisher.shutdown().await.unwrap();
        timeout(RESPONSE_TIMEOUT, async {
            while broker.router.session("p").is_some() {
                yield_now().await;
            }
        })
        .await
        .unwrap();
        let queued = broker.router.session("s").unwrap().queue_len();
        assert!((79..=80).contains(&queued), "{queued}");
        assert_eq!(broker.metrics.total(Counter::WillsPublished), 0);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn several_stalled_subscribers_delay_a_publisher_only_once() {
    let run = async {
        let broker = Broker::start();
        let subscribe = |topic| [0x82, 6, 0, 1, 0, 1, topic, 0];
        let mut subscribers = Vec::new();
        for topic in *b"abcdh" {
            let mut subscriber = broker.client(&connect(topic)).await;
            subscriber.write_all(&subscribe(topic)).await.unwrap();
            assert_eq!(read(&mut subscriber, 5).await, [0x90, 3, 0, 1, 0]);
            subscribers.push(subscriber);
        }
        let mut healthy = subscribers.pop().unwrap();
        // Messages to clients that don't read fill the socket buffers, then the clients' queues of 100 messages.
        let publish = |topic| {
            let mut publish = vec![0x30, 0x83, 0x80, 0x04, 0, 1, topic];
            publish.resize(publish.len() + 64 * 1024, 0);
            publish
        };
        let (mut publisher, round) = (
            broker.client(&connect(b'p')).await,
            b"abcd".map(publish).concat(),
        );
        let publishes = async {
            for _ in 0..300 {
                publisher.write_all(&round).await.unwrap();
            }
            publisher.write_all(&[0x30, 3, 0, 1, b'h']).await.unwrap();
        };
        let (got, ()) = tokio::join!(read(&mut healthy, 5), publishes);
        assert_eq!(got, [0x30, 3, 0, 1, b'h']);
        drop(subscribers);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn a_late_acknowledgement_does_not_block_deliveries() {
    let run = async {
        let broker = Broker::start();
        let mut subscriber = broker.client(&connect(b's')).await;
        subscriber.write_all(&SUBSCRIBE).await.unwrap();
        assert_eq!(read(&mut subscriber, 5).await, SUBACK);
        // A retained message is acknowledged only after the store has committed it.
        let retained = [0x33, 6, 0, 1, b'r', 0, 7, b'x'];
        subscriber.write_all(&retained).await.unwrap();
        assert_nothing_received(&mut subscriber).await;
        broker.store.commit();
        assert_eq!(read(&mut subscriber, 4).await, [0x40, 2, 0, 7]);
        let mut publisher = broker.client(&connect(b'p')).await;
        publisher
            .write_all(&[0x30, 4, 0, 1, b't', b'y'])
            .await
            .unwrap();
        assert_eq!(read(&mut subscriber, 6).await, [0x30, 4, 0, 1, b't', b'y']);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn repeated_subscriptions_to_a_filter_are_limited() {
    let run = async {
        let broker = Broker::start();
        let mut client = broker.client(&connect(b's')).await;
        client.write_all(&SUBSCRIBE).await.unwrap();
        assert_eq!(read(&mut client, 5).await, SUBACK);
        // The client never acknowledges this message.
        client
            .write_all(&[0x32, 6, 0, 1, b't', 0, 7, b'x'])
            .await
            .unwrap();
        let both = read(&mut client, 4 + 8).await;
        assert_eq!(both, [0x40, 2, 0, 7, 0x32, 6, 0, 1, b't', 0, 1, b'x']);
        let mut packets = vec![0x82, 2 + 4 * 5, 0, 2];
        packets.extend([0, 1, b't', 1].repeat(5));
        client.write_all(&packets).await.unwrap();
        assert_eq!(
            read(&mut client, 9).await,
            [0x90, 7, 0, 2, 1, 1, 1, 0x80, 0x80]
        );
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn a_message_refused_by_a_full_disk_is_accepted_later() {
    let run = async {
        let broker = Broker::start();
        let mut subscriber = broker.client(&connect(b's')).await;
        subscriber.write_all(&SUBSCRIBE).await.unwrap();
        assert_eq!(read(&mut subscriber, 5).await, SUBACK);
        // If an MQTT 3 client publishes above QoS 0 while the disk is low on space, its connection is closed.
        let mut persistent = connect(b'p');
        persistent[9] = 0;
        let mut publisher = TcpStream::connect(broker.address).await.unwrap();
        publisher.write_all(&persistent).await.unwrap();
        yield_until(|| broker.router.session("p").is_some()).await;
        broker.store.commit();
        assert_eq!(read(&mut publisher, 4).await, [0x20, 2, 0, 0]);
        broker.router.set_storage_low(true);
        let publish = [0x34, 6, 0, 1, b't', 0, 7, b'x'];
        publisher.write_all(&publish).await.unwrap();
        let closed = timeout(RESPONSE_TIMEOUT, publisher.read(&mut [0])).await;
        assert_eq!(closed.unwrap().unwrap(), 0);
        broker.router.set_storage_low(false);
        let mut publisher = TcpStream::connect(broker.address).await.unwrap();
        publisher.write_all(&persistent).await.unwrap();
        assert_nothing_received(&mut publisher).await;
        broker.store.commit();
        assert_eq!(read(&mut publisher, 4).await, [0x20, 2, 1, 0]);
        let packets = [0x3c, 6, 0, 1, b't', 0, 7, b'x'];
        publisher.write_all(&packets).await.unwrap();
        assert_nothing_received(&mut publisher).await;
        broker.store.commit();
        assert_eq!(read(&mut publisher, 4).await, [0x50, 2, 0, 7]);
        let message = read(&mut subscriber, 8).await;
        assert_eq!(message, [0x32, 6, 0, 1, b't', 0, 1, b'x']);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn no_retained_messages_are_queued_after_unsuback() {
    let run = async {
        let broker = Broker::start();
        let mut publisher = broker.client(&connect(b'p')).await;
        let retained = (0..60).flat_map(|n| [0x31, 4, 0, 1, b'A' + n, b'x']);
        let retained: Vec<_> = retained.collect();
        publisher.write_all(&retained).await.unwrap();
        yield_until(|| broker.router.retained_count_and_bytes().0 == 60).await;
        let mut subscriber = broker.client(&connect(b's')).await;
        // SUBSCRIBE and UNSUBSCRIBE arrive together. Before the client is unsubscribed, 25 retained messages are
        // queued, a quarter of the queue's limit.
        let both = [0x82, 6, 0, 1, 0, 1, b'#', 1, 0xa2, 5, 0, 2, 0, 1, b'#'];
        subscriber.write_all(&both).await.unwrap();
        let answers = [&SUBACK[..], &[0xb0, 2, 0, 2]].concat();
        assert_eq!(read(&mut subscriber, 9).await, answers);
        read(&mut subscriber, 25 * 6).await;
        assert_nothing_received(&mut subscriber).await;
    };
    LocalSet::new().run_until(run).await;
}

pub async fn yield_until(mut condition: impl FnMut() -> bool) {
    timeout(RESPONSE_TIMEOUT, async {
        while !condition() {
            yield_now().await;
        }
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn a_session_shows_a_message_that_its_client_does_not_acknowledge() {
    let run = async {
        let broker = Broker::start();
        let mut subscriber = broker.client(&connect(b's')).await;
        subscriber.write_all(&SUBSCRIBE).await.unwrap();
        assert_eq!(read(&mut subscriber, 5).await, SUBACK);
        let session = broker.router.session("s").unwrap();
        let before_ms = broker.router.system_ms();
        let mut publisher = broker.client(&connect(b'p')).await;
        let publish = [0x32, 6, 0, 1, b't', 0, 1, b'x'];
        publisher.write_all(&publish).await.unwrap();
        let received = read(&mut subscriber, publish.len()).await;
        assert!(session.queue_len() == 0 && session.has_pending_output());
        let oldest_ms = async || session.details().await.unwrap().oldest_inflight_ms;
        assert!(oldest_ms().await >= Some(before_ms));

        let puback = [0x40, 2, received[5], received[6]];
        subscriber.write_all(&puback).await.unwrap();
        let acknowledged = async {
            while session.has_pending_output() {
                yield_now().await;
            }
        };
        timeout(RESPONSE_TIMEOUT, acknowledged).await.unwrap();
        assert_eq!(oldest_ms().await, None);
    };
    LocalSet::new().run_until(run).await;
}
