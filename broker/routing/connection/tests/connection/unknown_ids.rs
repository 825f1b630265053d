//! QoS 2 messages for a session that continues from a backup or an outdated replica.

use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_router::RestoredSession;
use dunlin_session::{Delivery, Identifiers, Message, MessageParts, SessionId, SessionState};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::LocalSet;

use crate::broker::{Broker, assert_nothing_received, read};
use crate::unread_input::wake;

const PUBREL: [u8; 4] = [0x62, 2, 0, 1];

/// Restores the session of the client `s` with one queued QoS 2 message.
fn restore(broker: &Broker) {
    let parts = MessageParts {
        publisher: SessionId::SERVER,
        qos: Qos::ExactlyOnce,
        retain: false,
        expires: None,
        topic: "t",
        forwarded: &[],
        provenance: &[],
        payload: b"x",
    };
    let delivery = Delivery {
        message: Message::new(parts, &mut Vec::new()),
        identifiers: Identifiers::None,
        group: None,
        qos: Qos::ExactlyOnce,
        retain: false,
        unchecked: false,
        stored: false,
    };
    let (mut state, now) = (SessionState::default(), broker.router.now());
    state.outbound.assume_peer_holds_stale_packet_ids();
    let session = RestoredSession {
        id: SessionId::new(0, 1),
        client_id: "s".into(),
        identity: None,
        disconnected_at: now.wall,
        expiry: u32::MAX,
        will: None,
        subscriptions: Vec::new(),
        queue: vec![delivery],
        state,
    };
    let counters = broker.metrics.register_thread();
    broker.router.restore(session, now, &counters);
}

/// Resumes the session, and returns the connection after CONNACK.
async fn resume(broker: &Broker) -> TcpStream {
    let mut client = TcpStream::connect(broker.address).await.unwrap();
    let connect = b"\x10\x0d\0\x04MQTT\x04\0\0\0\0\x01s";
    client.write_all(connect).await.unwrap();
    assert_nothing_received(&mut client).await;
    broker.store.commit();
    assert_eq!(read(&mut client, 4).await, [0x20, 2, 1, 0]);
    client
}

async fn expect_message(client: &mut TcpStream, packet_id: u8) {
    let publish = [0x34, 6, 0, 1, b't', 0, packet_id, b'x'];
    assert_eq!(read(client, publish.len()).await, publish);
}

#[tokio::test]
async fn mqtt_4_3_3_10_a_message_waits_until_its_packet_id_is_released() {
    let run = async {
        let broker = Broker::start();
        restore(&broker);
        let mut client = resume(&broker).await;
        assert_eq!(read(&mut client, 4).await, PUBREL);
        assert_nothing_received(&mut client).await;
        client.write_all(&[0x70, 2, 0, 1]).await.unwrap();
        expect_message(&mut client, 1).await;
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn a_client_that_ignores_pubrel_gets_its_messages() {
    let run = async {
        let (broker, clock) = Broker::with_manual_clock();
        restore(&broker);
        let mut client = resume(&broker).await;
        assert_eq!(read(&mut client, 4).await, PUBREL);
        clock.advance(Duration::from_secs(5));
        wake(&broker, "s").await;
        expect_message(&mut client, 2).await;
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn a_client_that_disconnects_at_pubrel_gets_its_messages() {
    let run = async {
        let broker = Broker::start();
        restore(&broker);
        for _ in 0..3 {
            assert_eq!(read(&mut resume(&broker).await, 4).await, PUBREL);
        }
        expect_message(&mut resume(&broker).await, 2).await;
    };
    LocalSet::new().run_until(run).await;
}
