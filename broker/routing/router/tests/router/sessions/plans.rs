//! Routing plans, compared as a whole.

mod commits;
mod other_nodes;
mod presence;
mod wills;

use dunlin_journal::{Change, ReceivedRange};
use dunlin_router::admission::{Shortage, Verdict};
use dunlin_router::ports::{
    Barrier, Cluster, Commit, Durability, Forwarded, Forwarder, GroupDelivery, GroupDestination,
    LocalMembers, LocalSubscriptionAnnouncement, MemberCounts, OfflineDestination, PendingAcks,
    PlanRequest, RemoteMembers, RemotePlan, ShareOutcome, Store, StoreAction, StoreDelivery,
    Urgency,
};
use dunlin_router::{
    NodeDelivery, NodeDeliveryState, PlannedGroup, PlannedSession, QueueState, RetainedLimit,
    RetainedLimits, RetainedPlan, RoutingPlan, ShareTarget, group_identifier,
};
use dunlin_session::{MessageId, MessageParts};
use parking_lot::Mutex;

use super::*;

/// Durable store for one session that only counts the deliveries of each record.
#[derive(Default)]
struct CountingStore {
    records: Mutex<Vec<usize>>,
    /// Whether the session has a will, which a test must set.
    has_will: AtomicBool,
    /// Whether a commit was expedited.
    is_expedited: AtomicBool,
    /// Recorded numbers of messages from another node.
    received: Mutex<ReceivedRange>,
    /// Step that another thread takes during the next record.
    during_record: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl Store for CountingStore {
    fn is_durable(&self) -> bool {
        true
    }

    fn record(&self, changes: &[Change<'_>], _: Urgency) -> Commit {
        let concurrent = self.during_record.lock().take();
        if let Some(step) = concurrent {
            step();
        }
        let published = changes.iter().filter_map(|change| match change {
            Change::Published {
                message, queued, ..
            } => {
                message.set_id(MessageId::from_u64(1).unwrap());
                Some(queued.len())
            }
            _ => None,
        });
        self.records.lock().extend(published);
        if let Some(Change::NumbersReceived { range, .. }) = changes.last() {
            let mut received = self.received.lock();
            *received = received.with(*range);
        }
        let deletes_will = |change: &Change<'_>| {
            matches!(
                change,
                Change::WillCleared { .. }
                    | Change::SessionDisconnected { will: false, .. }
                    | Change::SessionEnded { .. }
            )
        };
        if changes.iter().any(deletes_will) {
            self.has_will.store(false, Ordering::Relaxed);
        }
        Commit::default()
    }

    fn received_range(&self, _: std::num::NonZeroU64) -> ReceivedRange {
        *self.received.lock()
    }

    fn expedite(&self, _: Commit) {
        self.is_expedited.store(true, Ordering::Relaxed);
    }

    fn last_recorded_log_position(&self) -> Commit {
        Commit::default()
    }

    fn last_committed(&self, _: Durability) -> Commit {
        Commit::default()
    }

    fn wake_on_commit(&self, _: Commit, _: Durability, _: &Waker) -> bool {
        false
    }
}

/// Other nodes with these subscribers, which all match.
#[derive(Clone, Default)]
struct OtherNodes {
    subscribers: RemotePlan,
    sent: Arc<Mutex<Vec<RemotePlan>>>,
    /// Confirmations that the nodes owe for all messages.
    acks: Arc<PendingAcks>,
    /// Members that the nodes have in each shared subscription.
    members: MemberCounts,
    announced: Arc<Mutex<Vec<MemberCounts>>>,
}

impl OtherNodes {
    fn missing_acks(&self) -> Option<Arc<PendingAcks>> {
        Some(self.acks.clone()).filter(|acks| !acks.is_complete())
    }
}

impl Cluster for OtherNodes {
    fn retained_fetch_ordered(&self) {}

