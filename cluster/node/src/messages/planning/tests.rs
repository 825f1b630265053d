#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::sync::Arc;

use dunlin_meta::{Epoch, Interest, NodeId, StoreId};
use dunlin_router::group_identifier;
use dunlin_router::ports::{Forwarder as _, PendingAcks, ShareOutcome};
use dunlin_session::{MessageParts, SessionId};
use dunlin_time::Clock;
use dunlin_topic::{CacheLimits, TopicName};

use super::*;
use crate::frames::messages::{MessageFrame, read_message, read_message_frame};
use crate::messages::forwarder::Forwarder;
use crate::messages::hashed_routes::HashedRoutes;
use crate::testing::MockTransport;

/// Availability of another node.
#[derive(Clone, Copy, Debug, PartialEq)]
enum NodeState {
    Up,
    /// The node is up but unresponsive, so that QoS 1 messages are queued for it.
    Slow,
    Down,
}

use NodeState::{Down, Slow, Up};

const SHARED: &str = "$share/g/t";
const THREAD: u16 = 1;

/// Routes to subscribers on other nodes.
struct Routes(Arc<RoutingTable>);

impl Routes {
    fn new() -> Self {
        Routes(
            RoutingTable::new(
                NodeId(std::num::NonZeroU64::MAX),
                Clock::start(),
                Arc::default(),
            )
            .into(),
        )
    }

    /// Subscribes clean and persistent sessions on a node, whose session store has the same number.
    fn subscribe(
        &self,
        number: u8,
        state: NodeState,
        filter: &str,
        qos: [Option<u8>; 2],
    ) -> Arc<Link> {
        let store = StoreId::new(number.into()).unwrap();
        let transport = Arc::<MockTransport>::default();
        let link = Arc::new(Link::new(node(number), store, transport, 2));
        enter(&link, state);
        let [clean, persistent] = qos;
        let interest = Interest { clean, persistent };
        self.0.links.insert(link.clone());
        if HashedRoutes::accepts(filter) {
            self.0.set_store_link(store, Some(link.clone()));
            self.0
                .hashed
                .update(store, filter, Interest::default(), interest);
        } else {
            self.0.set_route(store, &link, filter, interest);
        }
        link
    }

    fn plan(&self, qos: Qos, is_recorded: bool, local: LocalMembers) -> RemotePlan {
        self.plan_for(qos, is_recorded, local, None)
    }

    fn plan_for(
        &self,
        qos: Qos,
        is_recorded: bool,
        local: LocalMembers,
        group: Option<&str>,
    ) -> RemotePlan {
        let mut cache = MatchCache::new(CacheLimits::default());
        let request = PlanRequest {
            strategy: ShareStrategy::Local,
            topic: TopicName::new("t").unwrap(),
            message: &message(qos),
            is_recorded,
            must_stay_stored: false,
            group: group.map(group_identifier),
            local_members: &|_| local,
            is_preview: false,
        };
        plan(&self.0, &mut cache, &request)
    }
}

fn enter(link: &Link, state: NodeState) {
    if state != Down {
        link.set_up(Epoch(1), 1);
    }
    if state == Up {
        link.start_draining();
        link.finish_draining(0);
    }
}

fn message(qos: Qos) -> MessageParts<'static> {
    MessageParts {
        publisher: SessionId::SERVER,
        qos,
        retain: false,
        expires: None,
        topic: "t",
        forwarded: &[],
        provenance: &[],
        payload: &[],
    }
}

fn node(number: u8) -> NodeId {
    NodeId(u64::from(number).try_into().unwrap())
}

fn queue(qos: Qos, recipients: Recipients) -> OfflineDestination {
    OfflineDestination {
        store_id: 2,
        qos,
        recipients,
    }
}

