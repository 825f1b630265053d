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
        attach(&broker, &mut relay).await;
        send_away(&broker, &mut relay).await;
        assert_eq!(broker.metrics.total(Counter::WillsPublished), 0);

        let mut relay = broker.connect_relayed(PreAuthenticated::default());
        attach(&broker, &mut relay).await;
        broker.store.commit();
        assert_eq!(read(&mut relay, 4).await, [0x20, 2, 1, 0]);
        send_away(&broker, &mut relay).await;
        assert_eq!(broker.metrics.total(Counter::WillsPublished), 1);
    })
    .await;
}

#[tokio::test]
async fn a_client_that_notices_the_end_before_connack_has_its_will_published() {
    run(async {
        let broker = Broker::start();
        let mut client = broker.connect_in_memory();
        attach(&broker, &mut client).await;
        send_away(&broker, &mut client).await;
        assert_eq!(broker.metrics.total(Counter::WillsPublished), 1);
    })
    .await;
}

/// Sends CONNECT, and waits until the client has its session. CONNACK then waits for a commit.
async fn attach(broker: &Broker, stream: &mut DuplexStream) {
    let opened = broker.metrics.total(Counter::ConnectionsOpened);
    stream.write_all(CONNECT).await.unwrap();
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
