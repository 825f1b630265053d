//! A node with a real router and store, for unit tests.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_journal::Change;
use dunlin_log::{MemoryDisk, Options};
use dunlin_metrics::Registry;
use dunlin_router::ports::{Store, Urgency};
use dunlin_router::{AttachRequest, DetachRequest, Dispatch, Router, Session};
use dunlin_session::{SessionState, Will};
use dunlin_store::DiskStore;
use dunlin_time::Clock;

use super::MockTransport;
use crate::metadata::saved_log::SavedLog;
use crate::node::Node;
use crate::node::builder::tests::node_builder;
use crate::node::inbox::TransportInbox;

/// Node with in-memory disks and a transport that only collects frames.
pub(crate) struct Broker {
    pub router: Arc<Router>,
    pub store: Arc<DiskStore>,
    pub node: Arc<Node>,
    pub transport: Arc<MockTransport>,
    pub dispatch: Rc<RefCell<Dispatch>>,
}

impl Broker {
    pub fn start() -> Self {
        Self::with_stored(&[])
    }

    /// Starts with these changes in the store, and loads as few of its sessions as possible.
    pub fn with_stored(changes: &[Change<'_>]) -> Self {
        let (files, options) = (Arc::new(MemoryDisk::default()), Options::default());
        let store = DiskStore::open(files, options, &mut |_| ()).expect("an empty disk");
        let (store, metrics) = (Arc::new(store), Arc::new(Registry::default()));
        let (clock, transport) = (Clock::start(), Arc::new(MockTransport::default()));
        let router = Router::new(Default::default(), clock, store.clone(), metrics.clone());
        if !changes.is_empty() {
            store.record(changes, Urgency::Now);
            let restored =
                store.restore_partly(&router, 0, clock.now(), &metrics.register_thread());
            restored.expect("threads can be started");
        }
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
    pub async fn connect(&self, client_id: &Arc<str>) -> Arc<Session> {
        let request = AttachRequest {
            client_id,
            clean_start: true,
            session_expiry: 60,
            will: None,
            worker: 0,
            connection_number: 1,
            claimant: None,
        };
        let attached = self.router.attach(request, &self.dispatch).await;
        attached.expect("a new session").session
    }

    pub fn disconnect(&self, session: &Arc<Session>) {
        self.disconnect_with_will(session, None);
    }

    pub fn disconnect_with_will(&self, session: &Arc<Session>, will: Option<Will>) {
        let departure = DetachRequest {
            state: SessionState::default(),
            session_expiry: 60,
            will,
        };
        let (now, mut dispatch) = (self.router.now(), self.dispatch.borrow_mut());
        self.router.detach(session, departure, now, &mut dispatch);
    }
}
