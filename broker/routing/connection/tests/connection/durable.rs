//! Durability guarantees: the tests check which packets are sent only after the store has committed the corresponding
//! changes, and which ones don't wait.

use dunlin_metrics::Counter;
use dunlin_router::ports::Durability;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::LocalSet;

use crate::broker::{Broker, assert_nothing_received, read};

/// Returns a CONNECT for a persistent session, with a one-letter client ID.
pub fn connect(id: u8) -> [u8; 15] {
    [0x10, 13, 0, 4, b'M', b'Q', b'T', b'T', 4, 0, 0, 0, 0, 1, id]
}

/// Returns a CONNECT for a clean session, with a one-letter client ID.
fn connect_clean(id: u8) -> [u8; 15] {
    [0x10, 13, 0, 4, b'M', b'Q', b'T', b'T', 4, 2, 0, 0, 0, 1, id]
}

const CONNACK: [u8; 4] = [0x20, 2, 0, 0];

async fn send(client: &mut TcpStream, packet: &[u8]) {
    client.write_all(packet).await.unwrap();
}

/// Sends a packet and checks that the response arrives only after the store has committed its changes.
pub async fn assert_answer_after_commit(
    broker: &Broker,
    client: &mut TcpStream,
    packet: &[u8],
    response: &[u8],
) {
    send(client, packet).await;
    assert_nothing_received(client).await;
    broker.store.commit();
    assert_eq!(read(client, response.len()).await, response);
}

/// Connects a client with a persistent session.
pub async fn client(broker: &Broker, id: u8) -> TcpStream {
    let mut stream = TcpStream::connect(broker.address).await.unwrap();
    assert_answer_after_commit(broker, &mut stream, &connect(id), &CONNACK).await;
    stream
}

/// Connects a client with a persistent session and subscribes it to "t" with this QoS.
pub async fn subscriber(broker: &Broker, id: u8, qos: u8) -> TcpStream {
    let mut stream = client(broker, id).await;
    let (subscribe, suback) = ([0x82, 6, 0, 1, 0, 1, b't', qos], [0x90, 3, 0, 1, qos]);
    assert_answer_after_commit(broker, &mut stream, &subscribe, &suback).await;
    stream
}

async fn run(test: impl AsyncFnOnce(&Broker)) {
    LocalSet::new()
        .run_until(async { test(&Broker::start()).await })
        .await;
}

#[tokio::test]
async fn a_listener_may_require_less_durability() {
    run(async |broker| {
        subscriber(broker, b's', 1).await;
        let mut publisher = client(broker, b'p').await;
        let publish = [0x32, 5, 0, 1, b't', 0, 1];
        assert_answer_after_commit(broker, &mut publisher, &publish, &[0x40, 2, 0, 1]).await;
        broker.set_durability(Durability::Os);
        send(&mut publisher, &publish).await;
        assert_eq!(read(&mut publisher, 4).await, [0x40, 2, 0, 1]);
        // The setting applies only to acknowledgements of messages.
        let (subscribe, suback) = ([0x82, 6, 0, 1, 0, 1, b't', 0], [0x90, 3, 0, 1, 0]);
        assert_answer_after_commit(broker, &mut publisher, &subscribe, &suback).await;
    })
    .await;
}

#[tokio::test]
async fn connack_waits_for_the_session() {
    run(async |broker| {
        client(broker, b'a').await;
    })
    .await;
}

#[tokio::test]
async fn suback_waits_for_the_subscription() {
    run(async |broker| {
        subscriber(broker, b'a', 1).await;
    })
    .await;
}

#[tokio::test]
async fn unsuback_waits_for_the_end_of_the_subscription() {
    run(async |broker| {
        let mut client = subscriber(broker, b'a', 1).await;
        let (unsubscribe, unsuback) = ([0xa2, 5, 0, 2, 0, 1, b't'], [0xb0, 2, 0, 2]);
        assert_answer_after_commit(broker, &mut client, &unsubscribe, &unsuback).await;
    })
    .await;
}

#[tokio::test]
async fn puback_waits_for_every_queue() {
    run(async |broker| {
        let _subscriber = subscriber(broker, b's', 1).await;
        let mut publisher = broker.client(&connect_clean(b'p')).await;
        let publish = [0x32, 6, 0, 1, b't', 0, 7, b'x'];
        assert_answer_after_commit(broker, &mut publisher, &publish, &[0x40, 2, 0, 7]).await;
    })
    .await;
}

