//! Plans that involve other nodes of a cluster.

use dunlin_router::{FullQueue, MemoryPressure, Obstacle, QueueFillLevel, Sender, balance_groups};
use dunlin_session::MessageNumber;
use tokio::time::timeout;

use super::*;

#[tokio::test]
async fn members_on_other_nodes_get_messages_if_no_local_member_is_connected() {
    let destination = GroupDestination::Node {
        node: std::num::NonZeroU64::MIN,
        store_id: 2,
        qos: Qos::AtLeastOnce,
    };
    let other_nodes = OtherNodes {
        subscribers: RemotePlan {
            stores: Vec::new(),
            groups: vec![GroupDelivery {
                subscription: GROUP.into(),
                destination,
            }],
        },
        ..OtherNodes::default()
    };
    let settings = Settings {
        queue: QueueLimits {
            messages: 1,
            ..Settings::default().queue
        },
        ..Settings::default()
    };
    let (broker, _) = Broker::in_cluster(settings, &other_nodes);
    let elsewhere = to_group(ShareTarget::Node(NodeDelivery {
        store_id: 2,
        qos: Qos::AtLeastOnce,
        state: NodeDeliveryState::Sent,
    }));
    assert_eq!(broker.plan(publication("t", b"1")), elsewhere);
    let member = broker.subscriber("member", &[GROUP]).await;
    let here = connected("member", Qos::AtLeastOnce);
    assert_eq!(
        broker.plan(publication("t", b"1")),
        to_group(ShareTarget::Member(here))
    );
    broker.publish(&broker.dispatch, "t", b"1");
    assert!(other_nodes.sent.lock().is_empty());
    // The member's queue is full, so the message goes to another node.
    assert_eq!(broker.publish(&broker.dispatch, "t", b"2").full, 0);
    let sent = other_nodes.sent.lock().clone();
    assert_eq!(sent, std::slice::from_ref(&other_nodes.subscribers));
    broker.detach(&member, 60);
    assert_eq!(broker.plan(publication("t", b"1")), elsewhere);
}

#[tokio::test(start_paused = true)]
async fn an_offline_member_is_not_announced_with_each_check() {
    let one_member = MemberCounts {
        connected: 1,
        ready: 1,
    };
    let other_nodes = OtherNodes {
        subscribers: RemotePlan {
            stores: Vec::new(),
            groups: vec![GroupDelivery {
                subscription: GROUP.into(),
                destination: GroupDestination::Unavailable,
            }],
        },
        members: one_member,
        ..OtherNodes::default()
    };
    let (broker, _) = Broker::in_cluster(Settings::default(), &other_nodes);
    let member = broker.subscriber("member", &[GROUP]).await;
    broker.detach(&member, 60);
    let start = broker.router.now().monotonic;
    let mut balancer = std::pin::pin!(balance_groups(&broker.dispatch));
    let many_checks = Duration::from_millis(200);
    timeout(many_checks, &mut balancer).await.unwrap_err();
    // The router's clock is not paused, so a slow run has periodic announcements.
    let elapsed = broker.router.now().monotonic - start;
    let periodic = elapsed.as_millis() as usize / 250;
    let announced = other_nodes.announced.lock().clone();
    assert_eq!(announced.first(), Some(&MemberCounts::default()));
    assert!(announced.len() <= 1 + periodic, "{announced:?}");

    let _attached = broker.attach("member", true).await.unwrap();
    timeout(many_checks, &mut balancer).await.unwrap_err();
    assert_eq!(other_nodes.announced.lock().last(), Some(&one_member));
}

