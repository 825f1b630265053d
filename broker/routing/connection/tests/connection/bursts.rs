//! Messages with the same topic that arrive together, and take a shortcut through the broker.

use std::ops::RangeInclusive;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_metrics::Counter;
use dunlin_session::ServerOptions;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::{LocalSet, yield_now};
use tokio::time::timeout;

use crate::broker::{Broker, RESPONSE_TIMEOUT, assert_nothing_received, read};
use crate::durable;
use crate::turns::{SUBACK, SUBSCRIBE, connect, yield_until};

const COUNT: u8 = 20;

pub async fn subscriber(broker: &Broker, id: u8) -> TcpStream {
    let mut stream = broker.client(&connect(id)).await;
    stream.write_all(&SUBSCRIBE).await.unwrap();
    assert_eq!(read(&mut stream, 5).await, SUBACK);
    stream
}

/// Connects with MQTT 5 and subscribes to the topic "t". The arguments are encoded properties of both packets.
async fn subscriber_5(broker: &Broker, id: u8, connect: &[u8], subscribe: &[u8]) -> TcpStream {
    let packet = |first: u8, before: &[u8], properties: &[u8], after: &[u8]| {
        let body = [before, &[properties.len() as u8], properties, after].concat();
        [&[first, body.len() as u8], &body[..]].concat()
    };
    let mut stream = TcpStream::connect(broker.address).await.unwrap();
    let packets = [
        packet(0x10, b"\0\x04MQTT\x05\x02\0\0", connect, &[0, 1, id]),
        packet(0x82, &[0, 1], subscribe, &[0, 1, b't', 0]),
    ];
    stream.write_all(&packets.concat()).await.unwrap();
    for _ in packets {
        let length = read(&mut stream, 2).await[1];
        read(&mut stream, length.into()).await;
    }
    stream
}

/// Returns `COUNT` packets, which consist of `head` and a number.
fn numbered(head: &[u8]) -> Vec<u8> {
    (0..COUNT).flat_map(|it| [head, &[it]].concat()).collect()
}

