//! Sessions restored from the store after a restart.

mod late_disconnects;
mod moving_members;
mod overlapping_groups;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::num::{NonZeroU16, NonZeroU32};
use std::pin::pin;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use dunlin_codec::{Qos, RetainHandling, SubscriptionOptions};
use dunlin_journal::{SessionRecord, SubscriptionFlags, SubscriptionState};
use dunlin_log::{MemoryDisk, Options};
use dunlin_metrics::{Counter, Registry};
use dunlin_router::ports::Store;
use dunlin_router::{
    ArrivingSession, AttachRequest, Attached, BacklogTransfer, DetachRequest, Dispatch, MovedEntry,
    Origin, Publication, QueueLimits, RestoredSession, Router, Session, Settings, SubscribeRequest,
    WhenFull, drain_node_queue, group_identifier,
};
use dunlin_session::{
    Delivery, Identifiers, Message, MessageParts, Outbound, Provenance, SessionId, SessionState,
    Will,
};
use dunlin_store::DiskStore;
use dunlin_time::{Clock, WallTime};
use dunlin_topic::{SubscriptionBuf, TopicName};
use tokio::time::timeout;

struct Broker {
    router: Arc<Router>,
    store: Arc<DiskStore>,
    metrics: Arc<Registry>,
    dispatch: RefCell<Dispatch>,
}

impl Broker {
    fn new() -> Self {
        Self::on(&MemoryDisk::default())
    }

    fn on(files: &MemoryDisk) -> Self {
        Self::with(files, Settings::default())
    }

    fn with(files: &MemoryDisk, settings: Settings) -> Self {
        let metrics = Arc::new(Registry::default());
        let files = Arc::new(files.clone());
        let store = Arc::new(DiskStore::open(files, Options::default(), &mut |_| ()).unwrap());
        let clock = Clock::start();
        let router = Router::new(settings, clock, store.clone(), metrics.clone());
        store
            .restore(&router, clock.now(), &metrics.register_thread())
            .expect("threads can be started");
        let dispatch = RefCell::new(router.dispatch(Some(0), metrics.register_thread()));
        Broker {
            router,
            store,
            metrics,
            dispatch,
        }
    }

    fn restore(&self, session: RestoredSession) {
        let now = self.router.now();
        let counters = self.metrics.register_thread();
        self.router.restore(session, now, &counters);
    }

    async fn attach(&self, client_id: &str) -> Attached {
        self.attach_for(client_id, 60).await
    }

    /// Connects a client whose session outlives the connection by `expiry` seconds.
    async fn attach_for(&self, client_id: &str, expiry: u32) -> Attached {
        let request = AttachRequest {
            client_id: &client_id.into(),
            clean_start: false,
            session_expiry: expiry,
            will: None,
            worker: 0,
            connection_number: u64::MAX,
            claimant: None,
        };
        self.router.attach(request, &self.dispatch).await.unwrap()
    }

    /// Subscribes a session to `$share/g/t`.
    fn share(&self, session: &Arc<Session>) {
        self.subscribe_to(session, "$share/g/t");
    }

    fn subscribe_to(&self, session: &Arc<Session>, subscription: &str) {
        let request = SubscribeRequest {
            subscription: SubscriptionBuf::new(subscription).unwrap(),
            options: SubscriptionOptions {
                qos: Qos::ExactlyOnce,
                no_local: false,
                retain_as_published: false,
                retain_handling: RetainHandling::DoNotSend,
            },
            identifier: None,
            unchecked: false,
        };
        let counters = self.metrics.register_thread();
        self.router.subscribe(session, request, &counters);
    }

    /// Publishes a QoS 2 message to "t" from a stored session.
    fn publish(&self, payload: &[u8]) {
        let origin = Origin::Received {
            packet_id: NonZeroU16::MIN,
            even_if_refused: false,
        };
        let publication = Publication {
            publisher: SessionId::new(0, 1),
            origin,
            ..Publication::from_server(
                TopicName::new("t").unwrap(),
                Qos::ExactlyOnce,
                false,
                payload,
            )
        };
        self.dispatch.borrow_mut().publish(publication).unwrap();
    }