#[tokio::test]
async fn the_servers_own_messages_never_go_to_members_on_other_nodes() {
    const TOPIC: &str = "$SYS/broker/uptime";
    let subscription = format!("$share/g/{TOPIC}");
    let other_nodes = OtherNodes {
        subscribers: RemotePlan {
            stores: Vec::new(),
            groups: vec![GroupDelivery {
                subscription: subscription.as_str().into(),
                destination: GroupDestination::Unavailable,
            }],
        },
        ..OtherNodes::default()
    };
    let (broker, _) = Broker::in_cluster(Settings::default(), &other_nodes);
    let member = broker.subscriber("member", &[subscription.as_str()]).await;
    // The member is offline, so it doesn't accept messages while members on other nodes are available.
    broker.detach(&member, 60);
    broker.publish_as(&broker.dispatch, TOPIC, b"1", true);
    assert!(other_nodes.sent.lock().is_empty());
}

/// Returns a subscriber in each of the session stores 2 to 4, which get the message now, later and not at all.
fn nodes() -> OtherNodes {
    let queued = OfflineDestination {
        store_id: 3,
        qos: Qos::ExactlyOnce,
        recipients: Recipients::Unshared,
    };
    let store = |store_id, action| StoreDelivery {
        store_id,
        node: std::num::NonZeroU64::MIN,
        clean: Some(Qos::AtLeastOnce),
        persistent: None,
        action,
    };
    OtherNodes {
        subscribers: RemotePlan {
            stores: vec![
                store(4, StoreAction::Drop),
                store(3, StoreAction::Queue(queued)),
                store(2, StoreAction::Send),
            ],
            groups: Vec::new(),
        },
        ..OtherNodes::default()
    }
}

#[tokio::test]
async fn other_nodes_get_messages_now_or_later() {
    let (broker, store) = Broker::in_cluster(Settings::default(), &nodes());
    let states = [
        NodeDeliveryState::Sent,
        NodeDeliveryState::Queued,
        NodeDeliveryState::Dropped,
    ];
    let node = |(store_id, state)| NodeDelivery {
        store_id,
        qos: Qos::AtLeastOnce,
        state,
    };
    let planned = RoutingPlan {
        nodes: (2..).zip(states).map(node).collect(),
        ..to_sessions([connected("local", Qos::AtLeastOnce)])
    };
    broker.subscriber("local", &["t"]).await;
    assert_eq!(broker.plan(publication("t", b"1")), planned);
    assert_eq!(
        broker.router.node_queue(3).map(|queue| queue.queue_len()),
        None
    );
    // One record contains the deliveries to the local session and to the queue for the other node.
    broker.publish(&broker.dispatch, "t", b"1");
    assert_eq!(*store.records.lock(), [2]);
    assert_eq!(
        broker.router.node_queue(3).map(|queue| queue.queue_len()),
        Some(1)
    );
    // The server's own messages about this node stay on it.
    let own = broker.plan(publication("$SYS/broker/uptime", b"1"));
    assert_eq!(own, RoutingPlan::default());
}

#[tokio::test]
async fn another_node_chooses_the_recipients_of_its_messages() {
    let (broker, _) = Broker::in_cluster(Settings::default(), &nodes());
    broker.subscriber("persistent", &["t", GROUP]).await;
    let clean = broker.attach("clean", false).await.unwrap().session;
    broker.subscribe(&clean, "t");
    let at_most_once = broker.subscriber("qos 0", &[]).await;
    broker.subscribe_with(&at_most_once, "t", (Qos::AtMostOnce, false), 0);

    let plan = |qos, origin| {
        broker.plan(Publication {
            qos,
            retain: true,
            origin,
            ..publication("t", b"1")
        })
    };
    let [clean, persistent] = ["clean", "persistent"].map(|id| connected(id, Qos::AtLeastOnce));
    let qos_0 = connected("qos 0", Qos::AtMostOnce);
    let queued = |recipients| {
        plan(
            Qos::AtLeastOnce,
            Origin::Node {
                packet_id: None,
                recipients,
                number: None,
            },
        )
    };
    assert_eq!(
        queued(Recipients::Persistent),
        to_sessions([persistent.clone(), qos_0.clone()])
    );
    assert_eq!(
        queued(Recipients::Unshared),
        to_sessions([clean.clone(), persistent.clone(), qos_0.clone()])
    );
    assert_eq!(
        queued(Recipients::GroupMember(group_identifier(GROUP))),
        to_group(ShareTarget::Member(persistent.clone()))
    );
    assert_eq!(
        queued(Recipients::GroupMember(group_identifier("$share/other/t"))),
        RoutingPlan::default()
    );

    let forwarded = |recipients| {
        plan(
            Qos::AtLeastOnce,
            Origin::Forwarded {
                recipients,
                is_retained: true,
                stored_in: None,
                number: None,
            },
        )
    };
    let retained = |plan| RoutingPlan {
        retained: RetainedPlan::Replaced,
        ..plan
    };
    assert_eq!(
        forwarded(Recipients::All),
        retained(to_sessions([clean, persistent, qos_0]))
    );
    assert_eq!(
        forwarded(Recipients::RetainedOnly),
        retained(RoutingPlan::default())
    );
}

