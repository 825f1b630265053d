//! Output of any size reaches the client complete and in order, also if its socket fills up.

use dunlin_connection::ConnectionLimits;
use dunlin_metrics::Counter;
use dunlin_session::ServerOptions;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::{LocalSet, yield_now};
use tokio::time::timeout;

use crate::broker::{Broker, RESPONSE_TIMEOUT, assert_nothing_received, read};
use crate::bursts::subscriber;
use crate::node_refusals;
use crate::turns::{SUBACK, SUBSCRIBE, connect, yield_until};

const PINGREQ: [u8; 2] = [0xC0, 0];
const PINGRESP: [u8; 2] = [0xD0, 0];

fn broker_without_size_limit() -> Broker {
    let broker = Broker::start();
    let options = ServerOptions {
        maximum_packet_size: u32::MAX,
        maximum_payload_bytes: usize::MAX,
        ..ServerOptions::default()
    };
    broker.context.options.store(options.into());
    broker
}

#[tokio::test]
async fn large_payloads_arrive_intact_at_a_subscriber_whose_socket_fills_up() {
    let run = async {
        let broker = Broker::start();
        let mut subscriber = subscriber(&broker, b'a').await;
        let mut publisher = broker.client(&connect(b'p')).await;
        let mut sent = Vec::new();
        for number in 0..20 {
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

#[tokio::test]
async fn payloads_that_are_not_copied_arrive_intact_between_other_messages() {
    let run = async {
        let broker = broker_without_size_limit();
        let (mut one, mut other) = (
            subscriber(&broker, b'a').await,
            subscriber(&broker, b'b').await,
        );
        let mut publisher = broker.client(&connect(b'p')).await;
        let mut sent = Vec::new();
        for number in 0..2 {
            sent.extend([0x30, 4, 0, 1, b't', number]);
            // The Remaining Length is 3 MiB.
            sent.extend([0x30, 0x80, 0x80, 0xC0, 1, 0, 1, b't']);
            sent.extend((3..3 << 20).map(|it: u32| number ^ (it % 251) as u8));
        }
        sent.extend([0x30, 4, 0, 1, b't', 2]);
        let publish = async { publisher.write_all(&sent).await.unwrap() };
        let ((), first, second) = tokio::join!(
            publish,
            read(&mut one, sent.len()),
            read(&mut other, sent.len())
        );
        assert!(first == sent && second == sent);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn small_messages_keep_their_order_when_a_batched_write_finds_the_socket_full() {
    let run = async {
        let broker = Broker::start();
        let mut subscriber = broker.connect_unix();
        subscriber
            .write_all(&[&connect(b'a')[..], &SUBSCRIBE].concat())
            .await
            .unwrap();
        assert_eq!(read(&mut subscriber, 9).await[4..], SUBACK);
        let mut publisher = broker.client(&connect(b'p')).await;
        let session = broker.router.session("a").unwrap();
        let mut sent = Vec::new();
        // Messages stay in the queue once the socket is full. PINGREQ gives each message a turn of its own.
        let fill = async {
            for number in (0..=u8::MAX)
                .cycle()
                .take_while(|_| session.queue_len() < 3)
            {
                // The Remaining Length is 3,072.
                let message = [&[0x30, 0x80, 24, 0, 1, b't'][..], &[number; 3069]].concat();
                publisher
                    .write_all(&[&message[..], &PINGREQ].concat())
                    .await
                    .unwrap();
                assert_eq!(read(&mut publisher, 2).await, PINGRESP);
                sent.extend(message);
            }
        };
        timeout(RESPONSE_TIMEOUT, fill).await.unwrap();
        assert!(read(&mut subscriber, sent.len()).await == sent);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn a_batched_write_that_fails_ends_the_connection() {
    let run = async {
        let broker = Broker::start();
        let mut client = broker.connect_unix();
        client.write_all(&connect(b'a')).await.unwrap();
        read(&mut client, 4).await;
        // The broker can still read from the socket, so only a write reveals the problem.
        let mut client = client.into_std().unwrap();
        client.shutdown(std::net::Shutdown::Read).unwrap();
        std::io::Write::write_all(&mut client, &PINGREQ).unwrap();
        let closed = async {
            while broker.router.session("a").is_some() {
                yield_now().await;
            }
        };
        timeout(RESPONSE_TIMEOUT, closed).await.unwrap();
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn a_large_packet_behind_waiting_packets_is_read_to_its_end() {
    let run = async {
        let broker = broker_without_size_limit();
        let mut subscriber = subscriber(&broker, b'a').await;
        let mut publisher = broker.client(&connect(b'p')).await;
        broker.store.set_busy(true);
        // The retained message waits for the store. The Remaining Length of the next one is 3 MiB.
        let mut large = vec![0x30, 0x80, 0x80, 0xC0, 1, 0, 1, b't'];
        large.resize(5 + (3 << 20), 7);
        let sent = [&[0x31, 4, 0, 1, b'r', 0][..], &large].concat();
        let publish = async { publisher.write_all(&sent).await.unwrap() };
        let receive = async {
            yield_until(|| broker.metrics.total(Counter::BytesReceived) > 2 << 20).await;
            assert_nothing_received(&mut subscriber).await;
            broker.store.set_busy(false);
            read(&mut subscriber, large.len()).await
        };
        let ((), received) = tokio::join!(publish, receive);
        assert!(received == large);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn a_paused_node_holds_back_a_batched_connack() {
    let run = async {
        let broker = Broker::start();
        // Only a bridge gets its session while the node is paused.
        let limits = ConnectionLimits {
            is_bridge: true,
            ..ConnectionLimits::default()
        };
        broker.context.limits.store(limits.into());
        broker.router.pause_outside(0..1);
        let mut client = TcpStream::connect(broker.address).await.unwrap();
        client.write_all(&connect(b'a')).await.unwrap();
        assert_nothing_received(&mut client).await;
        broker.router.pause_outside(0..u64::MAX);
        assert_eq!(read(&mut client, 4).await, [0x20, 2, 0, 0]);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn another_node_is_read_although_it_does_not_read() {
    let run = async {
        let broker = broker_without_size_limit();
        let mut node = node_refusals::connect(&broker).await;
        // The message is larger than the buffers of both sockets.
        node_refusals::queue_payloads(&broker, [&vec![0; 32 << 20][..]]);
        assert_eq!(read(&mut node, 1).await, [0x32]);
        node.write_all(&[0x32, 6, 0, 1, b't', 0, 1, 0])
            .await
            .unwrap();
        yield_until(|| broker.metrics.total(Counter::PublishesReceived) == 1).await;
    };
    LocalSet::new().run_until(run).await;
}