#[tokio::test]
async fn puback_waits_for_the_retained_value() {
    run(async |broker| {
        let mut publisher = broker.client(&connect_clean(b'p')).await;
        let publish = [0x33, 6, 0, 1, b't', 0, 7, b'x'];
        assert_answer_after_commit(broker, &mut publisher, &publish, &[0x40, 2, 0, 7]).await;
    })
    .await;
}

#[tokio::test]
async fn pubrec_and_all_deliveries_wait_for_the_packet_id() {
    run(async |broker| {
        let mut subscriber = subscriber(broker, b's', 1).await;
        let mut clean = broker.client(&connect_clean(b'c')).await;
        send(&mut clean, &[0x82, 6, 0, 1, 0, 1, b't', 2]).await;
        assert_eq!(read(&mut clean, 5).await, [0x90, 3, 0, 1, 2]);
        let mut publisher = client(broker, b'p').await;
        send(&mut publisher, &[0x34, 6, 0, 1, b't', 0, 7, b'x']).await;
        assert_nothing_received(&mut publisher).await;
        assert_nothing_received(&mut subscriber).await;
        assert_nothing_received(&mut clean).await;
        broker.store.commit();
        assert_eq!(read(&mut publisher, 4).await, [0x50, 2, 0, 7]);
        let message = read(&mut subscriber, 8).await;
        assert_eq!(message, [0x32, 6, 0, 1, b't', 0, 1, b'x']);
        let message = read(&mut clean, 8).await;
        assert_eq!(message, [0x34, 6, 0, 1, b't', 0, 1, b'x']);
    })
    .await;
}

#[tokio::test]
async fn a_qos_2_message_without_stored_deliveries_waits_until_its_id_is_durable() {
    run(async |broker| {
        let mut clean = broker.client(&connect_clean(b'c')).await;
        send(&mut clean, &[0x82, 6, 0, 1, 0, 1, b't', 2]).await;
        assert_eq!(read(&mut clean, 5).await, [0x90, 3, 0, 1, 2]);
        let mut publisher = client(broker, b'p').await;
        send(&mut publisher, &[0x34, 6, 0, 1, b't', 0, 7, b'x']).await;
        assert_nothing_received(&mut clean).await;
        broker.store.commit();
        let message = read(&mut clean, 8).await;
        assert_eq!(message, [0x34, 6, 0, 1, b't', 0, 1, b'x']);
    })
    .await;
}

#[tokio::test]
async fn pubrec_waits_for_the_packet_id_without_subscribers() {
    run(async |broker| {
        let mut publisher = client(broker, b'p').await;
        let publish = [0x34, 6, 0, 1, b't', 0, 7, b'x'];
        assert_answer_after_commit(broker, &mut publisher, &publish, &[0x50, 2, 0, 7]).await;
    })
    .await;
}

#[tokio::test]
async fn pubcomp_waits_for_the_release_of_the_id() {
    run(async |broker| {
        let mut publisher = client(broker, b'p').await;
        let publish = [0x34, 6, 0, 1, b't', 0, 7, b'x'];
        assert_answer_after_commit(broker, &mut publisher, &publish, &[0x50, 2, 0, 7]).await;
        assert_answer_after_commit(broker, &mut publisher, &[0x62, 2, 0, 7], &[0x70, 2, 0, 7])
            .await;
    })
    .await;
}

#[tokio::test]
async fn a_qos_2_publish_waits_for_its_packet_id_and_pubrel_for_pubrec() {
    run(async |broker| {
        let mut subscriber = subscriber(broker, b's', 2).await;
        let mut publisher = client(broker, b'p').await;
        send(&mut publisher, &[0x34, 6, 0, 1, b't', 0, 7, b'x']).await;
        assert_nothing_received(&mut subscriber).await;
        broker.store.commit();
        let publish = read(&mut subscriber, 8).await;
        assert_eq!(publish, [0x34, 6, 0, 1, b't', 0, 1, b'x']);
        let (pubrec, pubrel) = ([0x50, 2, 0, 1], [0x62, 2, 0, 1]);
        assert_answer_after_commit(broker, &mut subscriber, &pubrec, &pubrel).await;
    })
    .await;
}