#[test]
fn a_message_is_sent_queued_or_dropped_depending_on_node_and_qos() {
    use Qos::{AtLeastOnce as One, AtMostOnce as Zero, ExactlyOnce as Two};
    use StoreAction::{Drop, Queue, Send};
    let unshared = |qos| Queue(queue(qos, Recipients::Unshared));
    let persistent = |qos| Queue(queue(qos, Recipients::Persistent));
    // Highest QoS of clean and persistent sessions.
    let (clean, lasting, both) = ([Some(2), None], [None, Some(1)], [Some(2), Some(1)]);
    for (published, subscribed, [up, slow, down]) in [
        (Zero, both, [Send, Send, Drop]),
        (One, clean, [Send, unshared(One), Drop]),
        (One, lasting, [Send, unshared(One), persistent(One)]),
        (One, both, [Send, unshared(One), persistent(One)]),
        (One, [None, Some(0)], [Send, unshared(One), Drop]),
        (Two, clean, [Send, Send, Drop]),
        (Two, lasting, [unshared(Two); 3]),
        (Two, both, [unshared(Two); 3]),
        (Two, [None, Some(0)], [Send, Send, Drop]),
    ] {
        for (state, action) in [(Up, up), (Slow, slow), (Down, down)] {
            let routes = Routes::new();
            routes.subscribe(2, state, "t", subscribed);
            let [clean, persistent] = subscribed.map(|qos| delivery_qos(qos, published));
            let expected = RemotePlan {
                stores: vec![StoreDelivery {
                    store_id: 2,
                    node: node(2).0,
                    clean,
                    persistent,
                    action,
                }],
                groups: Vec::new(),
            };
            let planned = routes.plan(published, false, LocalMembers::None);
            assert_eq!(
                planned, expected,
                "{published:?} to {subscribed:?}, {state:?}"
            );
        }
    }
}

#[test]
fn a_message_with_a_stored_packet_id_is_queued_for_nodes_that_are_up() {
    for (state, is_queued) in [(Up, true), (Slow, true), (Down, false)] {
        let routes = Routes::new();
        routes.subscribe(2, state, "t", [Some(0), None]);
        let planned = routes.plan(Qos::ExactlyOnce, true, LocalMembers::None);
        let expected = is_queued.then_some(queue(Qos::ExactlyOnce, Recipients::Unshared));
        assert!(
            planned.destinations_to_queue_for().eq(expected),
            "{state:?}"
        );
    }
}

#[test]
fn overlapping_filters_of_a_store_lead_to_one_delivery() {
    let routes = Routes::new();
    routes.subscribe(2, Slow, "t", [Some(0), None]);
    routes.subscribe(2, Slow, "+", [None, Some(2)]);
    routes.subscribe(3, Up, "#", [Some(1), None]);
    let mut planned = routes.plan(Qos::AtLeastOnce, false, LocalMembers::None);
    planned.stores.sort_by_key(|store| store.store_id);
    let [two, three] = planned.stores[..] else {
        panic!("{planned:?}");
    };
    assert_eq!(
        (two.clean, two.persistent, three.action),
        (
            Some(Qos::AtMostOnce),
            Some(Qos::AtLeastOnce),
            StoreAction::Send
        )
    );
    let destination = queue(Qos::AtLeastOnce, Recipients::Unshared);
    assert!(planned.destinations_to_queue_for().eq([destination]));
}

#[test]
fn a_shared_subscription_prefers_connected_members_on_this_node() {
    let ready = MemberCounts {
        connected: 1,
        ready: 1,
    };
    for (state, local, is_remote) in [
        (Up, LocalMembers::None, true),
        (Up, LocalMembers::Offline, true),
        (Up, LocalMembers::Connected(ready), false),
        (Slow, LocalMembers::None, true),
        (Slow, LocalMembers::Offline, false),
        (Slow, LocalMembers::Connected(ready), false),
    ] {
        let routes = Routes::new();
        routes.subscribe(2, state, SHARED, [Some(1), None]);
        let planned = routes.plan(Qos::AtLeastOnce, false, local);
        assert_eq!(
            planned.groups.len(),
            usize::from(is_remote),
            "{state:?}, {local:?}"
        );
        // If no local member has accepted the message, it goes to another node in any case.
        let moved = routes.plan_for(Qos::AtLeastOnce, false, local, Some(SHARED));
        assert_eq!(moved.groups.len(), 1);
        let other = routes.plan_for(Qos::AtLeastOnce, false, local, Some("$share/other/t"));
        assert_eq!(other, RemotePlan::default());
    }
}