    /// Ends the connection of a session together with the session.
    fn end(&self, session: &Arc<Session>) {
        self.detach(session, 0, None);
    }

    fn detach(&self, session: &Arc<Session>, session_expiry: u32, will: Option<Will>) {
        let request = DetachRequest {
            state: SessionState::default(),
            session_expiry,
            will,
        };
        let now = self.router.now();
        let mut dispatch = self.dispatch.borrow_mut();
        self.router.detach(session, request, now, &mut dispatch);
    }

    /// Returns a stored session whose client disconnected `seconds` ago.
    fn session(&self, client_id: &str, seconds: u64) -> RestoredSession {
        RestoredSession {
            identity: None,
            id: SessionId::new(0, 7),
            client_id: client_id.into(),
            disconnected_at: WallTime(self.router.now().wall.0 - seconds * 1000),
            expiry: 60,
            will: None,
            subscriptions: Vec::new(),
            queue: Vec::new(),
            state: SessionState::default(),
        }
    }
}

fn subscription(filter: &str) -> (SubscriptionBuf, SubscriptionState) {
    let state = SubscriptionState {
        flags: SubscriptionFlags::new(Qos::AtLeastOnce, false, false, false),
        identifier: None,
    };
    (SubscriptionBuf::new(filter).unwrap(), state)
}

fn delivery(topic: &str, payload: &[u8]) -> Delivery {
    let parts = MessageParts {
        publisher: SessionId::new(0, 1),
        qos: Qos::AtLeastOnce,
        retain: false,
        expires: None,
        topic,
        forwarded: &[],
        provenance: &[],
        payload,
    };
    Delivery {
        message: Message::new(parts, &mut Vec::new()),
        identifiers: Identifiers::None,
        group: None,
        qos: Qos::AtLeastOnce,
        retain: false,
        unchecked: false,
        stored: false,
    }
}

fn deliveries(session: &Session) -> VecDeque<Delivery> {
    let mut batch = VecDeque::new();
    session.take(usize::MAX, usize::MAX, &mut batch, Waker::noop());
    batch
}

fn payloads(session: &Session) -> Vec<Vec<u8>> {
    let payload = |delivery: Delivery| delivery.message.payload().to_vec();
    deliveries(session).into_iter().map(payload).collect()
}

fn will(delay: u64) -> Will {
    Will {
        delay: Duration::from_secs(delay),
        expiry: None,
        qos: Qos::AtLeastOnce,
        retain: false,
        topic: "wills/a".into(),
        forwarded: [].into(),
        payload: (*b"offline").into(),
    }
}

#[tokio::test]
async fn a_session_has_its_queue_and_its_subscriptions() {
    let broker = Broker::new();
    let mut session = broker.session("a", 1);
    session.subscriptions = vec![subscription("b/#"), subscription("a")];
    session.queue = vec![delivery("a", b"1"), delivery("a", b"2")];
    broker.restore(session);
    assert_eq!(broker.router.total_subscriptions(), 2);
    let attached = broker.attach("a").await;
    assert!(attached.state.is_some());
    let second = delivery("b/c", b"3").message;
    let origin = Default::default();
    broker
        .dispatch
        .borrow_mut()
        .publish_message(&second, origin);
    assert_eq!(payloads(&attached.session), [b"1", b"2", b"3"]);
}

#[tokio::test]
async fn mqtt_3_1_2_23_a_session_that_is_over_is_not_present() {
    let broker = Broker::new();
    broker.restore(broker.session("a", 61));
    assert!(broker.attach("a").await.state.is_none());
}

