//! Sessions across connections: takeover, queueing, expiry and end.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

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
    SubscribeRequest,
};
use dunlin_session::{Message, SessionId, SessionState, Will};
use dunlin_time::{Clock, Now, WallTime};
use dunlin_topic::{SubscriptionBuf, TopicName};

#[path = "sessions/bursts.rs"]
mod bursts;
#[path = "sessions/large_fan_outs.rs"]
mod large_fan_outs;
#[path = "sessions/limits.rs"]
mod limits;
#[path = "sessions/listing.rs"]
mod listing;
#[path = "sessions/plans.rs"]
mod plans;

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
            mount_points: None,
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
            matches!(&control, Some(Control::TakeOver(_))),
            "{control:?}"
        );
        older.put_back_control(control.unwrap());
        broker.detach(&older, 60);
    };
    let (taken, ()) = tokio::join!(broker.attach("a", true), hand_over);
    assert!(taken.is_ok());
}

#[tokio::test]
async fn retained_messages_pass_through_a_queue_of_one() {
    let broker = Broker::new(Settings {
        queue: QueueLimits {
            messages: 1,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    for (topic, payload) in [("r/1", b"1"), ("r/2", b"2")] {
        broker.publish_as(&broker.dispatch, topic, payload, true);
    }
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "r/+");
    let wall = broker.router.now().wall;
    let mut received = Vec::new();
    // Each step queues one retained message, because the queue has space for only one.
    for scanned in [ScanOutcome::NoRoom, ScanOutcome::Done] {
        let mut dispatch = broker.dispatch.borrow_mut();
        assert_eq!(dispatch.queue_retained(&session, wall), scanned);
        received.extend(queued(&session));
    }
    assert_eq!(received, [b"1", b"2"]);
}

#[tokio::test]
async fn large_retained_messages_wait_for_queue_space() {
    let broker = Broker::new(Settings {
        queue: QueueLimits {
            bytes: 10_000,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    let sizes = [4_000, 4_000, 4_000, 20_000, 4_000, 20_000];
    for (topic, size) in ["r/1", "r/2", "r/3", "r/4", "r/5", "r/6"].iter().zip(sizes) {
        broker.publish_as(&broker.dispatch, topic, &vec![0; size], true);
    }
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "r/+");
    broker.subscribe(&session, "live");
    let wall = broker.router.now().wall;
    let mut received = Vec::new();
    loop {
        // Newly published messages ensure that the queue is never empty.
        broker.publish(&broker.dispatch, "live", b"");
        let scanned = broker.dispatch.borrow_mut().queue_retained(&session, wall);
        assert!(session.queue_len() <= 2);
        let retained = queued(&session).into_iter().map(|payload| payload.len());
        received.extend(retained.filter(|size| *size > 0));
        if scanned == ScanOutcome::Done {
            break;
        }
    }
    assert_eq!(received, sizes);
}

#[tokio::test]
async fn mqtt_4_8_2_deliveries_in_transit_to_a_leaving_member_go_to_another() {
    let broker = Broker::new(Settings {
        workers: 2,
        ..Settings::default()
    });
    let leaving = broker.attach("leaves", false).await.unwrap().session;
    let remaining = broker.attach("stays", false).await.unwrap().session;
    for member in [&leaving, &remaining] {
        broker.subscribe(member, "$share/g/t");
    }
    let other_worker = broker.router.dispatch(Some(1), Arc::default());
    let other_worker = RefCell::new(other_worker);
    for payload in [b"1", b"2"] {
        broker.publish(&other_worker, "t", payload);
    }
    broker.detach(&leaving, 0);
    let mut received = queued(&remaining);
    received.sort();
    assert_eq!(received, [b"1", b"2"]);
}

#[tokio::test]
async fn a_shared_message_goes_to_a_member_with_queue_space() {
    let broker = Broker::new(Settings {
        queue: QueueLimits {
            messages: 1,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    let one = broker.attach("one", false).await.unwrap().session;
    let other = broker.attach("other", false).await.unwrap().session;
    for member in [&one, &other] {
        broker.subscribe(member, "$share/g/t");
    }
    for payload in [b"1", b"2"] {
        broker.publish(&broker.dispatch, "t", payload);
    }
    assert_eq!(queued(&other), [b"2"]);
    // It is the first member's turn, but its queue is full, so the second member gets the message.
    broker.publish(&broker.dispatch, "t", b"3");
    assert_eq!(queued(&other), [b"3"]);
    assert_eq!(queued(&one), [b"1"]);
}

#[tokio::test]
async fn connected_members_get_messages_in_turn() {
    let broker = Broker::new(Settings::default());
    let mut members = Vec::new();
    for client_id in ["one", "two", "three", "four"] {
        let member = broker.attach(client_id, true).await.unwrap().session;
        broker.subscribe(&member, "$share/g/t");
        members.push(member);
    }
    for offline in [&members[1], &members[2]] {
        broker.detach(offline, 60);
    }
    for _ in 0..40 {
        broker.publish(&broker.dispatch, "t", b"");
    }
    let queued = |member: &Arc<Session>| member.queue_len();
    assert_eq!(
        members.iter().map(queued).collect::<Vec<_>>(),
        [20, 0, 0, 20]
    );
    // A member that reconnects gets messages again. A member that is still offline doesn't.
    let returned = broker.attach("two", true).await.unwrap().session;
    for _ in 0..30 {
        broker.publish(&broker.dispatch, "t", b"");
    }
    assert_eq!(
        members.iter().map(queued).collect::<Vec<_>>(),
        [30, 10, 0, 30]
    );
    broker.detach(&returned, 60);
    // If no member is connected, offline members take turns.
    for offline in [&members[0], &members[3]] {
        broker.detach(offline, 60);
    }
    for _ in 0..40 {
        broker.publish(&broker.dispatch, "t", b"");
    }
    assert_eq!(
        members.iter().map(queued).collect::<Vec<_>>(),
        [40, 20, 10, 40]
    );
}

#[tokio::test]
async fn expired_messages_free_space_in_a_full_queue() {
    let broker = Broker::new(Settings {
        workers: 2,
        queue: QueueLimits {
            messages: 3,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    let offline = broker.attach("away", true).await.unwrap().session;
    broker.subscribe(&offline, "t");
    broker.detach(&offline, 60);
    broker.publish(&broker.dispatch, "t", b"1");
    for _ in 0..2 {
        assert_eq!(broker.publish_expired("t", b"old").full, 0);
    }
    for payload in [b"2", b"3"] {
        assert_eq!(broker.publish(&broker.dispatch, "t", payload).full, 0);
    }
    assert_eq!(broker.publish(&broker.dispatch, "t", b"4").full, 1);
    assert_eq!(queued(&offline), [b"1", b"2", b"3"]);
    // Publishers on other threads also notice that expired messages free space.
    for _ in 0..3 {
        broker.publish_expired("t", b"old");
    }
    let other_worker = RefCell::new(broker.router.dispatch(Some(1), Arc::default()));
    for payload in [b"5", b"6"] {
        assert_eq!(broker.publish(&other_worker, "t", payload).full, 0);
    }
    let mut mail = broker.dispatch.borrow_mut();
    assert!(
        mail.poll_mailboxes(&mut Context::from_waker(Waker::noop()))
            .is_pending()
    );
    other_worker.borrow_mut().flush();
    assert!(
        mail.poll_mailboxes(&mut Context::from_waker(Waker::noop()))
            .is_ready()
    );
    assert_eq!(queued(&offline), [b"5", b"6"]);
}

#[tokio::test]
async fn publishers_wait_for_a_slow_subscriber_until_one_times_out() {
    let broker = Broker::new(Settings {
        workers: 2,
        queue: QueueLimits {
            messages: 10,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    let limits = broker.router.settings().queue;
    let slow = broker.attach("slow", false).await.unwrap().session;
    broker.subscribe(&slow, "t");
    let other_worker = RefCell::new(broker.router.dispatch(Some(1), Arc::default()));
    let is_slow = |dispatch| broker.publish(dispatch, "t", b"").slow_consumer.is_some();
    let now = broker.router.now().monotonic;
    // The first message counts, although it is still in a mailbox.
    assert!(!is_slow(&other_worker));
    assert_eq!(
        [(); 5].map(|()| is_slow(&broker.dispatch)),
        [false, false, false, false, true]
    );
    // Publishers on other threads must also wait for the slow subscriber.
    assert!(is_slow(&other_worker));
    assert!(slow.wait_until_drained(&limits, now, Waker::noop()));
    slow.set_lagging();
    assert!(!is_slow(&broker.dispatch) && !is_slow(&other_worker));
    assert!(!slow.wait_until_drained(&limits, now, Waker::noop()));
    // An emptied queue enables back-pressure again.
    other_worker.borrow_mut().flush();
    let context = &mut std::task::Context::from_waker(Waker::noop());
    assert!(
        broker
            .dispatch
            .borrow_mut()
            .poll_mailboxes(context)
            .is_ready()
    );
    queued(&slow);
    assert_eq!(
        [(); 6].map(|()| is_slow(&broker.dispatch)).last(),
        Some(&true)
    );
    // Dropping the queue to save memory also resets back-pressure and wakes waiting publishers.
    let woken = Arc::new(WakeFlag::default());
    assert!(slow.wait_until_drained(&limits, now, &woken.clone().into()));
    broker
        .router
        .shed_largest_queues(broker.dispatch.borrow().counters());
    assert!(woken.0.load(Ordering::Relaxed));
    assert!(!slow.wait_until_drained(&limits, now, Waker::noop()));
    // Removing expired messages also resets back-pressure and wakes waiting publishers.
    for _ in 0..10 {
        broker.publish_expired("t", b"old");
    }
    let woken = Arc::new(WakeFlag::default());
    assert!(slow.wait_until_drained(&limits, now, &woken.clone().into()));
    assert_eq!(broker.publish(&broker.dispatch, "t", b"new").full, 0);
    assert!(woken.0.load(Ordering::Relaxed));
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
            mount_points: None,
        };
        broker.router.attach(request, &broker.dispatch).await
    };
    let (older, newer) = (broker.router.next_number(), broker.router.next_number());
    let attached = attach(newer).await.unwrap();
    assert_eq!(attach(older).await.err(), Some(AttachError::Superseded));
    assert!(attached.session.is_connected());
}

#[tokio::test]
async fn members_that_may_read_all_topics_are_preferred() {
    let broker = Broker::new(Settings::default());
    let some = broker.attach("some", false).await.unwrap().session;
    let all = broker.attach("all", false).await.unwrap().session;
    for (member, unchecked) in [(&some, true), (&all, false)] {
        broker.subscribe_checked(member, "$share/g/t", unchecked);
    }
    for _ in 0..4 {
        broker.publish(&broker.dispatch, "t", b"1");
    }
    assert_eq!((queued(&some).len(), queued(&all).len()), (0, 4));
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
async fn subscription_identifiers_count_towards_the_queue_limit() {
    let broker = Broker::new(Settings {
        queue: QueueLimits {
            bytes: 1500,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    let session = broker.attach("a", false).await.unwrap().session;
    // Subscribes to 256 filters that all match the topic below: each of the 8 levels is either "l" or a wildcard.
    for wildcards in 0..1 << 8 {
        let level = |at| if wildcards >> at & 1 == 0 { "l" } else { "+" };
        let filter = [0, 1, 2, 3, 4, 5, 6, 7].map(level).join("/");
        broker.subscribe_as(&session, &filter, false, Some(NonZeroU32::MIN));
    }
    let publish = || {
        let published = broker.publish(&broker.dispatch, "l/l/l/l/l/l/l/l", b"");
        published.reason()
    };
    assert_eq!(publish(), ReasonCode::Success);
    assert_eq!(publish(), ReasonCode::QuotaExceeded);
    assert!(session.queued_bytes() > 256 * 4);
    assert_eq!(queued(&session).len(), 1);
    assert_eq!(session.queued_bytes(), 0);
}

#[tokio::test]
async fn a_retained_message_succeeds_if_a_queue_is_full() {
    let broker = Broker::new(Settings {
        queue: QueueLimits {
            messages: 1,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "t");
    broker.publish(&broker.dispatch, "t", b"1");
    let reason = |retain| {
        let published = broker.publish_as(&broker.dispatch, "t", b"2", retain);
        published.reason()
    };
    assert_eq!(reason(false), ReasonCode::QuotaExceeded);
    assert_eq!(reason(true), ReasonCode::Success);
}

#[tokio::test]
async fn another_node_gets_success_if_a_queue_is_full() {
    let broker = Broker::new(Settings {
        queue: QueueLimits {
            messages: 1,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "t");
    broker.publish(&broker.dispatch, "t", b"1");
    let from_node = Publication {
        origin: Origin::Node {
            packet_id: None,
            recipients: Recipients::Unshared,
        },
        ..publication("t", b"2")
    };
    let published = broker.dispatch.borrow_mut().publish(from_node).unwrap();
    assert_eq!(published.reason(), ReasonCode::Success);
    assert_eq!(queued(&session), [b"1"]);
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
            mount_points: None,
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

/// Returns the number of retained messages that a session gets for a new subscription.
async fn retained_for(
    broker: &Broker,
    session: &Arc<Session>,
    options: SubscriptionOptions,
) -> usize {
    let request = SubscribeRequest {
        subscription: SubscriptionBuf::new("r/+").unwrap(),
        options,
        identifier: None,
        unchecked: false,
    };
    let mut dispatch = broker.dispatch.borrow_mut();
    broker
        .router
        .subscribe(session, request, dispatch.counters());
    let wall = broker.router.now().wall;
    assert_eq!(dispatch.queue_retained(session, wall), ScanOutcome::Done);
    queued(session).len()
}

#[tokio::test]
async fn mqtt_3_10_4_2_a_subscription_that_is_gone_gets_no_retained_message() {
    let broker = Broker::new(Settings::default());
    broker.publish_as(&broker.dispatch, "r/1", b"1", true);
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "r/+");
    let subscription = SubscriptionBuf::new("r/+").unwrap();
    let counters = WorkerCounters::default();
    assert!(
        broker
            .router
            .unsubscribe(&session, &subscription, &counters)
    );
    let options = SubscriptionOptions {
        qos: Qos::AtLeastOnce,
        no_local: false,
        retain_as_published: false,
        retain_handling: RetainHandling::DoNotSend,
    };
    assert_eq!(retained_for(&broker, &session, options).await, 0);
}

#[tokio::test]
async fn mqtt_3_8_3_3_a_client_gets_no_retained_message_of_its_earlier_session() {
    let broker = Broker::new(Settings::default());
    for (topic, client_id) in [("r/1", "a"), ("r/2", "b")] {
        let publication = Publication {
            retain: true,
            publisher: SessionId::new(0, 1000),
            forwarded: &Message::encode_source(client_id, None, true),
            ..publication(topic, b"1")
        };
        broker.dispatch.borrow_mut().publish(publication).unwrap();
    }
    let options = SubscriptionOptions {
        qos: Qos::AtLeastOnce,
        no_local: true,
        retain_as_published: false,
        retain_handling: RetainHandling::SendAtSubscribe,
    };
    let session = broker.attach("a", false).await.unwrap().session;
    assert_eq!(retained_for(&broker, &session, options).await, 1);
}
