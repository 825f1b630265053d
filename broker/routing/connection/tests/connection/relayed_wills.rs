//! Wills of connections that end before CONNACK, after which a relaying node sends CONNECT again.

use dunlin_codec::ReasonCode;
use dunlin_connection::PreAuthenticated;
use dunlin_metrics::Counter;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::timeout;

use crate::broker::{Broker, RESPONSE_TIMEOUT, read};
use crate::permission::run;
use crate::turns::yield_until;

/// CONNECT of the client "a" with a persistent session, and the will "w" on topic "w".
const CONNECT: &[u8] = b"\x10\x13\0\x04MQTT\x04\x04\0\0\0\x01a\0\x01w\0\x01w";

#[tokio::test]
async fn a_relayed_client_that_the_broker_closes_before_connack_has_no_will() {
    run(async {
        let broker = Broker::start();
        let mut relay = broker.connect_relayed(PreAuthenticated::default());
        attach(&broker, &mut relay, CONNECT).await;
        send_away(&broker, &mut relay).await;
        assert_eq!(broker.metrics.total(Counter::WillsPublished), 0);

        let mut relay = broker.connect_relayed(PreAuthenticated::default());
        attach(&broker, &mut relay, CONNECT).await;
        broker.store.commit();
        assert_eq!(read(&mut relay, 4).await, [0x20, 2, 1, 0]);
        send_away(&broker, &mut relay).await;
        assert_eq!(broker.metrics.total(Counter::WillsPublished), 1);
    })
    .await;
}

#[tokio::test]
async fn a_delayed_will_only_outlasts_a_relayed_attempt_that_has_resumed_its_session() {
    run(async {
        let broker = Broker::start();
        // Each Clean Start ends the session of the attempt before it, and publishes a will that is left.
        for (clean_start, published) in [(true, 0), (true, 0), (false, 0), (true, 1)] {
            let mut relay = broker.connect_relayed(PreAuthenticated::default());
            attach(&broker, &mut relay, &connect_with_delayed_will(clean_start)).await;
            send_away(&broker, &mut relay).await;
            assert_eq!(broker.metrics.total(Counter::WillsPublished), published);
        }
    })
    .await;
}

#[tokio::test]
async fn a_client_that_notices_the_end_before_connack_has_its_will_published() {
    run(async {
        let broker = Broker::start();
        let mut client = broker.connect_in_memory();
        attach(&broker, &mut client, CONNECT).await;
        send_away(&broker, &mut client).await;
        assert_eq!(broker.metrics.total(Counter::WillsPublished), 1);
    })
    .await;
}

/// Returns a CONNECT of the client "a" with a session expiry of 60 seconds, and a will delay of 30.
fn connect_with_delayed_will(clean_start: bool) -> Vec<u8> {
    let mut packet = b"\x10\x1f\0\x04MQTT\x05".to_vec();
    packet.push(if clean_start { 0x06 } else { 0x04 });
    packet.extend_from_slice(b"\0\0\x05\x11\0\0\0\x3c\0\x01a");
    packet.extend_from_slice(b"\x05\x18\0\0\0\x1e\0\x01w\0\x01w");
    packet
}

/// Sends CONNECT, and waits until the client has its session. CONNACK then waits for a commit.
async fn attach(broker: &Broker, stream: &mut DuplexStream, connect: &[u8]) {
    let opened = broker.metrics.total(Counter::ConnectionsOpened);
    stream.write_all(connect).await.unwrap();
    yield_until(|| broker.metrics.total(Counter::ConnectionsOpened) > opened).await;
}

/// Closes the connection as a move of its session does, and checks that the client receives nothing more.
async fn send_away(broker: &Broker, stream: &mut DuplexStream) {
    let session = broker.router.session("a").unwrap();
    assert!(session.disconnect(ReasonCode::UseAnotherServer, "the session moves"));
    let mut received = Vec::new();
    let closed = timeout(RESPONSE_TIMEOUT, stream.read_to_end(&mut received));
    closed.await.unwrap().unwrap();
    assert!(received.is_empty(), "{received:x?}");
}
