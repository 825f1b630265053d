use tokio::join;

use super::*;
use crate::clients::attaching::EvictionRequest;
use crate::testing::{Broker, id as node};

impl Broker {
    async fn evict(&self, client_id: &Arc<str>, request: Option<EvictionRequest>) {
        let eviction = Eviction {
            client_id: client_id.clone(),
            is_forced: true,
            request,
        };
        evict(eviction, &self.node, &self.router, &self.dispatch).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_session_is_reported_once_it_is_durable() {
    let broker = Broker::start();
    let client_id = "client".into();
    let session = broker.connect(&client_id).await;
    let request = Some(EvictionRequest::End {
        node: node(2),
        request: 1,
    });
    broker.evict(&client_id, request).await;
    assert!(broker.router.session(&client_id).is_some());
    assert_eq!(broker.transport.take(), []);

    broker.disconnect(&session);
    // The session ends, but the disk does not record its end in time.
    broker.evict(&client_id, request).await;
    assert!(broker.router.session(&client_id).is_none());
    assert_eq!(broker.transport.take(), []);
    let commit = async { broker.store.commit().expect("there is room") };
    join!(broker.evict(&client_id, request), commit);
    assert_eq!(broker.transport.take().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_eviction_is_retried_without_another_request() {
    let broker = Broker::start();
    let client_id = "client".into();
    let session = broker.connect(&client_id).await;
    let leave = async {
        sleep(CONFIRMATION_TIMEOUT * 3).await;
        broker.disconnect(&session);
        while broker.router.session(&client_id).is_some() {
            sleep(RETRY_INTERVAL).await;
        }
        broker.store.commit().expect("there is room");
    };
    join!(broker.evict(&client_id, None), leave);
    assert!(broker.router.session(&client_id).is_none());
}