#[tokio::test]
async fn mqtt_3_1_3_9_a_will_whose_delay_has_passed_is_published_before_the_session_resumes() {
    let broker = Broker::new();
    let mut watcher = broker.session("watcher", 1);
    watcher.subscriptions = vec![subscription("wills/+")];
    broker.restore(watcher);
    for (client_id, delay) in [("late", 5), ("in time", 50)] {
        let session = RestoredSession {
            id: SessionId::new(0, 8 + delay),
            will: Some(will(delay)),
            ..broker.session(client_id, 10)
        };
        broker.restore(session);
        assert!(broker.attach(client_id).await.state.is_some());
    }
    let watcher = broker.attach("watcher").await.session;
    assert_eq!(payloads(&watcher), [b"offline"]);
}

#[tokio::test]
async fn a_delayed_will_survives_a_crash_in_its_permitted_form() {
    let files = MemoryDisk::default();
    let broker = Broker::on(&files);
    let leaving = broker.attach("leaves").await.session;
    broker.detach(&leaving, 60, Some(will(5)));
    broker.store.commit().unwrap();
    drop(broker);
    let broker = Broker::on(&files);
    let mut watcher = broker.session("watcher", 1);
    watcher.subscriptions = vec![subscription("wills/+")];
    broker.restore(watcher);
    let mut later = broker.router.now();
    later.monotonic = later.monotonic + Duration::from_secs(10);
    broker
        .router
        .run_due_timers(later, &mut broker.dispatch.borrow_mut());
    let watcher = broker.attach("watcher").await.session;
    assert_eq!(payloads(&watcher), [b"offline"]);
}

#[tokio::test]
async fn mqtt_4_8_2_restored_messages_keep_their_shared_subscription() {
    let broker = Broker::new();
    let mut leaving = broker.session("leaves", 1);
    leaving.subscriptions = vec![subscription("$share/g/t/+")];
    let shared = |payload| Delivery {
        group: Some(Delivery::UNKNOWN_GROUP),
        ..delivery("t/1", payload)
    };
    leaving.queue = vec![shared(b"waits")];
    let sent = (NonZeroU16::MIN, Some(shared(b"sent")));
    leaving.state = SessionState {
        outbound: Outbound::restore([sent]),
        ..SessionState::default()
    };
    let remaining = RestoredSession {
        id: SessionId::new(0, 8),
        subscriptions: vec![subscription("$share/g/t/+")],
        ..broker.session("stays", 1)
    };
    broker.restore(leaving);
    broker.restore(remaining);
    let remaining = broker.attach("stays").await.session;
    let clean = AttachRequest {
        client_id: &"leaves".into(),
        clean_start: true,
        session_expiry: 0,
        will: None,
        worker: 0,
        connection_number: u64::MAX,
        claimant: None,
    };
    broker.router.attach(clean, &broker.dispatch).await.unwrap();
    assert_eq!(payloads(&remaining), [&b"sent"[..], b"waits"]);
}

#[tokio::test]
async fn mqtt_4_8_2_a_qos_2_message_moves_to_another_member_immediately() {
    let broker = Broker::new();
    let [leaving, remaining] = ["leaves", "stays"].map(|client_id| broker.attach_for(client_id, 0));
    let (leaving, remaining) = (leaving.await.session, remaining.await.session);
    broker.share(&leaving);
    broker.publish(b"1");
    broker.share(&remaining);
    broker.end(&leaving);
    assert_eq!(payloads(&remaining), [b"1"]);
}

#[tokio::test]
async fn mqtt_4_8_2_reassigned_messages_survive_a_crash() {
    let files = MemoryDisk::default();
    let broker = Broker::on(&files);
    let leaving = broker.attach_for("leaves", 0).await.session;
    broker.share(&leaving);
    for payload in [b"1", b"2"] {
        broker.publish(payload);
    }
    let clean = broker.attach_for("clean", 0).await.session;
    let persistent = broker.attach("persistent").await.session;
    for member in [&persistent, &clean] {
        broker.share(member);
    }
    broker.end(&leaving);
    assert_eq!(payloads(&clean), [b"1"]);
    broker.store.commit().unwrap();
    drop(broker);
    let broker = Broker::on(&files);
    let persistent = broker.attach("persistent").await.session;
    assert_eq!(payloads(&persistent), [b"2"]);
}