#[tokio::test]
async fn direct_and_queued_messages_of_another_node_keep_their_order() {
    let broker = Broker::new(Settings {
        workers: 2,
        ..Settings::default()
    });
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "t");
    let mut direct = broker.router.dispatch_for_peers(Arc::default());
    let mut from_queue = broker.router.dispatch(Some(1), Arc::default());
    direct.publish(publication("t", b"1")).unwrap();
    let second = Publication {
        origin: Origin::Node {
            packet_id: None,
            recipients: Recipients::Unshared,
            number: None,
        },
        ..publication("t", b"2")
    };
    from_queue.publish(second).unwrap();
    // The subscriber's worker has not polled its mailboxes.
    assert_eq!(queued(&session), [b"1", b"2"]);
}

#[tokio::test]
async fn a_qos_2_message_is_queued_after_earlier_ones_are_confirmed() {
    let other_nodes = nodes();
    let (broker, store) = Broker::in_cluster(Settings::default(), &other_nodes);
    let publication = Publication {
        qos: Qos::ExactlyOnce,
        ..publication("t", b"1")
    };
    let sender = Sender {
        waits_at: Some(QueueFillLevel::Full),
        ..Sender::default()
    };
    other_nodes.acks.expect_one_more_ack();
    let mut dispatch = broker.dispatch.borrow_mut();
    let delayed = dispatch
        .publish_from_sender(&publication, &sender)
        .err()
        .unwrap();
    assert!(matches!(delayed.obstacle, Obstacle::EarlierMessages(_)));
    assert!(store.records.lock().is_empty());
    other_nodes.acks.confirm(1);
    let retried = dispatch.retry(&delayed.message, publication.origin, sender.waits_at);
    assert!(retried.is_ok());
    assert_eq!(*store.records.lock(), [1]);
}

/// Returns a QoS 1 message with this number, as the link or the queue of another node delivers it.
fn numbered(sequence: u64, payload: &'static [u8; 1], is_queued: bool) -> Publication<'static> {
    let number = Some(MessageNumber {
        sequence: sequence.try_into().unwrap(),
        position: payload[0].into(),
    });
    let origin = if is_queued {
        Origin::Node {
            packet_id: None,
            recipients: Recipients::Unshared,
            number,
        }
    } else {
        Origin::Forwarded {
            recipients: Recipients::All,
            is_retained: false,
            stored_in: None,
            number,
        }
    };
    Publication {
        qos: Qos::AtLeastOnce,
        origin,
        ..publication("t", payload)
    }
}

#[tokio::test]
async fn only_a_number_that_has_arrived_is_dropped() {
    let broker = Broker::new(Settings::default());
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "t");
    let mut direct = broker.router.dispatch_for_peers(Arc::default());
    let mut from_queue = broker.router.dispatch(Some(0), Arc::default());
    for (sequence, payload, is_queued) in [
        (1, b"1", false),
        // The unconfirmed messages come from the queue, and then from a batch that was delayed.
        (1, b"1", true),
        (1, b"2", true),
        (1, b"2", false),
        // The sender's successor repeats the queue.
        (1, b"1", true),
        (2, b"2", false),
        (1, b"5", true),
        (1, b"4", true),
        (1, b"5", true),
    ] {
        let dispatch = if is_queued {
            &mut from_queue
        } else {
            &mut direct
        };
        let published = dispatch.publish(numbered(sequence, payload, is_queued));
        assert_eq!(published.unwrap().matched, 1);
    }
    assert_eq!(queued(&session), [b"1", b"2", b"2", b"5", b"4"]);
}