#[test]
fn a_message_for_a_shared_subscription_is_sent_queued_or_dropped() {
    let to_node = |qos| GroupDestination::Node {
        node: node(2).0,
        store_id: 2,
        qos,
    };
    let member = Recipients::GroupMember(group_identifier(SHARED));
    let queued = |qos| GroupDestination::Queue(queue(qos, member));
    let (clean, persistent) = ([Some(1), None], [None, Some(1)]);
    for (published, is_recorded, subscribed, state, destination) in [
        (Qos::AtMostOnce, false, clean, Up, to_node(Qos::AtMostOnce)),
        (
            Qos::AtLeastOnce,
            false,
            clean,
            Up,
            to_node(Qos::AtLeastOnce),
        ),
        (
            Qos::AtLeastOnce,
            false,
            clean,
            Slow,
            queued(Qos::AtLeastOnce),
        ),
        (
            Qos::AtLeastOnce,
            false,
            clean,
            Down,
            GroupDestination::Unavailable,
        ),
        (
            Qos::AtMostOnce,
            false,
            persistent,
            Down,
            GroupDestination::Unavailable,
        ),
        (
            Qos::AtLeastOnce,
            false,
            persistent,
            Down,
            queued(Qos::AtLeastOnce),
        ),
        (
            Qos::ExactlyOnce,
            false,
            clean,
            Up,
            to_node(Qos::AtLeastOnce),
        ),
        (
            Qos::ExactlyOnce,
            false,
            persistent,
            Up,
            queued(Qos::ExactlyOnce),
        ),
        (Qos::ExactlyOnce, true, clean, Up, queued(Qos::ExactlyOnce)),
    ] {
        let routes = Routes::new();
        routes.subscribe(2, state, SHARED, subscribed);
        let planned = routes.plan(published, is_recorded, LocalMembers::None);
        let expected = RemotePlan {
            stores: Vec::new(),
            groups: vec![GroupDelivery {
                subscription: SHARED.into(),
                destination,
            }],
        };
        assert_eq!(
            planned, expected,
            "{published:?} to {subscribed:?}, {state:?}"
        );
    }
}

#[test]
fn a_message_that_no_reachable_member_accepts_is_queued_for_an_unreachable_one() {
    for (state, qos, is_queued) in [
        (Slow, Qos::AtLeastOnce, true),
        (Down, Qos::AtLeastOnce, true),
        (Slow, Qos::AtMostOnce, false),
        (Up, Qos::AtLeastOnce, false),
    ] {
        let routes = Routes::new();
        routes.subscribe(2, state, SHARED, [None, Some(1)]);
        routes.subscribe(3, Up, SHARED, [None, Some(1)]);
        let group = routes.0.groups.get(SHARED).unwrap();
        let mut forwarder = Forwarder::new(routes.0, THREAD);
        let member = Recipients::GroupMember(group_identifier(SHARED));
        let expected = if is_queued {
            ShareOutcome::Queue(queue(qos, member))
        } else {
            ShareOutcome::NoMembers
        };
        let outcome = forwarder.forward_to_next_group_node(&message(qos), &group, node(1), u8::MAX);
        assert_eq!(outcome, expected, "{state:?}, {qos:?}");
    }
}

#[test]
fn a_message_is_queued_for_a_member_that_only_one_node_cannot_reach() {
    // Nodes 1 and 3 accept nothing. They pass the message to each other, because node 1 skips node 2.
    let forward_to_next_group_node = |me: u8, tries: u8| {
        let routes = Routes::new();
        let (other, state) = if me == 1 { (3, Slow) } else { (1, Up) };
        routes.subscribe(other, Up, SHARED, [None, Some(1)]);
        routes.subscribe(2, state, SHARED, [None, Some(1)]);
        let group = routes.0.groups.get(SHARED).unwrap();
        let mut forwarder = Forwarder::new(routes.0, THREAD);
        forwarder.forward_to_next_group_node(&message(Qos::AtLeastOnce), &group, node(me), tries)
    };
    let member = Recipients::GroupMember(group_identifier(SHARED));
    let queued = ShareOutcome::Queue(queue(Qos::AtLeastOnce, member));
    for (paths, expected) in [
        (&[[1, 3], [3, 1]][..], queued),
        // Without an unreachable node, the message doesn't circulate.
        (&[[3, 3]][..], ShareOutcome::NoMembers),
    ] {
        for nodes in paths {
            let hops = nodes.iter().cycle().zip(1..10);
            let mut outcomes = hops.map(|(me, tries)| forward_to_next_group_node(*me, tries));
            let last = outcomes.find(|outcome| *outcome != ShareOutcome::Sent);
            assert_eq!(last.as_ref(), Some(&expected), "{nodes:?}");
        }
    }
}

