//! Client data that the socket has received, but the runtime hasn't reported yet. The broker must handle it before it
//! closes a connection. In most of these tests, the runtime doesn't poll the sockets before the connection is closed.

use std::cell::RefCell;
use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_metrics::Counter;
use dunlin_router::{AttachRequest, Control, Origin, Publication};
use dunlin_session::SessionId;
use dunlin_topic::TopicName;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::{LocalSet, yield_now};

use crate::broker::{Broker, read};
use crate::turns::{SUBACK, SUBSCRIBE, connect, connect_with_will, yield_until};

/// Takes over a session, as a new connection would.
async fn take_over(broker: &Broker, client_id: &str) {
    let request = AttachRequest {
        client_id: &Arc::from(client_id),
        clean_start: true,
        session_expiry: 0,
        will: None,
        worker: 0,
        connection_number: u64::MAX,
        claimant: None,
    };
    let dispatch = RefCell::new(
        broker
            .router
            .dispatch(None, broker.metrics.register_thread()),
    );
    broker.router.attach(request, &dispatch).await.unwrap();
}

/// Makes the broker poll a client's connection, by a control message that this connection ignores.
pub async fn wake(broker: &Broker, client_id: &str) {
    if let Some(session) = broker.router.session(client_id) {
        session.send_control(Control::Close {
            connection: u64::MAX,
            reason: ReasonCode::UnspecifiedError,
            message: "message for another connection".into(),
        });
    }
    yield_now().await;
}