#[tokio::test]
async fn timestamps_of_remote_systems_are_stored() {
    let (files, clock) = (MemoryDisk::default(), Clock::start());
    let broker = Broker::on(&files);
    let earliest = clock.system_ms();
    let topic = TopicName::new("t").unwrap();
    let retained = Publication::from_server(topic, Qos::AtLeastOnce, true, b"retained");
    broker.dispatch.borrow_mut().publish(retained).unwrap();
    // Retained messages for two overlapping filters, one merged delivery, and one for the shared subscription.
    let clients = [
        ("$bridge.a", &["t", "#", "$share/g/t"][..], 4),
        ("client", &["t"], 2),
    ];
    for (client_id, filters, _) in clients {
        let session = broker.attach(client_id).await.session;
        for filter in filters {
            let request = SubscribeRequest {
                subscription: SubscriptionBuf::new(*filter).unwrap(),
                options: SubscriptionOptions {
                    qos: Qos::AtLeastOnce,
                    no_local: false,
                    retain_as_published: false,
                    retain_handling: RetainHandling::SendAtSubscribe,
                },
                identifier: None,
                unchecked: false,
            };
            let counters = broker.metrics.register_thread();
            broker.router.subscribe(&session, request, &counters);
        }
        let wall = broker.router.now().wall;
        broker.dispatch.borrow_mut().queue_retained(&session, wall);
        broker.detach(&session, 60, None);
    }
    broker.publish(b"live");
    let latest = clock.system_ms();
    broker.store.commit().unwrap();
    drop(broker);

    let broker = Broker::on(&files);
    for (client_id, _, count) in clients {
        let queue = deliveries(&broker.attach(client_id).await.session);
        assert_eq!(queue.len(), count, "{client_id}");
        for delivery in queue {
            let provenance = Provenance::decode(delivery.message.provenance()).unwrap();
            assert!((earliest..=latest).contains(&provenance.accepted_ms));
        }
    }
}

#[tokio::test]
async fn stored_messages_are_not_dropped_to_save_memory() {
    let broker = Broker::new();
    let mut session = broker.session("a", 1);
    let stored = Delivery {
        stored: true,
        ..delivery("a", b"acknowledged")
    };
    let with_qos_0 = |payload: &[u8]| Delivery {
        qos: Qos::AtMostOnce,
        ..delivery("a", payload)
    };
    session.queue = vec![with_qos_0(b"QoS 0"), stored, with_qos_0(b"more")];
    broker.restore(session);
    let counters = broker.metrics.register_thread();
    broker.router.shed_largest_queues(&counters);
    assert_eq!(counters.get(Counter::DroppedMemory), 2);
    let attached = broker.attach("a").await;
    assert_eq!(payloads(&attached.session), [b"acknowledged"]);
    assert_eq!(attached.session.queued_bytes(), 0);
}

#[tokio::test]
async fn a_copy_counts_towards_the_quota_only_after_it_has_replaced_the_original() {
    let broker = Broker::new();
    let account = broker.router.tenants().account("acme");
    let record = SessionRecord::new("$tenant/acme/a".into(), 60, None);
    let mut arriving =
        ArrivingSession::new(record, BacklogTransfer::ByPages, &broker.dispatch.borrow()).unwrap();
    let collected = delivery("$tenant/acme/t", b"collected");
    let bytes = collected.memory_bytes() as u64;
    arriving.session().put_back([collected].into_iter());
    assert_eq!(account.stored_bytes(), 0);
    arriving.adopt_queue().await;
    assert_eq!(account.stored_bytes(), bytes);
    arriving.discard(&mut broker.dispatch.borrow_mut());
    assert_eq!(account.stored_bytes(), 0);
}