#[tokio::test]
async fn qos_0_and_clean_sessions_wait_for_no_commit() {
    run(async |broker| {
        let mut client = broker.client(&connect_clean(b'c')).await;
        send(&mut client, &[0x82, 6, 0, 1, 0, 1, b't', 1]).await;
        assert_eq!(read(&mut client, 5).await, [0x90, 3, 0, 1, 1]);
        send(&mut client, &[0x30, 4, 0, 1, b't', b'0']).await;
        send(&mut client, &[0x32, 6, 0, 1, b't', 0, 7, b'1']).await;
        let qos_0 = [0x30, 4, 0, 1, b't', b'0'];
        let puback = [0x40, 2, 0, 7];
        let qos_1 = [0x32, 6, 0, 1, b't', 0, 1, b'1'];
        let mut expected = [&qos_0[..], &puback, &qos_1].concat();
        let mut received = read(&mut client, expected.len()).await;
        expected.sort_unstable();
        received.sort_unstable();
        assert_eq!(received, expected);
    })
    .await;
}

#[tokio::test]
async fn uncommitted_acknowledgements_are_not_sent_on_close() {
    run(async |broker| {
        let _subscriber = subscriber(broker, b's', 1).await;
        let mut publisher = client(broker, b'p').await;
        send(&mut publisher, &[0x32, 6, 0, 1, b't', 0, 7, b'x']).await;
        assert_nothing_received(&mut publisher).await;
        // A newer connection takes over the session. The older connection is closed without PUBACK.
        let mut newer = TcpStream::connect(broker.address).await.unwrap();
        send(&mut newer, &connect(b'p')).await;
        let mut rest = Vec::new();
        tokio::io::AsyncReadExt::read_to_end(&mut publisher, &mut rest)
            .await
            .unwrap();
        assert_eq!(rest, [0_u8; 0]);
        assert_nothing_received(&mut newer).await;
        broker.store.commit();
        assert_eq!(read(&mut newer, 4).await, [0x20, 2, 1, 0]);
    })
    .await;
}

#[tokio::test]
async fn a_message_waits_while_the_store_is_busy() {
    run(async |broker| {
        let _subscriber = subscriber(broker, b's', 1).await;
        let mut publisher = broker.client(&connect_clean(b'p')).await;
        broker.store.set_busy(true);
        send(&mut publisher, &[0x32, 6, 0, 1, b't', 0, 7, b'x']).await;
        assert_nothing_received(&mut publisher).await;
        broker.store.set_busy(false);
        assert_nothing_received(&mut publisher).await;
        broker.store.commit();
        assert_eq!(read(&mut publisher, 4).await, [0x40, 2, 0, 7]);
    })
    .await;
}

#[tokio::test]
async fn mqtt_4_6_0_6_no_message_overtakes_one_that_a_closing_connection_has_dropped() {
    run(async |broker| {
        let _subscriber = subscriber(broker, b's', 1).await;
        let mut clean = broker.client(&connect_clean(b'c')).await;
        send(&mut clean, &[0x82, 6, 0, 1, 0, 1, b'u', 1]).await;
        assert_eq!(read(&mut clean, 5).await, [0x90, 3, 0, 1, 1]);
        let mut publisher = broker.client(&connect_clean(b'p')).await;
        broker.store.set_busy(true);
        send(&mut publisher, &[0x32, 6, 0, 1, b't', 0, 7, b'x']).await;
        // This message needs no store, like one that is handled when the store is no longer busy.
        send(&mut publisher, &[0x32, 6, 0, 1, b'u', 0, 8, b'y']).await;
        drop(publisher);
        let dropped = || broker.metrics.total(Counter::PublishesStorageFull);
        crate::turns::yield_until(|| dropped() == 2).await;
        assert_nothing_received(&mut clean).await;
    })
    .await;
}

#[tokio::test]
async fn a_topic_alias_of_a_dropped_message_is_no_protocol_error() {
    run(async |broker| {
        let _subscriber = subscriber(broker, b's', 1).await;
        let mut publisher = TcpStream::connect(broker.address).await.unwrap();
        send(&mut publisher, b"\x10\x0e\0\x04MQTT\x05\x02\0\0\0\0\x01p").await;
        let length = read(&mut publisher, 2).await[1];
        read(&mut publisher, length.into()).await;
        broker.store.set_busy(true);
        send(&mut publisher, &[0x32, 6, 0, 1, b't', 0, 7, 0]).await;
        let defines_alias = [0x32, 9, 0, 1, b'u', 0, 8, 3, 0x23, 0, 1];
        send(&mut publisher, &defines_alias).await;
        let uses_alias = [0x30, 6, 0, 0, 3, 0x23, 0, 1];
        send(&mut publisher, &uses_alias).await;
        drop(publisher);
        let total = |counter| broker.metrics.total(counter);
        crate::turns::yield_until(|| total(Counter::ConnectionsClosed) == 1).await;
        assert_eq!(total(Counter::PublishesStorageFull), 3);
        assert_eq!(total(Counter::ProtocolErrors), 0);
    })
    .await;
}

