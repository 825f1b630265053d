//! Sessions across connections: takeover, queueing, expiry and end.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use dunlin_codec::{Qos, ReasonCode, RetainHandling, SubscriptionOptions};
use dunlin_metrics::{Registry, WorkerCounters};
use dunlin_router::ports::NoStore;
use dunlin_router::{
    AttachError, AttachRequest, Attached, Control, DetachRequest, Dispatch, Origin, Publication,
    Published, QueueLimits, Recipients, Router, ScanOutcome, Session, Settings, SubscribeOutcome,
    SubscribeRequest, WhenFull,
};
use dunlin_session::{Message, SessionId, SessionState, Will};
use dunlin_time::{Clock, Now, WallTime};
use dunlin_topic::{SubscriptionBuf, TopicName};

mod bursts;
mod gaps;
mod large_fan_outs;
mod limits;
mod listing;
mod plans;
mod queues;
mod readers;
mod retained;
mod shared;

/// Router with the publishing handle of its first worker.
struct Broker {
    router: Arc<Router>,
    dispatch: RefCell<Dispatch>,
}

impl Broker {
    fn new(settings: Settings) -> Self {
        let metrics = Arc::new(Registry::default());
        let router = Router::new(settings, Clock::start(), Arc::new(NoStore), metrics.clone());
        let dispatch = RefCell::new(router.dispatch(Some(0), metrics.register_thread()));
        Broker { router, dispatch }
    }

    async fn attach(&self, client_id: &str, persistent: bool) -> Result<Attached, AttachError> {
        let request = AttachRequest {
            client_id: &client_id.into(),
            clean_start: false,
            session_expiry: u32::from(persistent),
            will: None,
            worker: 0,
            connection_number: u64::MAX,
            claimant: None,
        };
        self.router.attach(request, &self.dispatch).await
    }

    fn detach(&self, session: &Arc<Session>, session_expiry: u32) {
        let mut state = SessionState::default();
        state.received.insert(std::num::NonZeroU16::MIN);
        let request = DetachRequest {
            state,
            session_expiry,
            will: None,
        };
        let now = self.router.now();
        let mut dispatch = self.dispatch.borrow_mut();
        self.router.detach(session, request, now, &mut dispatch);
    }

    fn subscribe(&self, session: &Arc<Session>, text: &str) -> SubscribeOutcome {
        self.subscribe_checked(session, text, false)
    }

    /// Subscribes a session to the filter `text`. `unchecked` is set if the client may read only some topics of the
    /// filter.
    fn subscribe_checked(
        &self,
        session: &Arc<Session>,
        text: &str,
        unchecked: bool,
    ) -> SubscribeOutcome {
        self.subscribe_as(session, text, unchecked, None)
    }

    fn subscribe_as(
        &self,
        session: &Arc<Session>,
        text: &str,
        unchecked: bool,
        identifier: Option<NonZeroU32>,
    ) -> SubscribeOutcome {
        let request = SubscribeRequest {
            subscription: SubscriptionBuf::new(text).unwrap(),
            options: SubscriptionOptions {
                qos: Qos::AtLeastOnce,
                no_local: false,
                retain_as_published: false,
                retain_handling: RetainHandling::SendAtSubscribe,
            },
            identifier,
            unchecked,
        };
        let dispatch = self.dispatch.borrow();
        self.router.subscribe(session, request, dispatch.counters())
    }

    fn publish(&self, dispatch: &RefCell<Dispatch>, topic: &str, payload: &[u8]) -> Published {
        self.publish_as(dispatch, topic, payload, false)
    }

    fn publish_as(
        &self,
        dispatch: &RefCell<Dispatch>,
        topic: &str,
        payload: &[u8],
        retain: bool,
    ) -> Published {
        let publication = Publication {
            retain,
            ..publication(topic, payload)
        };
        dispatch.borrow_mut().publish(publication).unwrap()
    }

    fn publish_expired(&self, topic: &str, payload: &[u8]) -> Published {
        let publication = Publication {
            expires: Some(WallTime(1)),
            ..publication(topic, payload)
        };
        self.dispatch.borrow_mut().publish(publication).unwrap()
    }
}

fn publication<'a>(topic: &'a str, payload: &'a [u8]) -> Publication<'a> {
    Publication {
        topic: TopicName::new(topic).unwrap(),
        publisher: SessionId::SERVER,
        qos: Qos::AtLeastOnce,
        retain: false,
        expires: None,
        forwarded: &[],
        provenance: &[],
        payload,
        origin: Origin::Untracked,
    }
}