#[tokio::test]
async fn a_connection_that_follows_its_session_keeps_its_stored_will() {
    let broker = Broker::new();
    let record = SessionRecord::new("a".into(), 60, Some(will(0)));
    let mut arriving =
        ArrivingSession::new(record, BacklogTransfer::InMemory, &broker.dispatch.borrow()).unwrap();
    arriving.adopt_queue().await;
    arriving.allow_connections(&mut broker.dispatch.borrow_mut());
    let attached = broker.attach("a").await;
    let stored = broker.store.session(attached.session.id).unwrap();
    assert!(stored.will.is_some() && stored.disconnected_at().is_none());
}

#[tokio::test]
async fn only_a_node_queue_without_messages_and_connection_is_known_to_be_empty() {
    let broker = Broker::new();
    let mut session = broker.session("$node.2", 1);
    session.queue = vec![delivery("t", b"queued")];
    broker.restore(session);
    let mut empty = broker.session("$node.3", 1);
    empty.id = SessionId::new(0, 8);
    broker.restore(empty);
    let is_empty = |store| broker.router.is_node_queue_offline_and_empty(store);
    assert_eq!([2, 3, 4].map(is_empty), [false, true, true]);
    let _attached = broker.attach("$node.3").await;
    assert!(!is_empty(3), "its connection may have messages in flight");
}

#[tokio::test]
async fn the_queue_for_a_removed_store_passes_on_only_messages_for_shared_subscriptions() {
    let broker = Broker::new();
    let shared = Delivery {
        identifiers: Identifiers::One(group_identifier("$share/g/t")),
        ..delivery("t", b"shared")
    };
    let mut session = broker.session("$node.2", 1);
    session.queue = vec![delivery("t", b"other"), shared];
    broker.restore(session);
    let member = broker.attach("member").await;
    broker.share(&member.session);
    let queue = broker.router.node_queue(2).unwrap();
    drain_node_queue(&queue, &broker.dispatch).await;
    assert_eq!(payloads(&member.session), [b"shared"]);
    assert!(!broker.router.has_messages_for(2));
}

#[tokio::test(start_paused = true)]
async fn the_messages_of_a_removed_store_wait_for_a_member_with_a_full_queue() {
    let settings = Settings {
        queue: QueueLimits {
            messages: 1,
            when_full: WhenFull::DropNew,
            ..QueueLimits::default()
        },
        ..Settings::default()
    };
    let broker = Broker::with(&MemoryDisk::default(), settings);
    let mut session = broker.session("$node.2", 1);
    for payload in [b"1", b"2"] {
        session.queue.push(Delivery {
            identifiers: Identifiers::One(group_identifier("$share/g/t")),
            ..delivery("t", payload)
        });
    }
    broker.restore(session);
    let member = broker.attach("member").await;
    broker.share(&member.session);
    let queue = broker.router.node_queue(2).unwrap();
    let mut drain = pin!(drain_node_queue(&queue, &broker.dispatch));
    assert!(timeout(Duration::from_secs(400), &mut drain).await.is_err());
    assert_eq!(payloads(&member.session), [b"1"]);
    drain.await;
    assert_eq!(payloads(&member.session), [b"2"]);
}