#[test]
fn a_retained_value_travels_alone_while_its_delivery_is_queued() {
    for (state, filter, qos, expected) in [
        // A route may be on its way.
        (Up, "other", 1, Recipients::All),
        (Slow, "other", 1, Recipients::RetainedOnly),
        (Slow, "t", 0, Recipients::RetainedOnly),
        (Slow, "t", 1, Recipients::RetainedOnly),
    ] {
        let (routes, transport) = (Routes::new(), Arc::<MockTransport>::default());
        let store = routes.subscribe(2, state, filter, [Some(qos), None]).store;
        let link = Arc::new(Link::new(node(2), store, transport.clone(), 2));
        enter(&link, state);
        routes.0.links.insert(link);
        let plan = routes.plan(Qos::AtLeastOnce, false, LocalMembers::None);
        let mut forwarder = Forwarder::new(routes.0, THREAD);
        let forwarded = forwarder.send(&message(Qos::AtLeastOnce), Some(1), &plan);
        assert_eq!(forwarded.full, 0);
        assert_eq!(forwarded.offline.len(), usize::from(state == Slow));
        forwarder.flush();

        let [(_, frame)] = &transport.take()[..] else {
            panic!("one frame is sent");
        };
        let MessageFrame::Batch(_, mut messages) = read_message_frame(frame).unwrap() else {
            panic!("the frame is a batch");
        };
        let (_, envelope) = read_message(&mut messages, Default::default()).unwrap();
        assert_eq!(envelope.recipients, expected, "{state:?}, {filter}, {qos}");
    }
}

#[test]
fn a_retained_message_follows_queued_ones_even_without_a_subscriber() {
    for (state, qos, has_earlier, is_queued) in [
        (Up, Qos::AtLeastOnce, true, false),
        (Slow, Qos::AtLeastOnce, false, true),
        (Down, Qos::AtLeastOnce, true, false),
        (Slow, Qos::ExactlyOnce, false, false),
        (Up, Qos::ExactlyOnce, true, true),
        (Slow, Qos::AtMostOnce, true, false),
    ] {
        let routes = Routes::new();
        routes.subscribe(2, state, "other", [None, Some(2)]);
        if has_earlier {
            routes.0.queued.message_queued(2, SessionId::SERVER);
        }
        let request = PlanRequest {
            strategy: ShareStrategy::Local,
            topic: TopicName::new("t").unwrap(),
            message: &MessageParts {
                retain: true,
                ..message(qos)
            },
            is_recorded: true,
            must_stay_stored: false,
            group: None,
            local_members: &|_| LocalMembers::None,
            is_preview: false,
        };
        let planned = plan(
            &routes.0,
            &mut MatchCache::new(CacheLimits::default()),
            &request,
        );
        let expected = is_queued.then_some(queue(qos, Recipients::Unshared));
        assert!(
            planned.destinations_to_queue_for().eq(expected),
            "{state:?}, {qos:?}"
        );
    }
}

#[test]
fn a_message_for_a_node_that_is_going_down_moves_to_the_queue_with_the_unconfirmed_ones() {
    let routes = Routes::new();
    let link = routes.subscribe(2, Up, "t", [None, Some(1)]);
    let send = |thread| {
        let plan = routes.plan(Qos::AtLeastOnce, false, LocalMembers::None);
        let mut forwarder = Forwarder::new(routes.0.clone(), thread);
        forwarder
            .send(&message(Qos::AtLeastOnce), None, &plan)
            .offline
            .len()
    };
    assert_eq!([0, THREAD].map(send), [0, 0]);
    let mut moved = Vec::new();
    link.set_down(|batch| {
        // The lane of thread 0 is moved first, so the other one is still open.
        if moved.is_empty() {
            assert_eq!(send(THREAD), 0);
        }
        let MessageFrame::Batch(_, mut messages) = read_message_frame(batch).unwrap() else {
            panic!("the frame is a batch");
        };
        let messages = std::iter::from_fn(|| read_message(&mut messages, Default::default()).ok());
        moved.push(messages.count());
    });
    assert_eq!(moved, [1, 2]);
    assert_eq!(send(THREAD), 1);
}