#[tokio::test]
async fn the_next_owner_of_a_store_drops_what_the_store_has() {
    let mut received = ReceivedRange::default();
    for (payloads, expected) in [([b"1", b"2"], 2), ([b"2", b"3"], 1)] {
        let (broker, store) = Broker::in_cluster(Settings::default(), &OtherNodes::default());
        *store.received.lock() = received;
        broker.subscriber("a", &["t"]).await;
        let mut dispatch = broker.router.dispatch_for_peers(Arc::default());
        for payload in payloads {
            dispatch.publish(numbered(1, payload, false)).unwrap();
        }
        assert_eq!(store.records.lock().len(), expected);
        received = *store.received.lock();
    }
    assert_eq!((received.start, received.end), (b'1'.into(), b'4'.into()));
}

/// Publishes up to 3 MB for the queue of store 3. Returns the queue that the publisher then waits for.
fn flood(broker: &Broker) -> Option<FullQueue> {
    let flooding = Publication {
        publisher: SessionId::new(0, 1_000),
        ..publication("t", &[0; 10_000])
    };
    (0..300).find_map(|_| publish_or_wait(broker, &flooding))
}

fn publish_or_wait(broker: &Broker, publication: &Publication<'_>) -> Option<FullQueue> {
    let sender = Sender {
        waits_at: Some(QueueFillLevel::Full),
        ..Sender::default()
    };
    let mut dispatch = broker.dispatch.borrow_mut();
    let delayed = dispatch.publish_from_sender(publication, &sender).err()?;
    match delayed.obstacle {
        Obstacle::Queue(queue) => Some(queue),
        other => panic!("the message waits for {other:?}"),
    }
}

#[tokio::test]
async fn the_queue_for_a_node_shrinks_under_load_once_the_node_is_back() {
    let settings = Settings {
        back_pressure_timeout: Duration::from_secs(3600),
        ..Settings::default()
    };
    let window = settings.windows.queue_bytes;
    let (broker, _) = Broker::in_cluster(settings, &nodes());
    let must_wait = |queue: &FullQueue| {
        let until = queue.wait_until(&broker.router, QueueFillLevel::Full, None);
        until.is_some()
    };
    assert!(flood(&broker).is_none(), "the node is down");
    let queue = broker.attach("$node.3", true).await.unwrap().session;
    let mut wait = flood(&broker).unwrap();
    let mut turns = 0;
    for _ in 0..60 {
        assert!(publish_or_wait(&broker, &publication("t", b"bystander")).is_none());
        queue.take(usize::MAX, 100_000, &mut VecDeque::new(), Waker::noop());
        if !must_wait(&wait) {
            wait = flood(&broker).unwrap();
            turns += 1;
        }
    }
    assert!(turns > 5 && queue.queue_usage().1 < 2 * window);
    assert!(must_wait(&wait));
    queue.end_credit_waits();
    assert!(!must_wait(&wait));
    wait = flood(&broker).unwrap();
    broker.detach(&queue, u32::MAX);
    assert!(!must_wait(&wait) && flood(&broker).is_none());
}

