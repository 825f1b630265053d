//! Benchmark of routing a message to the inboxes of its subscribers and taking it out again: `cargo bench -p
//! dunlin-micro --bench route`. Prints nanoseconds for all subscribers together.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::Future;
use std::hint::black_box;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use dunlin_codec::{Qos, RetainHandling, SubscriptionOptions};
use dunlin_metrics::Registry;
use dunlin_micro::measure;
use dunlin_router::ports::NoStore;
use dunlin_router::{
    AttachRequest, Dispatch, Origin, Publication, Router, Session, Settings, SubscribeRequest,
};
use dunlin_session::SessionId;
use dunlin_time::Clock;
use dunlin_topic::{SubscriptionBuf, TopicName};

const TOPIC: &str = "site/7/device/42/temp";

fn main() {
    for filter in [TOPIC, "site/+/device/42/#"] {
        for subscribers in [0, 1, 10, 500] {
            for qos in [Qos::AtMostOnce, Qos::AtLeastOnce] {
                let mut broker = Broker::new(filter, subscribers);
                let name = format!("{qos:?} to {subscribers} of {filter}");
                measure(&name, || broker.publish(qos));
            }
        }
    }
}

struct Broker {
    dispatch: RefCell<Dispatch>,
    subscribers: Vec<Arc<Session>>,
}

impl Broker {
    fn new(filter: &str, subscribers: usize) -> Self {
        let metrics = Arc::new(Registry::default());
        let store = Arc::new(NoStore);
        let router = Router::new(Settings::default(), Clock::start(), store, metrics.clone());
        let dispatch = RefCell::new(router.dispatch(Some(0), metrics.register_thread()));
        let subscribe = |number| subscribe(&router, &dispatch, filter, number);
        Broker {
            subscribers: (0..subscribers).map(subscribe).collect(),
            dispatch,
        }
    }

    /// Publishes a message and empties the inboxes of all subscribers.
    fn publish(&mut self, qos: Qos) {
        let publication = Publication {
            topic: TopicName::new(TOPIC).expect("a valid name"),
            publisher: SessionId::SERVER,
            qos,
            retain: false,
            expires: None,
            forwarded: &[],
            provenance: &[],
            payload: &[b'x'; 64],
            origin: Origin::Untracked,
        };
        black_box(
            self.dispatch
                .get_mut()
                .publish(publication)
                .map(|it| it.matched)
                .ok(),
        );
        let mut batch = VecDeque::new();
        for session in &self.subscribers {
            session.take(128, 1 << 20, &mut batch, Waker::noop());
            black_box(&batch);
            batch.clear();
        }
    }
}

fn subscribe(
    router: &Router,
    dispatch: &RefCell<Dispatch>,
    filter: &str,
    number: usize,
) -> Arc<Session> {
    let request = AttachRequest {
        client_id: &format!("client-{number}").into(),
        clean_start: true,
        session_expiry: 0,
        will: None,
        worker: 0,
        connection_number: u64::MAX,
        claimant: None,
    };
    let attached = ready(router.attach(request, dispatch));
    let session = attached.expect("a new session").session;
    let request = SubscribeRequest {
        subscription: SubscriptionBuf::new(filter).expect("a valid filter"),
        options: SubscriptionOptions {
            qos: Qos::AtLeastOnce,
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

/// Returns the result of a future that is immediately ready.
fn ready<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => panic!("a new session must not wait"),
    }
}
