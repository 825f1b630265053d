//! Number of memory allocations for each published message.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]
#![allow(
    unsafe_code,
    reason = "implementing GlobalAlloc is unsafe; it forwards to the system's allocator"
)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

use dunlin_codec::{Qos, RetainHandling, SubscriptionOptions};
use dunlin_metrics::Registry;
use dunlin_router::ports::NoStore;
use dunlin_router::{
    AttachRequest, Dispatch, Origin, Publication, Router, Session, Settings, SubscribeRequest,
};
use dunlin_session::SessionId;
use dunlin_time::Clock;
use dunlin_topic::{SubscriptionBuf, TopicName};

thread_local! {
    static ALLOCATIONS: Cell<usize> = const { Cell::new(0) };
}

/// The buffer that all subscribers share. Debug builds also allocate a set, to check that each session gets a message
/// only once.
const ALLOCATIONS_PER_MESSAGE: usize = if cfg!(debug_assertions) { 2 } else { 1 };

/// Allocator that counts the allocations of each thread.
struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: all calls are forwarded unchanged to `System`, which upholds the contract of `GlobalAlloc`.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        // SAFETY: the caller upholds the contract of `alloc`, which is the same for `System`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: `block` was allocated by `System` in `alloc` with the same layout.
        unsafe { System.dealloc(block, layout) }
    }
}

#[tokio::test]
async fn a_message_is_allocated_once_for_all_subscribers() {
    let metrics = Arc::new(Registry::default());
    let settings = Settings::default();
    let router = Router::new(settings, Clock::start(), Arc::new(NoStore), metrics.clone());
    let dispatch = RefCell::new(router.dispatch(Some(0), metrics.register_thread()));
    let mut sessions = Vec::new();
    for client_id in ["a", "b", "c"] {
        sessions.push(subscribe(&router, &dispatch, client_id).await);
    }
    for qos in [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce] {
        // The first message allocates buffers that later ones reuse: the sessions' queues and the cache of lookups.
        publish(&dispatch, qos);
        let before = ALLOCATIONS.get();
        for _ in 0..10 {
            publish(&dispatch, qos);
        }
        assert_eq!(
            ALLOCATIONS.get() - before,
            10 * ALLOCATIONS_PER_MESSAGE,
            "{qos:?}"
        );
        for session in &sessions {
            let mut batch = VecDeque::new();
            session.take(usize::MAX, usize::MAX, &mut batch, Waker::noop());
            assert_eq!(batch.len(), 11);
        }
    }
}

async fn subscribe(
    router: &Arc<Router>,
    dispatch: &RefCell<Dispatch>,
    client_id: &str,
) -> Arc<Session> {
    let request = AttachRequest {
        client_id: &client_id.into(),
        clean_start: true,
        session_expiry: 0,
        will: None,
        worker: 0,
        connection_number: u64::MAX,
        claimant: None,
    };
    let session = router.attach(request, dispatch).await.unwrap().session;
    let request = SubscribeRequest {
        subscription: SubscriptionBuf::new("devices/+").unwrap(),
        options: SubscriptionOptions {
            qos: Qos::ExactlyOnce,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::DoNotSend,
        },
        identifier: None,
        unchecked: false,
    };
    router.subscribe(&session, request, dispatch.borrow().counters());
    session
}

fn publish(dispatch: &RefCell<Dispatch>, qos: Qos) {
    let publication = Publication {
        topic: TopicName::new("devices/1").unwrap(),
        publisher: SessionId::SERVER,
        qos,
        retain: false,
        expires: None,
        forwarded: &[],
        provenance: &[],
        payload: &[b'x'; 64],
        origin: Origin::Untracked,
    };
    dispatch.borrow_mut().publish(publication).unwrap();
}
