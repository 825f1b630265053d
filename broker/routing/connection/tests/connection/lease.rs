//! Clients that connect while the node loses its lease in the cluster.

use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::ReasonCode;
use dunlin_connection::{ConnectEventNodeAndPort, ConnectionLimits};
use dunlin_router::NODE_ISOLATED;
use dunlin_router::ports::{Store, Urgency};
use dunlin_time::Monotonic;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use crate::broker::{Broker, RESPONSE_TIMEOUT};
use crate::durable::connect;
use crate::permission::run;

#[tokio::test(start_paused = true)]
async fn a_client_that_gets_its_session_after_the_lease_has_expired_is_disconnected() {
    run(async {
        let broker = Broker::start();
        broker.context.limits.store(Arc::new(ConnectionLimits {
            presence: Some(ConnectEventNodeAndPort {
                node: "one".into(),
                port: None,
            }),
            ..ConnectionLimits::default()
        }));
        broker.store.set_busy(true);
        let mut client = broker.connect_in_memory();
        client.write_all(&connect(b'a')).await.unwrap();
        // The clock is paused, so this ends when the connection waits for the store.
        sleep(Duration::from_secs(1)).await;

        let router = &broker.router;
        router.serve_until(Monotonic(0));
        router.close_connections(ReasonCode::UseAnotherServer, NODE_ISOLATED);
        // This is the last commit, so the client's online state never becomes durable.
        broker.store.record(&[], Urgency::Now);
        broker.store.set_busy(false);

        let mut received = Vec::new();
        let closed = timeout(RESPONSE_TIMEOUT, client.read_to_end(&mut received));
        closed.await.unwrap().unwrap();
        assert!(received.is_empty(), "{received:x?}");
    })
    .await;
}