#[test]
fn qos_2_messages_follow_queued_ones_after_the_last_persistent_session_has_unsubscribed() {
    let routes = Routes::new();
    routes.subscribe(2, Up, "t", [Some(2), None]);
    let queued = &routes.0.queued;
    let action = || {
        routes
            .plan(Qos::ExactlyOnce, false, LocalMembers::None)
            .stores[0]
            .action
    };
    let follows = StoreAction::Queue(queue(Qos::ExactlyOnce, Recipients::Unshared));
    let other = SessionId::new(1, 7);
    queued.message_queued(2, other);
    queued.message_queued(3, SessionId::SERVER);
    assert_eq!(action(), StoreAction::Send);
    // The publisher may be the same client with a new session.
    queued.keep_client_id_until_delivered(&"switch".into(), other);
    assert_eq!(action(), follows);
    queued.message_queued(2, SessionId::SERVER);
    queued.mark_delivered_and_take_finished_clients(2, 1);
    assert_eq!(action(), follows);
    queued.mark_delivered_and_take_finished_clients(2, 2);
    assert_eq!(action(), StoreAction::Send);
}

#[test]
fn qos_2_messages_wait_for_sent_ones_after_the_first_persistent_session_has_subscribed() {
    let routes = Routes::new();
    let link = routes.subscribe(2, Up, "t", [Some(2), None]);
    let plan = || routes.plan(Qos::ExactlyOnce, false, LocalMembers::None);
    let mut forwarder = Forwarder::new(routes.0.clone(), THREAD);
    let message = message(Qos::ExactlyOnce);
    forwarder.send(&message, None, &plan());
    let mut wait = |publisher| {
        forwarder.wait_for_sent_messages(
            &MessageParts {
                publisher,
                ..message
            },
            &plan(),
        )
    };
    assert!(wait(message.publisher).is_none());
    let (clean, persistent) = (Some(2), Some(2));
    let interest = Interest { clean, persistent };
    let before = Interest {
        persistent: None,
        ..interest
    };
    routes.0.hashed.update(link.store, "t", before, interest);
    assert!(wait(SessionId::new(1, 7)).is_none());
    let acks = wait(message.publisher).unwrap();
    assert!(!acks.is_complete());
    link.confirmed(Epoch(0), 2 * THREAD + 1, 1);
    assert!(acks.is_complete() && wait(message.publisher).is_none());
}

/// Publishes messages until the publisher must wait for credit.
fn flood(
    routes: &Routes,
    forwarder: &mut Forwarder,
    message: &MessageParts<'_>,
) -> Arc<PendingAcks> {
    let plan = routes.plan(message.qos, false, LocalMembers::None);
    for _ in 0..2 * WINDOW_BYTES / message.payload.len() + 1 {
        if let Some(wait) = forwarder.wait_for_credit(message, &plan, false) {
            return wait;
        }
        forwarder.send(message, None, &plan);
        forwarder.flush();
    }
    panic!("the publisher exceeds the window");
}

const WINDOW_BYTES: usize = 1 << 20;