#[tokio::test]
async fn a_closing_connection_needs_credit_only_while_memory_is_short() {
    let settings = Settings {
        back_pressure_timeout: Duration::from_secs(3600),
        ..Settings::default()
    };
    let (broker, _) = Broker::in_cluster(settings, &nodes());
    let queue = broker.attach("$node.3", true).await.unwrap().session;
    let is_published = |payload: &'static [u8], is_closing| {
        let sender = Sender {
            is_closing,
            ..Sender::default()
        };
        let mut dispatch = broker.dispatch.borrow_mut();
        let published = dispatch.publish_from_sender(&publication("t", payload), &sender);
        published.is_ok_and(|published| !published.is_refused)
    };
    let large = &[0; 10_000];
    broker.router.set_memory_pressure(MemoryPressure::High);
    assert!(is_published(large, true), "the node has credit");
    assert!(flood(&broker).is_some());
    let queued = queue.queue_len();
    assert!(!is_published(large, true));
    assert_eq!(queue.queue_len(), queued);
    assert!(is_published(b"small", true), "the client sends little");
    assert!(is_published(large, false), "the API needs no credit");
    broker.router.set_memory_pressure(MemoryPressure::Elevated);
    assert!(is_published(large, true));
}

#[tokio::test]
async fn nobody_waits_for_the_queue_of_a_stalled_node() {
    let settings = Settings {
        back_pressure_timeout: Duration::ZERO,
        ..Settings::default()
    };
    let (broker, _) = Broker::in_cluster(settings, &nodes());
    let queue = broker.attach("$node.3", true).await.unwrap().session;
    assert!(flood(&broker).is_none());
    assert_eq!(queue.queue_len(), 300);
}

#[tokio::test]
async fn a_new_connection_does_not_overtake_its_will_from_another_node() {
    let (broker, _) = Broker::in_cluster(Settings::default(), &OtherNodes::default());
    let watcher = broker.attach("watcher", false).await.unwrap().session;
    broker.subscribe(&watcher, "state");
    let mut from_peers = broker.router.dispatch_for_peers(Arc::default());
    from_peers.publish(publication("state", b"0")).unwrap();
    broker.attach("device", false).await.unwrap();
    broker.publish(&broker.dispatch, "state", b"1");
    assert_eq!(queued(&watcher), [b"0", b"1"]);
}

#[tokio::test]
async fn a_message_from_another_node_survives_a_member_that_ends_while_it_is_recorded() {
    for members in [1, 2] {
        let (broker, store) = Broker::in_cluster(Settings::default(), &OtherNodes::default());
        let leaving = broker.attach("leaving", true).await.unwrap().session;
        broker.subscribe(&leaving, GROUP);
        let staying = broker.attach("staying", true).await.unwrap().session;
        if members == 2 {
            // An offline member only gets the message if no connected one does.
            broker.subscribe(&staying, GROUP);
            broker.detach(&staying, 60);
        }
        let router = broker.router.clone();
        *store.during_record.lock() = Some(Box::new(move || {
            let dispatch = RefCell::new(router.dispatch(None, Arc::default()));
            Broker { router, dispatch }.detach(&leaving, 0);
        }));
        let parts = MessageParts {
            publisher: SessionId::SERVER,
            qos: Qos::AtLeastOnce,
            retain: false,
            expires: None,
            topic: "t",
            forwarded: &[],
            provenance: &[],
            payload: b"1",
        };
        let message = Message::new(parts, &mut Vec::new());
        let mut from_peers = broker.router.dispatch_for_peers(Arc::default());
        let published = from_peers.publish_to_group(&message, GROUP);
        assert!(store.during_record.lock().is_none(), "the member has ended");
        // Without a result, the caller tries the other nodes.
        assert_eq!(published.is_some(), members == 2);
        assert_eq!(staying.queue_usage().0, members - 1);
    }
}

#[tokio::test]
async fn a_plan_shows_that_another_node_refuses_the_message() {
    let (broker, _) = Broker::in_cluster(Settings::default(), &nodes());
    let filter = dunlin_topic::TopicFilter::new("full/#").unwrap();
    let duration = Duration::from_secs(3600);
    broker
        .router
        .refuse_publishes_for_full_remote_queue(filter, None, duration);
    for (topic, is_refused) in [("full/1", true), ("t", false)] {
        let plan = broker.plan(publication(topic, b"1"));
        assert_eq!(plan.is_refused_by_other_node, is_refused);
        let published = broker.publish(&broker.dispatch, topic, b"1");
        assert_eq!(published.is_refused, is_refused);
    }
}