    fn save_presence(&self, _: &Arc<str>, _: &[u8]) -> Option<Arc<PendingAcks>> {
        None
    }

    fn discard_presence_record(&self, _: &Arc<str>) {}

    fn publish_disconnect(
        &self,
        _: &Arc<str>,
        _: SessionId,
        _: &[u8],
        _: Option<Arc<PendingAcks>>,
    ) {
    }

    fn is_about_to_publish_disconnect_event(&self, _: &str) -> bool {
        false
    }

    fn flush(&self) -> dunlin_router::ports::Flush<'_> {
        Box::pin(async {})
    }

    fn is_ready(&self) -> bool {
        true
    }

    fn forwarder(&self, _: Option<u16>) -> Box<dyn Forwarder> {
        Box::new(self.clone())
    }

    fn attach_worker(&self, _: u16) -> std::io::Result<dunlin_router::ports::WorkerLinks> {
        Ok(Box::pin(async {}))
    }

    fn subscribed(
        &self,
        _: &str,
        _: &SubscriptionBuf,
        _: LocalSubscriptionAnnouncement,
    ) -> Barrier {
        Barrier::default()
    }

    fn subscription_loaded(&self, _: &SubscriptionBuf, _: Qos) {}

    fn unsubscribed(&self, _: &str, _: &SubscriptionBuf, _: bool) {}

    fn announce_partition(&self, _: &str, _: bool) {}

    fn remote_partitions(&self, _: &str) -> Vec<Arc<str>> {
        Vec::new()
    }

    fn has_session(&self, _: &str) -> bool {
        false
    }

    fn client_went_offline(&self, _: &Arc<str>) {}

    fn session_ended(&self, _: &Arc<str>, _: bool) {}

    fn publisher_ended(&self, _: &Arc<str>, _: SessionId, _: bool) {}

    fn message_queued(&self, _: OfflineDestination, _: SessionId) {}

    fn client_connected(
        &self,
        _: &Arc<str>,
        _: Option<Will>,
        _: Option<Arc<str>>,
    ) -> Option<Arc<PendingAcks>> {
        None
    }

    fn publish_will(&self, _: &Arc<str>, _: SessionId, _: &Will, _: Option<Arc<PendingAcks>>) {}

    fn discard_will(&self, _: &Arc<str>) {}

    fn pending_acks_of_earlier_connections(&self, _: &str) -> Option<Arc<PendingAcks>> {
        None
    }

    fn awaits_earlier_queues(&self) -> bool {
        false
    }

    fn wait_for_earlier_queues(&self) -> Option<Arc<PendingAcks>> {
        None
    }

    fn total_and_live_node_counts(&self) -> (u64, u64) {
        (2, 2)
    }

    fn remote_members(&self, subscription: &str) -> RemoteMembers {
        let mut groups = self.subscribers.groups.iter();
        if groups.any(|group| *group.subscription == *subscription) {
            RemoteMembers::Available
        } else {
            RemoteMembers::None
        }
    }

    fn remote_counts(&self, _: &str) -> MemberCounts {
        self.members
    }

    fn announce_members(&self, groups: &[(&str, MemberCounts)]) {
        let counts = groups.iter().map(|(_, counts)| *counts);
        self.announced.lock().extend(counts);
    }

    fn wake_on_barrier(&self, _: Barrier, _: &Waker) -> bool {
        false
    }

    fn node_name(&self, _: u16) -> Option<String> {
        None
    }
}

impl Forwarder for OtherNodes {
    fn plan(&mut self, request: PlanRequest<'_>) -> RemotePlan {
        let mut plan = self.subscribers.clone();
        let local = request.local_members;
        plan.groups.retain(|group| match request.group {
            Some(identifier) => group_identifier(&group.subscription) == identifier,
            None => !matches!(local(&group.subscription), LocalMembers::Connected(_)),
        });
        if request.group.is_some() {
            plan.stores.clear();
        }
        plan
    }

