//! Tests of a queue on another node, which keeps its end of a link open and sends nothing.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::io;
use std::sync::Arc;

use dunlin_journal::StreamName;
use dunlin_metrics::Registry;
use dunlin_router::ports::NoStore;
use dunlin_router::{AttachRequest, Router};
use dunlin_time::Clock;
use dunlin_topic::SubscriptionBuf;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::Notify;
use tokio::task::LocalSet;

use super::*;
use crate::active_topics::watch_topics;
use crate::claiming;
use crate::definition::{Catalog, Definition, FeedKind, QueueSettings};
use crate::feeds::Feeds;
use crate::memory::FeedMemory;
use crate::placement::MoveRequest;

/// Placement in which another node has all sessions.
#[derive(Default)]
struct Elsewhere {
    accepted: RefCell<Vec<DuplexStream>>,
    failover: Notify,
    /// Whether the other node has not committed its sessions yet.
    is_uncommitted: Cell<bool>,
}

impl Placement for Elsewhere {
    type Stream = DuplexStream;

    async fn claim(&self, _: &str) -> bool {
        false
    }

    async fn knows_stream(&self, _: StreamName) -> bool {
        true
    }

    async fn record_stream_name_in_metadata(&self, _: StreamName) {}

    async fn record_durable_filters(&self, _: &str, _: &[SubscriptionBuf]) -> bool {
        true
    }

    async fn withdraw_durable_filters(&self, _: &str, _: &[SubscriptionBuf]) -> bool {
        true
    }

    fn unclaim(&self, _: &str) {}

    async fn release(&self, _: &str) {}

    async fn wait_until_other_node_requests_session(&self, _: &str) -> MoveRequest {
        pending().await
    }

    fn postpone_move(&self, _: &str) {}

    async fn wait_until_session_moved_away(&self, _: &str) {}

    async fn is_permanent_session_owner(&self) -> bool {
        true
    }

    fn is_session_on_other_node(&self, _: &str) -> bool {
        true
    }

    async fn has_durable_routes_to_session(&self, _: &str, _: &[SubscriptionBuf]) -> bool {
        !self.is_uncommitted.get()
    }

    async fn connect(&self, _: &str) -> io::Result<DuplexStream> {
        let (opened, accepted) = duplex(1024);
        self.accepted.borrow_mut().push(accepted);
        Ok(opened)
    }

    fn wait_for_new_owner(&self, _: &str) -> impl Future<Output = ()> {
        self.failover.notified()
    }
}

fn context() -> Rc<HostContext<Elsewhere>> {
    let metrics = Arc::new(Registry::default());
    let counters = metrics.register_thread();
    let store = Arc::new(NoStore);
    let router = Router::new(Default::default(), Clock::start(), store, metrics);
    Rc::new(HostContext {
        feeds: Feeds::default(),
        dispatch: RefCell::new(router.dispatch(None, counters.clone())),
        router,
        counters,
        memory: Arc::new(FeedMemory::new(1 << 20)),
        placement: Elsewhere::default(),
    })
}

fn declare_queue(context: &HostContext<Elsewhere>) -> FeedId {
    let id = FeedId::new(FeedKind::Queue, "jobs").unwrap();
    let definition = Definition {
        id: id.clone(),
        topics: vec![SubscriptionBuf::new("jobs/#").unwrap()],
        settings: Settings::Queue(QueueSettings::default()),
        partitioning: id.partitioning().clone(),
    };
    let catalog = Catalog::from([(id.clone(), Arc::new(definition))]);
    context.feeds.declare(catalog);
    id
}

#[tokio::test]
async fn a_link_ends_at_a_failover_although_the_old_node_keeps_it_open() {
    let context = context();
    let id = FeedId::new(FeedKind::Queue, "jobs").unwrap();
    let (mut link, peer) = Link::new(Request::Consume(Consumer::default(), 1));
    let mut routing = pin!(route_to_host(context.clone(), id, peer));
    assert!(timeout(2 * RETRY_INTERVAL, &mut routing).await.is_err());
    assert_eq!(context.placement.accepted.borrow().len(), 1);

    context.placement.failover.notify_waiters();
    // The silence of the other node would only end the link after five seconds.
    timeout(Duration::from_secs(3), routing).await.unwrap();
    assert!(link.receive_frame().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_routed_queue_is_only_open_once_its_session_is_committed() {
    let context = context();
    context.placement.is_uncommitted.set(true);
    let id = declare_queue(&context);
    let test = async {
        let _watchers = watch_topics(&context, &[id]);
        let mut opened = pin!(context.feeds.wait_until_open(|_| true));
        assert!(timeout(Duration::from_secs(5), &mut opened).await.is_err());

        context.placement.is_uncommitted.set(false);
        timeout(Duration::from_secs(1), opened).await.unwrap();
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test]
async fn an_undeclared_queue_is_found_while_it_moves_here() {
    let context = context();
    let HostContext { feeds, router, .. } = &*context;
    feeds.attach(router);
    let id = FeedId::new(FeedKind::Queue, "jobs").unwrap();
    let mut following = pin!(claiming::run(context.clone(), id.clone()));
    assert!(timeout(Duration::ZERO, &mut following).await.is_err());
    assert!(feeds.stored().is_empty());

    let request = AttachRequest {
        client_id: &id.client_id().into(),
        clean_start: true,
        session_expiry: u32::MAX,
        will: None,
        worker: 0,
        connection_number: u64::MAX,
        claimant: None,
    };
    let attached = router.attach(request, &context.dispatch).await;
    assert!(attached.is_ok());
    assert!(feeds.hosted().is_empty());
    assert_eq!(Vec::from_iter(feeds.stored()), [id]);
}
