//! Clients that connect to a node of a cluster don't delay the other clients of their worker.

use std::pin::Pin;
use std::sync::Arc;

use dunlin_connection::{LocateError, Relays, SessionLocation, SessionLocator, SessionRequest};
use dunlin_metrics::Counter;
use tokio::io::AsyncWriteExt;
use tokio::sync::Semaphore;

use crate::broker::{Broker, read};
use crate::closing::run_like_worker;
use crate::turns::yield_until;

const CLIENTS: u64 = 500;

/// Locator that places all sessions on this node once the test has closed the semaphore.
struct WaitingLocator {
    gate: Semaphore,
    relays: Arc<Relays>,
}

impl SessionLocator for WaitingLocator {
    fn locate<'a>(
        &'a self,
        _: SessionRequest<'a>,
    ) -> Pin<Box<dyn Future<Output = Result<SessionLocation, LocateError>> + 'a>> {
        Box::pin(async {
            let _ = self.gate.acquire().await;
            Ok(SessionLocation::Local(None))
        })
    }

    fn relays(&self) -> &Arc<Relays> {
        &self.relays
    }
}

#[test]
fn clients_whose_sessions_are_located_together_are_attached_in_batches() {
    run_like_worker(async {
        let locator = Arc::new(WaitingLocator {
            gate: Semaphore::new(0),
            relays: Arc::new(Relays::new(0)),
        });
        let broker = Broker::with_locator(locator.clone());
        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            let mut client = broker.connect_in_memory();
            let connect = b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0";
            client.write_all(connect).await.unwrap();
            clients.push(client);
        }
        yield_until(|| broker.metrics.total(Counter::PacketsReceived) == CLIENTS).await;
        locator.gate.close();
        // The test continues after the next poll of the sockets, like the connection of another client.
        yield_until(|| broker.router.total_sessions() > 0).await;
        let attached = broker.router.total_sessions();
        assert!(attached < 100, "{attached}");
        for client in &mut clients {
            assert_eq!(read(client, 4).await, [0x20, 2, 0, 0]);
        }
    });
}
