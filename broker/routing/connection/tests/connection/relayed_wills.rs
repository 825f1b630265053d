//! Wills and sessions of connections that end before CONNACK, after which a relaying node sends CONNECT again.

use dunlin_auth::Grant;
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
async fn a_relayed_attempt_leaves_no_delayed_will_of_its_own() {
    run(async {
        let broker = Broker::start();
        // Each Clean Start ends the session of the attempt before it, and would publish a will that is left.
        for clean_start in [true, true, false, true] {
            let mut relay = broker.connect_relayed(PreAuthenticated::default());
            attach(&broker, &mut relay, &connect(clean_start, 60, b'w')).await;
            send_away(&broker, &mut relay).await;
            assert_eq!(broker.metrics.total(Counter::WillsPublished), 0);
        }
    })
    .await;
}

#[tokio::test]
async fn relayed_attempts_keep_the_session_and_the_will_of_the_previous_connection() {
    run(async {
        let broker = Broker::start();
        let mut client = broker.connect_in_memory();
        attach(&broker, &mut client, &connect(true, 60, b'1')).await;
        assert!(!is_session_present(&broker, &mut client).await);
        hang_up(&broker, client).await;

        let mut relay = broker.connect_relayed(PreAuthenticated::default());
        attach(&broker, &mut relay, &connect(false, 0, b'2')).await;
        send_away(&broker, &mut relay).await;
        let mut relay = broker.connect_relayed(PreAuthenticated::default());
        attach(&broker, &mut relay, &connect(false, 0, b'3')).await;
        hang_up(&broker, relay).await;
        assert!(broker.router.session("a").unwrap().is_persistent());
        assert_eq!(broker.store.wills.lock().unwrap().last().unwrap()[1], b"1");
        assert_eq!(broker.metrics.total(Counter::WillsPublished), 0);

        // The end of the session publishes its will.
        let mut client = broker.connect_in_memory();
        attach(&broker, &mut client, &connect(true, 60, b'4')).await;
        assert_eq!(broker.metrics.total(Counter::WillsPublished), 1);
    })
    .await;
}

#[tokio::test]
async fn the_relayed_attempt_of_another_user_does_not_inherit_a_will() {
    run(async {
        let broker = Broker::start();
        let mut client = broker.connect_in_memory();
        attach(&broker, &mut client, &connect(true, 60, b'1')).await;
        assert!(!is_session_present(&broker, &mut client).await);
        hang_up(&broker, client).await;
        let session = broker.router.session("a").unwrap();
        assert!(session.has_will());

        let mut relay = broker.connect_relayed(PreAuthenticated {
            grant: Grant::for_user(Some("other".into())),
            ..PreAuthenticated::default()
        });
        attach(&broker, &mut relay, &connect(false, 60, b'2')).await;
        send_away(&broker, &mut relay).await;
        assert!(!session.has_will());
        assert_eq!(broker.metrics.total(Counter::WillsPublished), 0);
    })
    .await;
}

#[tokio::test]
async fn a_relayed_client_ends_its_session_only_after_connack() {
    run(async {
        let broker = Broker::start();
        let mut client = broker.connect_in_memory();
        attach(&broker, &mut client, &connect(true, 60, b'1')).await;
        assert!(!is_session_present(&broker, &mut client).await);

        let mut older = broker.connect_relayed(PreAuthenticated::default());
        attach(&broker, &mut older, &connect(false, 0, b'2')).await;
        let mut newer = broker.connect_relayed(PreAuthenticated::default());
        attach(&broker, &mut newer, &connect(false, 0, b'3')).await;
        assert!(is_session_present(&broker, &mut newer).await);
        assert_eq!(broker.metrics.total(Counter::WillsPublished), 0);

        hang_up(&broker, newer).await;
        assert!(broker.router.session("a").is_none());
        assert_eq!(broker.metrics.total(Counter::WillsPublished), 1);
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

/// Returns a CONNECT of the client "a" whose will has a delay of 30 seconds.
fn connect(clean_start: bool, session_expiry: u8, will_payload: u8) -> Vec<u8> {
    let mut packet = b"\x10\x1f\0\x04MQTT\x05".to_vec();
    packet.push(if clean_start { 0x06 } else { 0x04 });
    packet.extend_from_slice(b"\0\0\x05\x11\0\0\0");
    packet.push(session_expiry);
    packet.extend_from_slice(b"\0\x01a\x05\x18\0\0\0\x1e\0\x01w\0\x01");
    packet.push(will_payload);
    packet
}

/// Commits the store, reads CONNACK and returns its flag Session Present.
async fn is_session_present(broker: &Broker, stream: &mut DuplexStream) -> bool {
    broker.store.commit();
    let header = read(stream, 2).await;
    let body = read(stream, header[1].into()).await;
    assert_eq!([header[0], body[1]], [0x20, 0]);
    body[0] == 1
}

/// Closes the client's end of the connection, and waits until the broker has noticed.
async fn hang_up(broker: &Broker, stream: DuplexStream) {
    let closed = broker.metrics.total(Counter::ConnectionsClosed);
    drop(stream);
    yield_until(|| broker.metrics.total(Counter::ConnectionsClosed) > closed).await;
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