#[tokio::test]
async fn packets_sent_before_a_takeover_are_handled() {
    let run = async {
        let broker = Broker::start();
        let mut subscriber = broker.client(&connect(b's')).await;
        subscriber.write_all(&SUBSCRIBE).await.unwrap();
        assert_eq!(read(&mut subscriber, 5).await, SUBACK);
        let publisher = broker.client(&connect_with_will(b'p')).await;
        let mut publisher = publisher.into_std().unwrap();
        // Together, the messages are larger than what the broker reads in one poll of the connection.
        let payload = [b'x'; 50_000];
        let length = payload.len() + 3;
        let mut messages = Vec::new();
        for _ in 0..4 {
            messages.extend([0x30, length as u8 | 0x80, (length >> 7) as u8 | 0x80]);
            messages.extend([(length >> 14) as u8, 0, 1, b't']);
            messages.extend(payload);
        }
        messages.extend([0xE0, 0]);
        publisher.write_all(&messages).unwrap();
        take_over(&broker, "p").await;
        assert_eq!(broker.metrics.total(Counter::WillsPublished), 0);
        read(&mut subscriber, 4 * (length + 4)).await;
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn mqtt_3_14_4_3_an_unread_disconnect_discards_the_will() {
    for is_replaced in [false, true] {
        let run = async {
            let broker = Broker::start();
            let mut other = broker.client(&connect(b'o')).await;
            other
                .write_all(&[0x82, 6, 0, 1, 0, 1, b'o', 0])
                .await
                .unwrap();
            assert_eq!(read(&mut other, 5).await, [0x90, 3, 0, 1, 0]);
            let mut client = broker.client(&connect_with_will(b's')).await;
            client.write_all(&SUBSCRIBE).await.unwrap();
            assert_eq!(read(&mut client, 5).await, SUBACK);
            flood(&broker, 1024 * 1024).await;
            // The broker has stopped reading from this client, because too much output is unsent.
            client
                .write_all(&[0x30, 3, 0, 1, b'o', 0xE0, 0])
                .await
                .unwrap();
            if is_replaced {
                take_over(&broker, "s").await
            } else {
                // The client's socket contains unread data, so the operating system resets the connection when the
                // socket is dropped.
                drop(client);
                yield_until(|| broker.router.session("s").is_none()).await;
            }
            assert_eq!(read(&mut other, 5).await, [0x30, 3, 0, 1, b'o']);
            assert_eq!(broker.metrics.total(Counter::WillsPublished), 0);
        };
        LocalSet::new().run_until(run).await;
    }
}

#[tokio::test]
async fn a_closing_connection_yields_to_others() {
    let run = async {
        let broker = Broker::start();
        let mut client = broker.client(&connect(b'c')).await;
        for filter in *b"t+#" {
            client
                .write_all(&[0x82, 6, 0, 1, 0, 1, filter, 0])
                .await
                .unwrap();
            assert_eq!(read(&mut client, 5).await, [0x90, 3, 0, 1, 0]);
        }
        let mut client = client.into_std().unwrap();
        // The topics alternate, because a burst with one topic is too little work.
        let messages = [0x30, 3, 0, 1, b't', 0x30, 3, 0, 1, b'u'];
        client.write_all(&messages.repeat(10_000)).unwrap();
        let mut turns = 0;
        let others = async {
            loop {
                yield_now().await;
                turns += 1;
            }
        };
        tokio::select! {
            () = take_over(&broker, "c") => {}
            () = others => {}
        }
        assert_eq!(broker.metrics.total(Counter::PublishesReceived), 20_000);
        assert!(turns > 3, "{turns}");
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn mqtt_3_1_2_22_waiting_packets_prevent_the_keep_alive_timeout() {
    let run = async {
        let (broker, clock) = Broker::with_manual_clock();
        let mut connect = connect(b'k');
        connect[11] = 10;
        let client = broker.client(&connect).await;
        client.set_nodelay(true).unwrap();
        let mut client = client.into_std().unwrap();
        broker.store.set_busy(true);
        // Each retained QoS 1 message arrives just before the Keep Alive timeout.
        for id in 1..=3 {
            client
                .write_all(&[0x33, 6, 0, 1, b't', 0, id, b'x'])
                .unwrap();
            clock.advance(Duration::from_secs(15));
            wake(&broker, "k").await;
        }
        assert_eq!(broker.metrics.total(Counter::KeepAliveTimeouts), 0);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn mqtt_3_1_2_22_an_incomplete_large_packet_prevents_the_keep_alive_timeout() {
    let run = async {
        let (broker, clock) = Broker::with_manual_clock();
        let mut connect = connect(b'k');
        connect[11] = 10;
        let client = broker.client(&connect).await;
        client.set_nodelay(true).unwrap();
        let mut client = client.into_std().unwrap();
        let mut publish = vec![0x30, 0xd0, 0x0f, 0, 1, b't'];
        publish.resize(2_003, b'x');
        // An incomplete packet counts as activity while more than 1000 bytes are missing. After the third part, fewer
        // are.
        for (part, timeouts) in publish.chunks(500).zip([0, 0, 1]) {
            client.write_all(part).unwrap();
            clock.advance(Duration::from_secs(15));
            wake(&broker, "k").await;
            assert_eq!(broker.metrics.total(Counter::KeepAliveTimeouts), timeouts);
        }
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn a_message_received_before_the_keep_alive_timeout_is_published() {
    let run = async {
        let (broker, clock) = Broker::with_manual_clock();
        let mut connect = connect(b'k');
        connect[11] = 10;
        let mut client = broker.client(&connect).await.into_std().unwrap();
        broker.store.set_busy(true);
        let retained = [0x33, 6, 0, 1, b't', 0, 7, b'x'];
        client.write_all(&retained).unwrap();
        clock.advance(Duration::from_secs(16));
        wake(&broker, "k").await;
        broker.store.set_busy(false);
        yield_until(|| broker.router.retained_count_and_bytes().0 == 1).await;
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn an_unread_pingreq_prevents_the_keep_alive_timeout() {
    let run = async {
        let (broker, clock) = Broker::with_manual_clock();
        let mut connect = connect(b'k');
        connect[11] = 10;
        let client = broker.client(&connect).await;
        let mut client = client.into_std().unwrap();
        client.write_all(&[0xC0, 0]).unwrap();
        clock.advance(Duration::from_secs(16));
        wake(&broker, "k").await;
        let mut client = TcpStream::from_std(client).unwrap();
        assert_eq!(read(&mut client, 2).await, [0xD0, 0]);
        clock.advance(Duration::from_secs(16));
        wake(&broker, "k").await;
        assert_eq!(broker.metrics.total(Counter::KeepAliveTimeouts), 1);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn a_client_that_reads_slowly_is_not_closed() {
    let run = async {
        let (broker, clock) = Broker::with_manual_clock();
        let mut client = broker.connect_unix();
        client.write_all(&connect(b's')).await.unwrap();
        client.write_all(&SUBSCRIBE).await.unwrap();
        assert_eq!(read(&mut client, 4 + 5).await[4..], SUBACK);
        let mut client = client.into_std().unwrap();
        flood(&broker, 32 * 1024).await;
        // The client reads slowly. The kernel reports the broker's socket as writable only after more has been read.
        for _ in 0..20 {
            client.read_exact(&mut vec![0; 64 * 1024]).unwrap();
            clock.advance(Duration::from_secs(20));
            wake(&broker, "s").await;
        }
        assert_eq!(broker.metrics.total(Counter::SlowConsumersClosed), 0);
        clock.advance(Duration::from_secs(31));
        wake(&broker, "s").await;
        clock.advance(Duration::from_secs(31));
        wake(&broker, "s").await;
        assert_eq!(broker.metrics.total(Counter::SlowConsumersClosed), 1);
    };
    LocalSet::new().run_until(run).await;
}

/// Publishes messages to "t" until a subscriber's queue is full.
async fn flood(broker: &Broker, bytes: usize) {
    let mut dispatch = broker
        .router
        .dispatch(None, broker.metrics.register_thread());
    let publication = Publication {
        topic: TopicName::new("t").unwrap(),
        publisher: SessionId::SERVER,
        qos: Qos::AtMostOnce,
        retain: false,
        expires: None,
        forwarded: &[],
        provenance: &[],
        payload: &vec![0; bytes],
        origin: Origin::Untracked,
    };
    yield_until(|| {
        dispatch.publish(publication).unwrap();
        dispatch.flush();
        broker.metrics.total(Counter::DroppedQueueFull) > 0
    })
    .await;
}