#[tokio::test]
async fn qos_2_between_clean_sessions_waits_for_no_commit() {
    run(async |broker| {
        let mut clean = broker.client(&connect_clean(b'c')).await;
        send(&mut clean, &[0x82, 6, 0, 1, 0, 1, b't', 2]).await;
        assert_eq!(read(&mut clean, 5).await, [0x90, 3, 0, 1, 2]);
        let mut waiting = TcpStream::connect(broker.address).await.unwrap();
        send(&mut waiting, &connect(b'w')).await;
        assert_nothing_received(&mut waiting).await;
        let mut publisher = broker.client(&connect_clean(b'p')).await;
        send(&mut publisher, &[0x34, 6, 0, 1, b't', 0, 7, b'x']).await;
        assert_eq!(read(&mut publisher, 4).await, [0x50, 2, 0, 7]);
        let message = read(&mut clean, 8).await;
        assert_eq!(message, [0x34, 6, 0, 1, b't', 0, 1, b'x']);
    })
    .await;
}

#[tokio::test]
async fn retained_messages_for_a_persistent_session_wait_for_a_busy_store() {
    run(async |broker| {
        let mut publisher = broker.client(&connect_clean(b'p')).await;
        let publish = |n| [0x33, 7, 0, 2, b'r', b'0' + n, 0, n, b'x'];
        let all: Vec<_> = (1..=60).flat_map(publish).collect();
        send(&mut publisher, &all).await;
        assert_nothing_received(&mut publisher).await;
        broker.store.commit();
        read(&mut publisher, 60 * 4).await;
        let mut client = client(broker, b'c').await;
        let (subscribe, suback) = ([0x82, 6, 0, 1, 0, 1, b'#', 1], [0x90, 3, 0, 1, 1]);
        assert_answer_after_commit(broker, &mut client, &subscribe, &suback).await;
        broker.store.set_busy(true);
        // When the store became busy, one retained message was already sent and 25 were queued, a quarter of the
        // queue's limit.
        for _ in 0..26 {
            let message = read(&mut client, 9).await;
            assert_eq!(message[..5], [0x33, 7, 0, 2, b'r']);
            send(&mut client, &[0x40, 2, message[6], message[7]]).await;
        }
        assert_nothing_received(&mut client).await;
        broker.store.set_busy(false);
        assert_eq!(read(&mut client, 9).await[..5], [0x33, 7, 0, 2, b'r']);
    })
    .await;
}

#[tokio::test]
async fn a_retained_qos_0_message_does_not_overtake_suback() {
    run(async |broker| {
        let mut publisher = broker.client(&connect_clean(b'p')).await;
        send(&mut publisher, &[0x31, 4, 0, 1, b't', b'x', 0xC0, 0]).await;
        assert_eq!(read(&mut publisher, 2).await, [0xD0, 0]);
        let mut client = client(broker, b'c').await;
        let suback_and_message = [0x90, 3, 0, 1, 0, 0x31, 4, 0, 1, b't', b'x'];
        let subscribe = [0x82, 6, 0, 1, 0, 1, b't', 0];
        assert_answer_after_commit(broker, &mut client, &subscribe, &suback_and_message).await;
    })
    .await;
}

#[tokio::test]
async fn a_qos_2_message_is_not_delivered_at_qos_0_before_its_id_is_durable() {
    run(async |broker| {
        let mut clean = broker.client(&connect_clean(b'c')).await;
        send(&mut clean, &[0x82, 6, 0, 1, 0, 1, b't', 0]).await;
        assert_eq!(read(&mut clean, 5).await, [0x90, 3, 0, 1, 0]);
        let mut publisher = client(broker, b'p').await;
        send(&mut publisher, &[0x34, 6, 0, 1, b't', 0, 7, b'x']).await;
        assert_nothing_received(&mut clean).await;
        broker.store.commit();
        assert_eq!(read(&mut clean, 6).await, [0x30, 4, 0, 1, b't', b'x']);
    })
    .await;
}