#[test]
fn only_a_publisher_that_floods_a_link_waits_for_confirmations() {
    for (filter, qos, lane) in [
        ("t", Qos::AtLeastOnce, 2 * THREAD),
        ("t", Qos::ExactlyOnce, 2 * THREAD + 1),
        (SHARED, Qos::AtLeastOnce, 2 * THREAD),
    ] {
        let routes = Routes::new();
        let link = routes.subscribe(2, Up, filter, [Some(2), None]);
        link.resize_windows(WINDOW_BYTES);
        let mut forwarder = Forwarder::new(routes.0.clone(), THREAD);
        let flooding = MessageParts {
            publisher: SessionId::new(1, 7),
            payload: &[0; 15_000],
            ..message(qos)
        };
        let wait = flood(&routes, &mut forwarder, &flooding);
        let plan = routes.plan(qos, false, LocalMembers::None);
        let elsewhere = RemotePlan::default();
        let mut waits = |message: &MessageParts<'_>, plan: &RemotePlan, is_retained: bool| {
            forwarder
                .wait_for_credit(message, plan, is_retained)
                .is_some()
        };
        assert!(!waits(&message(qos), &plan, false));
        assert!(!waits(&flooding, &elsewhere, false));
        assert!(waits(&flooding, &elsewhere, true));
        link.retry();
        assert!(!wait.is_complete());
        link.confirmed(Epoch(0), lane, 2);
        assert!(wait.is_complete());
        assert!(!waits(&flooding, &plan, false));
    }
}

#[test]
fn large_messages_leave_the_window_for_small_ones_open() {
    let routes = Routes::new();
    let link = routes.subscribe(2, Up, "t", [Some(1), None]);
    link.resize_windows(WINDOW_BYTES);
    let mut forwarder = Forwarder::new(routes.0.clone(), THREAD);
    let payload = vec![0; WINDOW_BYTES];
    let large = MessageParts {
        publisher: SessionId::new(1, 7),
        payload: &payload,
        ..message(Qos::AtLeastOnce)
    };
    let _wait = flood(&routes, &mut forwarder, &large);
    let small = MessageParts {
        payload: &payload[..100_000],
        ..message(Qos::AtLeastOnce)
    };
    let plan = routes.plan(Qos::AtLeastOnce, false, LocalMembers::None);
    assert!(forwarder.wait_for_credit(&small, &plan, false).is_none());
}

#[test]
fn a_draining_link_holds_one_window_until_it_queues_again() {
    let routes = Routes::new();
    let link = routes.subscribe(2, Slow, "t", [Some(1), None]);
    link.resize_windows(WINDOW_BYTES);
    link.start_draining();
    let mut forwarder = Forwarder::new(routes.0.clone(), THREAD);
    let flooding = MessageParts {
        payload: &[0; 15_000],
        ..message(Qos::AtLeastOnce)
    };
    let wait = flood(&routes, &mut forwarder, &flooding);
    link.set_silent(|_| ());
    assert!(wait.is_complete() && !link.needs_credit());
}

#[test]
fn a_node_is_silent_from_the_start_of_queueing_until_it_confirms() {
    let routes = Routes::new();
    let link = routes.subscribe(2, Up, "t", [Some(1), None]);
    let forwarder = Forwarder::new(routes.0.clone(), THREAD);
    let store = link.store.get();
    link.set_silent(|_| ());
    assert!(forwarder.is_silent(store) && !forwarder.is_silent(store + 1));
    link.confirmed(Epoch(0), 2 * THREAD + 1, 1);
    assert!(!forwarder.is_silent(store));
}

#[test]
fn a_message_for_two_slow_nodes_waits_once_for_each() {
    let routes = Routes::new();
    let links = [2, 3].map(|node| routes.subscribe(node, Up, "t", [Some(1), None]));
    for link in &links {
        link.resize_windows(WINDOW_BYTES);
    }
    let mut forwarder = Forwarder::new(routes.0.clone(), THREAD);
    let flooding = MessageParts {
        payload: &[0; 200_000],
        ..message(Qos::AtLeastOnce)
    };
    let plan = routes.plan(Qos::AtLeastOnce, false, LocalMembers::None);
    // Other publishers keep both links far above their windows.
    for _ in 0..30 {
        forwarder.send(&flooding, None, &plan);
        forwarder.flush();
    }
    let mut wait = forwarder.wait_for_credit(&flooding, &plan, false);
    for link in &links {
        link.confirmed(Epoch(0), 2 * THREAD, 3);
        assert!(wait.as_ref().is_some_and(|wait| wait.is_complete()));
        wait = forwarder.wait_for_credit(&flooding, &plan, false);
    }
    assert!(wait.is_none());
}
