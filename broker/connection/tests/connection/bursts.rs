//! QoS 0 messages with the same topic that arrive together, and large payloads: both take shortcuts through the broker.

use dunlin_metrics::Counter;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::{LocalSet, yield_now};
use tokio::time::timeout;

use crate::broker::{Broker, RESPONSE_TIMEOUT, read};
use crate::turns::{SUBACK, SUBSCRIBE, connect};

const COUNT: u8 = 20;

async fn subscriber(broker: &Broker, id: u8) -> TcpStream {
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

#[tokio::test]
async fn large_payloads_arrive_intact_at_a_subscriber_whose_socket_fills_up() {
    let run = async {
        let broker = Broker::start();
        let mut subscriber = subscriber(&broker, b'a').await;
        let mut publisher = broker.client(&connect(b'p')).await;
        let mut sent = Vec::new();
        for number in 0..COUNT {
            // The Remaining Length is 393,216.
            sent.extend([0x30, 0x80, 0x80, 24, 0, 1, b't']);
            sent.extend((0..393_213u32).map(|it| number ^ (it % 251) as u8));
            sent.extend([0x30, 4, 0, 1, b't', number]);
        }
        let publish = async { publisher.write_all(&sent).await.unwrap() };
        let receive = async {
            while broker.metrics.total(Counter::PublishesReceived) < 16 {
                yield_now().await;
            }
            read(&mut subscriber, sent.len()).await
        };
        let ((), received) = tokio::join!(publish, receive);
        assert!(received == sent);
    };
    LocalSet::new().run_until(run).await;
}