    fn send(&mut self, _: &MessageParts<'_>, _: Option<u64>, plan: &RemotePlan) -> Forwarded {
        self.sent.lock().push(plan.clone());
        Forwarded::default()
    }

    fn wait_for_sent_messages(
        &mut self,
        _: &MessageParts<'_>,
        _: &RemotePlan,
    ) -> Option<Arc<PendingAcks>> {
        self.missing_acks()
    }

    fn wait_for_credit(
        &mut self,
        _: &MessageParts<'_>,
        _: &RemotePlan,
        _: bool,
    ) -> Option<Arc<PendingAcks>> {
        None
    }

    fn is_silent(&self, _: u16) -> bool {
        false
    }

    fn stores_of_group(&self, _: &str) -> Vec<u16> {
        Vec::new()
    }

    fn replace_retained(&mut self, _: &MessageParts<'_>, _: u64) {}

    fn forward_to_group(&mut self, _: &MessageParts<'_>, _: &str) -> ShareOutcome {
        ShareOutcome::NoMembers
    }

    fn request_all_acks(&mut self) {}

    fn connection_ended(&mut self, _: &Arc<str>, _: dunlin_session::SessionId) {}

    fn take_pending_acks(&mut self) -> Option<Arc<PendingAcks>> {
        self.missing_acks()
    }

    fn has_unsent(&self) -> bool {
        false
    }

    fn flush(&mut self) {}
}

impl Broker {
    /// Creates a broker with a durable store, in a cluster with other nodes.
    fn in_cluster(settings: Settings, other_nodes: &OtherNodes) -> (Self, Arc<CountingStore>) {
        let (metrics, store) = (
            Arc::new(Registry::default()),
            Arc::new(CountingStore::default()),
        );
        let router = Router::new(settings, Clock::start(), store.clone(), metrics.clone());
        router.join_cluster(Arc::new(other_nodes.clone()));
        let dispatch = RefCell::new(router.dispatch(Some(0), metrics.register_thread()));
        (Broker { router, dispatch }, store)
    }

    fn plan(&self, publication: Publication<'_>) -> RoutingPlan {
        let plan = || self.dispatch.borrow_mut().plan(&publication);
        let planned = plan();
        assert_eq!(planned, plan(), "planning has no effect");
        planned
    }

    async fn subscriber(&self, client_id: &str, filters: &[&str]) -> Arc<Session> {
        let session = self.attach(client_id, true).await.unwrap().session;
        for filter in filters {
            self.subscribe(&session, filter);
        }
        session
    }

