//! Clients that wait for authentication.

use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::{
    AccessPolicy, Authenticator, AuthenticatorOutcome, BoxFuture, ConnectRequest, Grant,
};
use dunlin_connection::ConnectionLimits;
use dunlin_metrics::Counter;
use tokio::io::AsyncWriteExt;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::broker::{Broker, read};
use crate::durable::connect;
use crate::permission::run;
use crate::turns::yield_until;

/// Authenticator that accepts clients once the test has closed the semaphore.
struct WaitingAuthenticator(Semaphore);

impl Authenticator for WaitingAuthenticator {
    fn authenticate<'a>(&'a self, _: &'a ConnectRequest) -> BoxFuture<'a, AuthenticatorOutcome> {
        Box::pin(async {
            let _ = self.0.acquire().await;
            AuthenticatorOutcome::Granted(Grant::for_user(None))
        })
    }
}

#[tokio::test]
async fn a_client_that_has_left_is_only_authenticated_if_it_has_sent_packets() {
    run(async {
        let authenticator = Arc::new(WaitingAuthenticator(Semaphore::new(0)));
        let access = AccessPolicy::allow_all().with_authenticator(authenticator.clone());
        let broker = Broker::with_access(access);
        broker.context.limits.store(Arc::new(ConnectionLimits {
            connect_timeout: Duration::from_secs(600),
            ..ConnectionLimits::default()
        }));
        let total = |counter| broker.metrics.total(counter);
        let publishing = [&connect(b'p')[..], &[0x30, 3, 0, 1, b't']].concat();
        // Each client waits for the CONNECT of the previous one, so that the broker checks them in this order.
        for (count, packets) in [(1, &publishing[..]), (2, &connect(b'l'))] {
            let mut stream = broker.connect_unix();
            stream.write_all(packets).await.unwrap();
            yield_until(|| total(Counter::PacketsReceived) == count).await;
        }
        yield_until(|| broker.admissions.connections() == 1).await;
        authenticator.0.close();
        yield_until(|| total(Counter::PacketsReceived) == 3).await;
        assert!(broker.router.session("l").is_none());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_authentication_has_its_own_timeout() {
    run(async {
        let authenticator = Arc::new(WaitingAuthenticator(Semaphore::new(0)));
        let broker = Broker::with_access(
            AccessPolicy::allow_all().with_authenticator(authenticator.clone()),
        );
        let limits = ConnectionLimits::default();
        // With a clean session, CONNACK doesn't wait for the store.
        let connect = |id| [0x10, 13, 0, 4, b'M', b'Q', b'T', b'T', 4, 2, 0, 0, 0, 1, id];
        let mut refused = broker.connect_in_memory();
        refused.write_all(&connect(b'r')).await.unwrap();
        sleep(limits.authentication_timeout - 2 * limits.connect_timeout).await;
        let mut accepted = broker.connect_in_memory();
        accepted.write_all(&connect(b'a')).await.unwrap();
        sleep(3 * limits.connect_timeout).await;
        authenticator.0.close();
        assert_eq!(read(&mut refused, 4).await, [0x20, 2, 0, 3]);
        assert_eq!(read(&mut accepted, 4).await, [0x20, 2, 0, 0]);
        let incidents = broker.metrics.incidents().recent(0);
        let incident = &incidents[0].incident;
        assert_eq!(incident.client_id.as_deref(), Some("r"));
        assert!(incident.cause.contains("limits.authentication_timeout"));
    })
    .await;
}
