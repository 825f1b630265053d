use dunlin_log::{MemoryDisk, Options};
use dunlin_metrics::Registry;
use dunlin_router::{AttachRequest, DetachRequest, Session};
use dunlin_session::SessionState;
use dunlin_store::DiskStore as Store;
use dunlin_time::Clock;
use tokio::join;

use super::*;
use crate::clients::attaching::EvictionRequest;
use crate::metadata::saved_log::SavedLog;
use crate::node::builder::tests::node_builder;
use crate::node::inbox::TransportInbox;
use crate::testing::{MockTransport, id as node};

/// Node with in-memory disks and a transport that only collects frames.
struct Broker {
    router: Arc<Router>,
    store: Arc<Store>,
    node: Arc<Node>,
    transport: Arc<MockTransport>,
    dispatch: Rc<RefCell<Dispatch>>,
}

impl Broker {
    fn start() -> Self {
        let (files, options) = (Arc::new(MemoryDisk::default()), Options::default());
        let store = Store::open(files.clone(), options, &mut |_| ()).expect("an empty disk");
        let (store, metrics) = (Arc::new(store), Arc::new(Registry::default()));
        let (clock, transport) = (Clock::start(), Arc::new(MockTransport::default()));
        let router = Router::new(Default::default(), clock, store.clone(), metrics.clone());
        let wiring = node_builder(&router, clock, &transport);
        let log = SavedLog::open(Arc::new(MemoryDisk::default()), 1).expect("an empty disk");
        let parts = wiring
            .build(TransportInbox::new(), log)
            .expect("a complete node");
        Broker {
            dispatch: Rc::new(RefCell::new(
                router.dispatch(None, metrics.register_thread()),
            )),
            router,
            store,
            node: parts.node,
            transport,
        }
    }

    /// Connects a client with a persistent session.
    async fn connect(&self, client_id: &Arc<str>) -> Arc<Session> {
        let request = AttachRequest {
            client_id,
            clean_start: true,
            session_expiry: 60,
            will: None,
            worker: 0,
            connection_number: 1,
            mount_points: None,
        };
        let attached = self.router.attach(request, &self.dispatch).await;
        attached.expect("a new session").session
    }

    fn disconnect(&self, session: &Arc<Session>) {
        let departure = DetachRequest {
            state: SessionState::default(),
            session_expiry: 60,
            will: None,
        };
        let (now, mut dispatch) = (self.router.now(), self.dispatch.borrow_mut());
        self.router.detach(session, departure, now, &mut dispatch);
    }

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