fn queued(session: &Session) -> Vec<Vec<u8>> {
    let mut batch = VecDeque::new();
    session.take(usize::MAX, usize::MAX, &mut batch, Waker::noop());
    let payload = |delivery: dunlin_session::Delivery| delivery.message.payload().to_vec();
    batch.into_iter().map(payload).collect()
}

fn later(now: Now, seconds: u64) -> Now {
    Now {
        monotonic: now.monotonic + std::time::Duration::from_secs(seconds),
        wall: now.wall + std::time::Duration::from_secs(seconds),
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_stays_with_its_connection_if_all_takeovers_time_out() {
    let broker = Broker::new(Settings::default());
    let older = broker.attach("a", true).await.unwrap().session;
    // Two connections wait for the session at the same time.
    let (one, other) = tokio::join!(broker.attach("a", true), broker.attach("a", true));
    assert_eq!(one.unwrap_err(), AttachError::Busy);
    assert_eq!(other.unwrap_err(), AttachError::Busy);
    broker.detach(&older, 60);
    let attached = broker.attach("a", true).await.unwrap();
    assert_eq!(attached.state.unwrap().received.len(), 1);
    assert!(Arc::ptr_eq(&attached.session, &older));
}

#[tokio::test(start_paused = true)]
async fn the_newest_of_several_connections_gets_the_session() {
    let broker = Broker::new(Settings::default());
    let older = broker.attach("a", true).await.unwrap().session;
    let leave = async {
        // Lets both new connections start to wait for the session.
        tokio::task::yield_now().await;
        broker.detach(&older, 60);
    };
    let (one, other, ()) = tokio::join!(broker.attach("a", true), broker.attach("a", true), leave);
    assert_eq!(one.unwrap_err(), AttachError::Superseded);
    assert_eq!(other.unwrap().state.unwrap().received.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn mqtt_3_1_2_6_a_session_that_ends_with_its_connection_is_not_taken_over() {
    let broker = Broker::new(Settings::default());
    let older = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&older, "t");
    broker.publish(&broker.dispatch, "t", b"1");
    let (taken, ()) = tokio::join!(broker.attach("a", true), async { broker.detach(&older, 0) });
    let taken = taken.unwrap();
    assert!(taken.state.is_none());
    broker.publish(&broker.dispatch, "t", b"2");
    assert!(queued(&taken.session).is_empty());
    assert_eq!(broker.router.total_subscriptions(), 0);
    assert_eq!(broker.router.total_sessions(), 1);
}

#[tokio::test]
async fn a_session_expires_with_its_subscriptions() {
    let broker = Broker::new(Settings::default());
    let older = broker.attach("a", true).await.unwrap().session;
    broker.subscribe(&older, "t");
    broker.detach(&older, 60);
    let now = broker.router.now();
    let run = |now| {
        broker
            .router
            .run_due_timers(now, &mut broker.dispatch.borrow_mut())
    };
    run(later(now, 59));
    assert_eq!(
        (
            broker.router.total_sessions(),
            broker.router.total_subscriptions()
        ),
        (1, 1)
    );
    run(later(now, 62));
    assert_eq!(
        (
            broker.router.total_sessions(),
            broker.router.total_subscriptions()
        ),
        (0, 0)
    );
    assert!(broker.attach("a", true).await.unwrap().state.is_none());
}

#[tokio::test(start_paused = true)]
async fn an_idle_router_runs_its_timers_only_when_they_are_needed() {
    use tokio::time::timeout;

    let interval = Duration::from_millis(100);
    let broker = Broker::new(Settings::default());
    let router = &broker.router;
    let session = broker.attach("a", true).await.unwrap().session;
    while router.run_due_timers(router.now(), &mut broker.dispatch.borrow_mut()) {}
    assert!(router.ticks().is_busy());
    // The paused time starts before the router's clock, so it only reaches a whole second of that clock after a sleep.
    tokio::time::sleep(6 * interval).await;
    router.ticks().next(Duration::from_secs(1)).await;
    assert!(!router.ticks().is_busy());
    let mut wait = std::pin::pin!(router.wait_for_timers(interval));
    assert!(timeout(5 * interval, &mut wait).await.is_err());
    broker.detach(&session, 60);
    assert!(timeout(2 * interval, &mut wait).await.is_ok());
}

#[tokio::test]
async fn due_sessions_are_processed_in_batches() {
    let broker = Broker::new(Settings::default());
    for n in 0..1000 {
        let attached = broker.attach(&n.to_string(), true).await.unwrap();
        broker.detach(&attached.session, 1);
    }
    let now = later(broker.router.now(), 2);
    let run = || {
        let mut dispatch = broker.dispatch.borrow_mut();
        broker.router.run_due_timers(now, &mut dispatch)
    };
    assert!(run());
    assert!((1..1000).contains(&broker.router.total_sessions()));
    while run() {}
    assert_eq!(broker.router.total_sessions(), 0);
}

#[tokio::test]
async fn a_takeover_sends_a_control_message() {
    let broker = Broker::new(Settings::default());
    let older = broker.attach("a", true).await.unwrap().session;
    let hand_over = async {
        let control = older.next_control();
        assert!(
            matches!(
                &control,
                Some(Control::TakeOver {
                    is_clean_start: false,
                    ..
                })
            ),
            "{control:?}"
        );
        older.put_back_control(control.unwrap());
        broker.detach(&older, 60);
    };
    let (taken, ()) = tokio::join!(broker.attach("a", true), hand_over);
    assert!(taken.is_ok());
}

#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[tokio::test]
async fn a_delayed_connection_does_not_replace_a_newer_one() {
    let broker = Broker::new(Settings::default());
    let attach = async |number| {
        let request = AttachRequest {
            client_id: &"client".into(),
            clean_start: false,
            session_expiry: 1,
            will: None,
            worker: 0,
            connection_number: number,
            claimant: None,
        };
        broker.router.attach(request, &broker.dispatch).await
    };
    let (older, newer) = (
        broker.router.next_unique_id(),
        broker.router.next_unique_id(),
    );
    let attached = attach(newer).await.unwrap();
    assert_eq!(attach(older).await.err(), Some(AttachError::Superseded));
    assert!(attached.session.is_connected());
}

#[tokio::test]
async fn the_bytes_of_a_sessions_filters_are_limited() {
    let broker = Broker::new(Settings {
        maximum_subscriptions: 10,
        ..Settings::default()
    });
    let session = broker.attach("a", false).await.unwrap().session;
    let subscribe = |letter: char, length| {
        let filter: String = std::iter::repeat_n(letter, length).collect();
        matches!(
            broker.subscribe(&session, &filter),
            SubscribeOutcome::Done(_)
        )
    };
    assert!(subscribe('a', 1000) && subscribe('b', 128));
    assert!(!subscribe('c', 200));
    assert!(subscribe('d', 128));
}

#[tokio::test]
async fn the_memory_of_client_ids_filters_and_wills_is_limited() {
    let broker = Broker::new(Settings {
        session_bytes: 20_000,
        ..Settings::default()
    });
    let will = |bytes| Will {
        delay: Duration::from_secs(60),
        expiry: None,
        qos: Qos::AtLeastOnce,
        retain: false,
        topic: "wills".into(),
        forwarded: [].into(),
        payload: vec![0; bytes].into(),
    };
    let attach = async |client_id: &str, will| {
        let request = AttachRequest {
            client_id: &client_id.into(),
            clean_start: false,
            session_expiry: 60,
            will: Some(&will),
            worker: 0,
            connection_number: u64::MAX,
            claimant: None,
        };
        let attached = broker.router.attach(request, &broker.dispatch).await;
        attached.map(|attached| attached.session)
    };
    let leave = |session: &Arc<Session>, session_expiry, will| {
        let request = DetachRequest {
            state: SessionState::default(),
            session_expiry,
            will,
        };
        let (now, mut dispatch) = (broker.router.now(), broker.dispatch.borrow_mut());
        broker.router.detach(session, request, now, &mut dispatch);
    };
    for _ in 0..3 {
        let one = attach("one", will(6000)).await.unwrap();
        leave(&one, 60, Some(will(6000)));
        assert_eq!(
            attach("other", will(6000)).await.err(),
            Some(AttachError::SessionBytesExceeded)
        );
        // The same client may connect with a larger will, because this replaces its old will, whose memory becomes
        // free.
        let one = attach("one", will(9000)).await.unwrap();
        assert!(matches!(
            broker.subscribe(&one, &"f".repeat(900)),
            SubscribeOutcome::LimitReached
        ));
        leave(&one, 60, None);
        let other = attach("other", will(6000)).await.unwrap();
        assert!(matches!(
            broker.subscribe(&other, &"f".repeat(900)),
            SubscribeOutcome::Done(_)
        ));
        for session in [&one, &other] {
            leave(session, 0, None);
        }
    }
}