#[tokio::test]
async fn a_shared_subscription_with_the_same_identifier_gets_no_messages_of_another() {
    let subscriptions = ["$share/g53030/$tenant/a/jobs", "$share/w7757/$tenant/b/#"];
    let [identifier, other] = subscriptions.map(group_identifier);
    assert_eq!(identifier, other);
    let broker = Broker::new();
    let mut session = broker.session("$node.2", 1);
    for topic in ["$tenant/a/jobs", "$tenant/b/jobs"] {
        session.queue.push(Delivery {
            identifiers: Identifiers::One(identifier),
            ..delivery(topic, topic.as_bytes())
        });
    }
    broker.restore(session);
    let members = [broker.attach("a").await, broker.attach("b").await];
    for (member, subscription) in members.iter().zip(subscriptions) {
        broker.subscribe_to(&member.session, subscription);
    }
    let queue = broker.router.node_queue(2).unwrap();
    drain_node_queue(&queue, &broker.dispatch).await;
    assert_eq!(payloads(&members[0].session), [b"$tenant/a/jobs"]);
    assert_eq!(payloads(&members[1].session), [b"$tenant/b/jobs"]);
}

#[tokio::test]
async fn a_qos_0_message_that_only_the_copy_of_a_session_has_does_not_follow_a_newer_one() {
    let numbered = |serial: u8| {
        let provenance = Provenance {
            accepted_ms: 1,
            serial: serial.into(),
            client_id: "publisher",
            user_name: "",
        };
        let mut encoded = Vec::new();
        provenance.encode(&mut encoded);
        let plain = delivery("t", &[serial]);
        let parts = MessageParts {
            qos: Qos::AtMostOnce,
            provenance: &encoded,
            ..plain.message.parts()
        };
        Delivery {
            message: Message::new(parts, &mut Vec::new()),
            qos: Qos::AtMostOnce,
            ..plain.clone()
        }
    };
    let broker = Broker::new();
    let record = SessionRecord::new("a".into(), 60, None);
    let mut arriving =
        ArrivingSession::new(record, BacklogTransfer::InMemory, &broker.dispatch.borrow()).unwrap();
    let collected = [1, 2, 3].map(numbered);
    arriving.session().put_back(collected.into_iter());
    arriving.import(vec![MovedEntry::Pending(numbered(2))]);
    arriving.merge_imported_and_local_messages().await;
    arriving.adopt_queue().await;
    arriving.allow_connections(&mut broker.dispatch.borrow_mut());
    let attached = broker.attach("a").await;
    assert_eq!(payloads(&attached.session), [[2], [3]]);
}

#[tokio::test]
async fn a_moved_session_gets_a_message_once_for_each_subscription_identifier() {
    let provenance = Provenance {
        accepted_ms: 1,
        serial: 1,
        client_id: "publisher",
        user_name: "",
    };
    let mut encoded = Vec::new();
    provenance.encode(&mut encoded);
    let plain = delivery("t", b"1");
    let parts = MessageParts {
        provenance: &encoded,
        ..plain.message.parts()
    };
    let copy = |identifiers: &[u32]| Delivery {
        message: Message::new(parts, &mut Vec::new()),
        identifiers: Vec::from_iter(identifiers.iter().filter_map(|id| NonZeroU32::new(*id)))
            .into(),
        ..plain.clone()
    };
    // The old node has queued only the first copy so far, or runs 0.5.0, which merges the copies.
    for (exported, count) in [(&[1][..], 2), (&[1, 2][..], 1)] {
        let broker = Broker::new();
        let record = SessionRecord::new("a".into(), 60, None);
        let mut arriving =
            ArrivingSession::new(record, BacklogTransfer::InMemory, &broker.dispatch.borrow())
                .unwrap();
        arriving
            .session()
            .put_back([copy(&[1]), copy(&[2])].into_iter());
        arriving.import(vec![MovedEntry::Pending(copy(exported))]);
        arriving.merge_imported_and_local_messages().await;
        arriving.adopt_queue().await;
        arriving.allow_connections(&mut broker.dispatch.borrow_mut());
        let queue = deliveries(&broker.attach("a").await.session);
        assert_eq!(queue.len(), count);
        let identifiers = queue.iter().flat_map(|copy| copy.identifiers.as_slice());
        assert_eq!(Vec::from_iter(identifiers.map(|id| id.get())), [1, 2]);
    }
}