#[tokio::test]
async fn each_subscriber_gets_all_messages_in_its_own_format() {
    let run = async {
        let broker = Broker::start();
        let sent = numbered(&[0x30, 4, 0, 1, b't']);
        let subscribers = [
            (subscriber(&broker, b'a').await, sent.clone()),
            (
                subscriber_5(&broker, b'b', &[], &[]).await,
                numbered(&[0x30, 5, 0, 1, b't', 0]),
            ),
            (
                subscriber_5(&broker, b'c', &[], &[0x0B, 9]).await,
                numbered(&[0x30, 7, 0, 1, b't', 2, 0x0B, 9]),
            ),
            // This Maximum Packet Size is smaller than all messages together.
            (
                subscriber_5(&broker, b'd', &[0x27, 0, 0, 0, 80], &[]).await,
                numbered(&[0x30, 5, 0, 1, b't', 0]),
            ),
        ];
        let mut publisher = broker.client(&connect(b'p')).await;
        publisher.write_all(&sent).await.unwrap();
        for (mut subscriber, expected) in subscribers {
            assert_eq!(read(&mut subscriber, expected.len()).await, expected);
        }
        let total = |counter| broker.metrics.total(counter);
        let count = u64::from(COUNT);
        assert_eq!(total(Counter::PublishesReceived), count);
        assert_eq!(total(Counter::PublishBytesReceived), count);
        assert_eq!(total(Counter::PublishesSent), 4 * count);
        assert_eq!(total(Counter::PublishBytesSent), 4 * count);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn queue_limits_count_each_message() {
    let run = async {
        let broker = Broker::start();
        // The client publishes to itself, so it gets no back-pressure. It doesn't acknowledge the first message, so the
        // others stay in its queue, which has space for 100.
        let mut client = subscriber(&broker, b'a').await;
        let first = [0x32, 6, 0, 1, b't', 0, 1, b'x'];
        client.write_all(&first).await.unwrap();
        read(&mut client, 4 + first.len()).await;
        let messages: Vec<u8> = (0..130).flat_map(|it| [0x30, 4, 0, 1, b't', it]).collect();
        client.write_all(&messages).await.unwrap();
        let all_received = async {
            while broker.metrics.total(Counter::PublishesReceived) < 131 {
                yield_now().await;
            }
        };
        timeout(RESPONSE_TIMEOUT, all_received).await.unwrap();
        assert_eq!(broker.router.session("a").unwrap().queue_len(), 100);
        assert_eq!(broker.metrics.total(Counter::DroppedQueueFull), 30);
        client.write_all(&[0x40, 2, 0, 1]).await.unwrap();
        assert_eq!(read(&mut client, 600).await, messages[..600]);
    };
    LocalSet::new().run_until(run).await;
}

/// Returns one packet for each number, which is its packet ID and follows `head`.
fn with_ids(ids: RangeInclusive<u8>, head: &[u8], tail: &[u8]) -> Vec<u8> {
    ids.flat_map(|id| [head, &[0, id], tail].concat()).collect()
}

fn broker_with_window() -> Broker {
    let broker = Broker::start();
    let options = ServerOptions::default();
    broker.context.options.store(options.into());
    broker
}

#[tokio::test]
async fn mqtt_4_6_0_2_messages_with_qos_1_are_acknowledged_and_delivered_in_order() {
    let run = async {
        let broker = broker_with_window();
        let mut with_qos_1 = [
            subscriber(&broker, b'a').await,
            subscriber(&broker, b'b').await,
        ];
        let mut with_qos_0 = subscriber_5(&broker, b'c', &[], &[0x0B, 9]).await;
        let mut publisher = broker.client(&connect(b'p')).await;
        let sent: Vec<u8> = (1..=COUNT)
            .flat_map(|id| [0x32, 6, 0, 1, b't', 0, id, id - 1])
            .collect();
        let pubacks = with_ids(1..=COUNT, &[0x40, 2], &[]);
        publisher.write_all(&sent).await.unwrap();
        assert_eq!(read(&mut publisher, pubacks.len()).await, pubacks);
        for subscriber in &mut with_qos_1 {
            assert_eq!(read(subscriber, sent.len()).await, sent);
        }
        let expected = numbered(&[0x30, 7, 0, 1, b't', 2, 0x0B, 9]);
        assert_eq!(read(&mut with_qos_0, expected.len()).await, expected);
        let total = |counter| broker.metrics.total(counter);
        assert_eq!(total(Counter::PublishesReceived), u64::from(COUNT));
        assert_eq!(total(Counter::PublishesSent), 3 * u64::from(COUNT));
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn only_messages_that_no_queue_takes_are_refused() {
    let run = async {
        let broker = Broker::start();
        // The client publishes to itself, so it gets no back-pressure. Its window is used up by the first message.
        let mut client = subscriber_5(&broker, b'a', &[0x17, 0], &[]).await;
        client
            .write_all(&[0x82, 7, 0, 2, 0, 0, 1, b'q', 1])
            .await
            .unwrap();
        read(&mut client, 6).await;
        let publish = |ids| with_ids(ids, &[0x32, 6, 0, 1, b'q'], &[0]);
        client.write_all(&publish(1..=1)).await.unwrap();
        read(&mut client, 4 + 8).await;
        client.write_all(&publish(2..=111)).await.unwrap();
        let expected = [
            with_ids(2..=101, &[0x40, 2], &[]),
            with_ids(102..=111, &[0x40, 3], &[0x97]),
        ]
        .concat();
        assert_eq!(read(&mut client, expected.len()).await, expected);
        assert_eq!(broker.router.session("a").unwrap().queue_len(), 100);
        assert_eq!(broker.metrics.total(Counter::DroppedQueueFull), 10);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn mqtt_3_2_2_11_a_burst_above_the_maximum_qos_is_refused() {
    let run = async {
        let broker = Broker::start();
        let options = ServerOptions {
            maximum_qos: Qos::AtMostOnce,
            ..ServerOptions::default()
        };
        broker.context.options.store(options.into());
        let mut client = subscriber_5(&broker, b'a', &[], &[]).await;
        let allowed = [0x30, 4, 0, 1, b'q', 0];
        let packets = [
            &allowed[..],
            &with_ids(1..=COUNT, &[0x32, 6, 0, 1, b'q'], &[0]),
        ]
        .concat();
        client.write_all(&packets).await.unwrap();
        let disconnect = read(&mut client, 3).await;
        assert_eq!([disconnect[0], disconnect[2]], [0xE0, 0x9B]);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn mqtt_4_3_3_10_messages_with_qos_2_are_delivered_once() {
    let run = async {
        let broker = broker_with_window();
        let mut subscriber = broker.client(&connect(b'a')).await;
        subscriber
            .write_all(&[0x82, 6, 0, 1, 0, 1, b't', 2])
            .await
            .unwrap();
        read(&mut subscriber, 5).await;
        let mut publisher = broker.client(&connect(b'p')).await;
        let publish = |id: u8| [0x34, 6, 0, 1, b't', 0, id, id];
        // The later writes repeat packet IDs of an earlier write, and of the same write.
        for ids in [&[1_u8, 2, 3, 4][..], &[5, 3, 4], &[6, 7, 7]] {
            let packets: Vec<u8> = ids.iter().copied().flat_map(publish).collect();
            let pubrecs: Vec<u8> = ids.iter().flat_map(|id| [0x50, 2, 0, *id]).collect();
            publisher.write_all(&packets).await.unwrap();
            assert_eq!(read(&mut publisher, pubrecs.len()).await, pubrecs);
        }
        let expected: Vec<u8> = (1..=7).flat_map(publish).collect();
        assert_eq!(read(&mut subscriber, expected.len()).await, expected);

        let acks = |first_byte: u8| with_ids(1..=7, &[first_byte, 2], &[]);
        subscriber.write_all(&acks(0x50)).await.unwrap();
        assert_eq!(read(&mut subscriber, 28).await, acks(0x62));
        subscriber.write_all(&acks(0x70)).await.unwrap();
        publisher.write_all(&acks(0x62)).await.unwrap();
        assert_eq!(read(&mut publisher, 28).await, acks(0x70));

        publisher.write_all(&publish(2)).await.unwrap();
        assert_eq!(
            read(&mut subscriber, 8).await,
            [0x34, 6, 0, 1, b't', 0, 8, 2]
        );
    };
    LocalSet::new().run_until(run).await;
}

/// PUBLISH that waits for no commit. A burst begins at the second packet of a write, so all packets behind this one can
/// be part of it.
const OPENER: [u8; 6] = [0x30, 4, 0, 1, b't', 0];

/// Sends [`OPENER`] and `packets` in one write, and checks that `acks` arrive only after the commit of their messages.
async fn assert_acks_after_commit(
    broker: &Broker,
    publisher: &mut TcpStream,
    packets: &[u8],
    acks: &[u8],
) {
    let packets = [&OPENER[..], packets].concat();
    publisher.write_all(&packets).await.unwrap();
    yield_until(|| broker.metrics.total(Counter::PublishesReceived) > 1).await;
    assert_nothing_received(publisher).await;

    broker.store.commit_before_last_message();
    let mut received = Vec::new();
    let reading = publisher.read_to_end(&mut received);
    assert!(timeout(Duration::from_millis(50), reading).await.is_err());
    assert!(received.len() < acks.len(), "{received:x?}");

    broker.store.commit();
    let rest = read(publisher, acks.len() - received.len()).await;
    assert_eq!([received, rest].concat(), acks);
}

#[tokio::test]
async fn a_burst_for_a_persistent_session_is_acknowledged_in_order_after_its_commit() {
    let run = async {
        for (qos, publish_byte, ack_byte) in [(1, 0x32, 0x40), (2, 0x34, 0x50)] {
            let broker = broker_with_window();
            let mut subscriber = durable::subscriber(&broker, b's', qos).await;
            let mut publisher = broker.client(&connect(b'p')).await;
            let sent: Vec<u8> = (1..=COUNT)
                .flat_map(|id| [publish_byte, 6, 0, 1, b't', 0, id, id])
                .collect();
            let acks = with_ids(1..=COUNT, &[ack_byte, 2], &[]);
            assert_acks_after_commit(&broker, &mut publisher, &sent, &acks).await;
            assert_eq!(read(&mut subscriber, OPENER.len()).await, OPENER);
            assert_eq!(read(&mut subscriber, sent.len()).await, sent, "QoS {qos}");
        }
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn mqtt_4_3_3_10_a_persistent_session_gets_a_message_that_a_burst_repeats_once() {
    let run = async {
        for is_publisher_persistent in [false, true] {
            let broker = broker_with_window();
            let mut subscriber = durable::subscriber(&broker, b's', 2).await;
            let mut publisher = if is_publisher_persistent {
                durable::client(&broker, b'p').await
            } else {
                broker.client(&connect(b'p')).await
            };
            let publish = |id: u8| [0x34, 6, 0, 1, b't', 0, id, id];
            let ids = [1_u8, 2, 2, 3, 1, 4];
            let packets: Vec<u8> = ids.into_iter().flat_map(publish).collect();
            let pubrecs: Vec<u8> = ids.into_iter().flat_map(|id| [0x50, 2, 0, id]).collect();
            assert_acks_after_commit(&broker, &mut publisher, &packets, &pubrecs).await;
            assert_eq!(read(&mut subscriber, OPENER.len()).await, OPENER);
            let expected: Vec<u8> = (1..=4).flat_map(publish).collect();
            assert_eq!(read(&mut subscriber, expected.len()).await, expected);
            assert_nothing_received(&mut subscriber).await;
        }
    };
    LocalSet::new().run_until(run).await;
}