    fn subscribe_with(
        &self,
        session: &Arc<Session>,
        filter: &str,
        (qos, no_local): (Qos, bool),
        identifier: u32,
    ) {
        let request = SubscribeRequest {
            subscription: SubscriptionBuf::new(filter).unwrap(),
            options: SubscriptionOptions {
                qos,
                no_local,
                retain_as_published: false,
                retain_handling: RetainHandling::DoNotSend,
            },
            identifier: NonZeroU32::new(identifier),
            unchecked: false,
        };
        let dispatch = self.dispatch.borrow();
        self.router.subscribe(session, request, dispatch.counters());
    }
}

/// Returns the plan for a connected client with an empty queue.
fn connected(client_id: &str, qos: Qos) -> PlannedSession {
    PlannedSession {
        client_id: client_id.into(),
        qos: Some(qos),
        identifiers: Vec::new(),
        queue: QueueState {
            verdict: None,
            is_connected: true,
            is_skipped: false,
            is_full: false,
            messages: 0,
        },
    }
}

fn to_sessions(sessions: impl IntoIterator<Item = PlannedSession>) -> RoutingPlan {
    RoutingPlan {
        sessions: sessions.into_iter().collect(),
        ..RoutingPlan::default()
    }
}

fn to_group(target: ShareTarget) -> RoutingPlan {
    RoutingPlan {
        groups: vec![PlannedGroup {
            subscription: GROUP.into(),
            target,
        }],
        ..RoutingPlan::default()
    }
}

const GROUP: &str = "$share/g/t";

#[tokio::test]
async fn a_plan_lists_a_session_with_overlapping_subscriptions_once() {
    let broker = Broker::new(Settings::default());
    let several = broker.subscriber("several", &[]).await;
    broker.subscribe_with(&several, "t", (Qos::AtMostOnce, false), 1);
    broker.subscribe_with(&several, "+", (Qos::AtLeastOnce, false), 2);
    broker.subscribe_with(&several, "#", (Qos::AtMostOnce, false), 3);
    broker.subscribe_with(&several, "other", (Qos::AtMostOnce, false), 4);
    broker.subscriber("one", &["+"]).await;
    let merged = PlannedSession {
        identifiers: [1, 2, 3].map(|it| NonZeroU32::new(it).unwrap()).into(),
        ..connected("several", Qos::AtLeastOnce)
    };
    assert_eq!(
        broker.plan(publication("t", b"1")),
        to_sessions([connected("one", Qos::AtLeastOnce), merged])
    );
    assert_eq!(broker.plan(publication("x/y/z", b"1")).sessions.len(), 1);
    assert_eq!(
        broker.plan(publication("$SYS/x", b"1")),
        RoutingPlan::default()
    );
}

#[tokio::test]
async fn mqtt5_3_3_4_5_only_clients_get_a_copy_for_each_subscription_identifier() {
    let broker = Broker::new(Settings::default());
    let client = broker.subscriber("client", &[]).await;
    let bridge = broker.subscriber("$bridge.a", &[]).await;
    for session in [&client, &bridge] {
        broker.subscribe_with(session, "t", (Qos::AtLeastOnce, false), 7);
        broker.subscribe_with(session, "+", (Qos::AtMostOnce, false), 7);
        broker.subscribe_with(session, "#", (Qos::AtMostOnce, false), 8);
        broker.subscribe_with(session, "t/#", (Qos::AtLeastOnce, false), 0);
        broker.subscribe_with(session, "+/#", (Qos::AtMostOnce, false), 0);
    }
    broker.publish(&broker.dispatch, "t", b"1");
    let copies = |session: &Session| {
        let mut batch = VecDeque::new();
        session.take(usize::MAX, usize::MAX, &mut batch, Waker::noop());
        Vec::from_iter(batch.iter().map(|copy| {
            let identifiers = copy.identifiers.as_slice().iter();
            (Vec::from_iter(identifiers.map(|id| id.get())), copy.qos)
        }))
    };
    let expected = [
        (vec![8], Qos::AtMostOnce),
        (vec![], Qos::AtLeastOnce),
        (vec![7], Qos::AtLeastOnce),
    ];
    assert_eq!(copies(&client), expected);
    assert_eq!(copies(&bridge).len(), 1);
}

#[tokio::test]
async fn mqtt_3_8_3_3_no_local_excludes_the_publisher() {
    let broker = Broker::new(Settings::default());
    let publisher = broker.subscriber("publisher", &[]).await;
    broker.subscriber("reader", &["t"]).await;
    broker.subscribe_with(&publisher, "t", (Qos::AtLeastOnce, true), 1);
    let own = Publication {
        publisher: publisher.id,
        ..publication("t", b"1")
    };
    let excluded = PlannedSession {
        qos: None,
        ..connected("publisher", Qos::AtMostOnce)
    };
    let reader = connected("reader", Qos::AtLeastOnce);
    assert_eq!(broker.plan(own), to_sessions([excluded, reader.clone()]));
    // An overlapping subscription without No Local still gets the message.
    broker.subscribe_with(&publisher, "+", (Qos::AtMostOnce, false), 2);
    let included = PlannedSession {
        identifiers: vec![NonZeroU32::new(2).unwrap()],
        ..connected("publisher", Qos::AtMostOnce)
    };
    assert_eq!(broker.plan(own), to_sessions([included, reader]));
}

#[tokio::test]
async fn a_plan_shows_the_state_of_each_queue() {
    let broker = Broker::new(Settings {
        queue: QueueLimits {
            messages: 2,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    let offline = broker.subscriber("offline", &["t"]).await;
    broker.detach(&offline, 60);
    let planned = |messages| PlannedSession {
        queue: QueueState {
            verdict: (messages == 2).then_some((Verdict::Refuse, Shortage::Queue)),
            is_connected: false,
            is_skipped: false,
            is_full: messages == 2,
            messages,
        },
        ..connected("offline", Qos::AtLeastOnce)
    };
    for messages in 0..=2 {
        let plan = broker.plan(publication("t", b"1"));
        assert_eq!(plan, to_sessions([planned(messages)]));
        broker.publish(&broker.dispatch, "t", b"1");
    }
}

#[tokio::test]
async fn an_offline_client_is_skipped_unless_a_copy_is_above_qos_0() {
    let broker = Broker::new(Settings::default());
    let offline = broker.subscriber("offline", &[]).await;
    broker.subscribe_with(&offline, "+", (Qos::AtMostOnce, false), 1);
    broker.subscribe_with(&offline, "t", (Qos::AtLeastOnce, false), 2);
    broker.detach(&offline, 60);
    let queue = |topic| broker.plan(publication(topic, b"1")).sessions[0].queue;
    assert!(queue("u").is_skipped);
    broker.publish(&broker.dispatch, "u", b"1");
    assert_eq!(queue("u").messages, 0);
    assert!(!queue("t").is_skipped);
    broker.publish(&broker.dispatch, "t", b"1");
    assert_eq!(queue("t").messages, 1);
}

#[tokio::test]
async fn one_member_of_a_shared_subscription_gets_the_message() {
    let broker = Broker::new(Settings::default());
    let member = |client_id| to_group(ShareTarget::Member(connected(client_id, Qos::AtLeastOnce)));
    let mut members = Vec::new();
    for client_id in ["one", "two", "offline"] {
        members.push(broker.subscriber(client_id, &[GROUP]).await);
    }
    broker.detach(&members[2], 60);
    for client_id in ["one", "two", "one"] {
        assert_eq!(broker.plan(publication("t", b"1")), member(client_id));
        broker.publish(&broker.dispatch, "t", b"1");
        members.iter().for_each(|member| drop(queued(member)));
    }
}

#[tokio::test]
async fn a_plan_contains_the_change_of_the_retained_message() {
    let broker = Broker::new(Settings {
        retained: RetainedLimits {
            messages: 1,
            bytes: 1000,
        },
        ..Settings::default()
    });
    let plan = |topic, payload, retain| {
        let publication = Publication {
            retain,
            ..publication(topic, payload)
        };
        let planned = broker.plan(publication);
        assert_eq!(planned.sessions, []);
        planned.retained
    };
    assert_eq!(plan("a", b"1", false), RetainedPlan::Unchanged);
    assert_eq!(plan("a", b"1", true), RetainedPlan::Replaced);
    assert_eq!(plan("a", b"", true), RetainedPlan::Cleared);
    broker.publish_as(&broker.dispatch, "a", b"1", true);
    assert_eq!(plan("a", b"2", true), RetainedPlan::Replaced);
    assert_eq!(
        plan("a", &[0; 1000], true),
        RetainedPlan::Refused(RetainedLimit::Bytes)
    );
    assert_eq!(
        plan("b", b"1", true),
        RetainedPlan::Refused(RetainedLimit::Messages)
    );
    assert_eq!(plan("b", b"", true), RetainedPlan::Cleared);
    assert_eq!(
        plan("$SYS/broker/uptime", b"1", true),
        RetainedPlan::Replaced
    );
}
