use dunlin_codec::Qos;
use dunlin_router::admission::Shortage;
use dunlin_router::{NodeDelivery, PlannedSession, QueueState};

use super::*;

fn client(client_id: &str, queued_messages: usize, queue_full: bool) -> ClientQueue {
    ClientQueue {
        client_id: client_id.into(),
        connected: true,
        queue_full,
        queue_dropping: queue_full,
        queued_messages,
        ..ClientQueue::default()
    }
}

fn recipients(clients: Vec<ClientQueue>) -> Recipients {
    Recipients {
        total_clients: clients.len(),
        full_queues: clients.iter().filter(|it| it.queue_full).count(),
        clients,
        ..Recipients::default()
    }
}

fn node(store_id: u16, state: NodeDeliveryState) -> NodeDelivery {
    NodeDelivery {
        store_id,
        qos: Qos::AtLeastOnce,
        state,
    }
}

fn silent(name: &str) -> Recipients {
    Recipients {
        node: Some(name.into()),
        is_silent: true,
        ..Recipients::default()
    }
}

/// Returns the result and the text of each step.
fn explained(plan: &RoutingPlan, nodes: &[Recipients]) -> Vec<String> {
    let steps = steps(plan, nodes, |store_id| format!("node-{store_id}"));
    let line = |step: &Step| match (step.passed, step.warning == Some(true)) {
        (false, _) => format!("stop: {}", step.text),
        (true, true) => format!("warn: {}", step.text),
        (true, false) => format!("ok: {}", step.text),
    };
    steps.iter().map(line).collect()
}

#[test]
fn subscribers_that_miss_the_message_are_explained() {
    let mut plan = RoutingPlan::default();
    let none = "stop: No subscriptions match this topic.";
    assert_eq!(explained(&plan, &[]), [none]);
    plan.sessions.push(PlannedSession {
        client_id: "pump".into(),
        qos: None,
        identifiers: Vec::new(),
        queue: QueueState::default(),
    });
    plan.nodes.push(node(2, NodeDeliveryState::Dropped));
    let excluded = "stop: Clients on node-2 do not get the message, because the node is down. pump does not get \
                    its own message (No Local).";
    assert_eq!(explained(&plan, &[]), [excluded]);
    plan.nodes.push(node(3, NodeDeliveryState::Queued));
    plan.groups.push(PlannedGroup {
        subscription: "$share/g/a".into(),
        target: ShareTarget::Unavailable,
    });
    let nodes = [recipients(vec![client("wall", 0, false)]), silent("node-3")];
    let text = explained(&plan, &nodes).remove(0);
    for part in [
        "warn: Matching subscribers: clients on node-3, wall.",
        "Queues and bridges on node-3 could not be checked.",
        "No member of $share/g/a can take the message",
    ] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn a_message_arrives_unless_all_queues_are_full() {
    let mut plan = RoutingPlan::default();
    plan.nodes.push(node(2, NodeDeliveryState::Sent));
    let full = || Recipients {
        node: Some("node-2".into()),
        ..recipients(vec![client("a", 9, true)])
    };
    let text = "a on node-2 does not get the message because its queue is full (limits.queued_messages, \
                limits.queued_bytes).";
    assert_eq!(explained(&plan, &[full()])[1], format!("stop: {text}"));
    let slow = || recipients(vec![client("a", 0, false), client("b", 1500, false)]);
    let both = explained(&plan, &[slow(), full()]);
    assert_eq!(both[1], format!("warn: {text}"));
    let delayed = "ok: Delayed for b: 1,500 messages are queued before it.";
    assert_eq!(explained(&plan, &[slow()])[1], delayed);
    let mut waiting = full();
    waiting.clients[0].queue_dropping = false;
    let waits = "warn: The queue of a on node-2 is full. Publishers of QoS 1 and 2 wait";
    assert!(explained(&plan, &[waiting])[1].starts_with(waits));
    let mut dropping = slow();
    dropping.clients[1].queue_dropping = true;
    assert!(explained(&plan, &[dropping])[1].starts_with("warn: b loses messages"));
    let mut offline = slow();
    offline.clients[0].connected = false;
    assert!(explained(&plan, &[offline])[1].starts_with("warn: a is offline"));
}

#[test]
fn a_failed_bridge_stops_a_message_that_has_no_other_subscriber() {
    let with_bridge = |clients| Recipients {
        bridges: vec![BridgeDelivery {
            name: "bridge cloud".into(),
            obstacle: Some("not connected".into()),
            text: "Down.".into(),
            verdict: None,
        }],
        ..recipients(clients)
    };
    let plan = RoutingPlan::default();
    let listed = "warn: Matching subscribers: bridge cloud (not connected).";
    let alone = explained(&plan, &[with_bridge(Vec::new())]);
    assert_eq!(alone, [listed, "stop: Down."]);
    let shared = explained(&plan, &[with_bridge(vec![client("a", 0, false)])]);
    assert_eq!(shared[2], "warn: Down.");
    let full = explained(&plan, &[with_bridge(vec![client("a", 9, true)])]);
    assert_eq!(full[2], "stop: Down.");
}

#[test]
fn a_full_queue_on_another_node_stops_the_message() {
    let plan = RoutingPlan {
        nodes: vec![node(2, NodeDeliveryState::Sent)],
        is_refused_by_other_node: true,
        ..RoutingPlan::default()
    };
    let last = explained(&plan, &[silent("node-2")]).pop().unwrap();
    assert!(last.starts_with("stop: A queue on another node"), "{last}");
}

#[test]
fn a_silent_node_is_named_although_its_namesake_replies() {
    let namesake = Recipients {
        node: Some("twin".into()),
        ..recipients(vec![client("a", 0, false)])
    };
    let text = "warn: Matching subscribers: clients on twin, a on twin. Queues and bridges on twin could not be checked.";
    let plan = RoutingPlan::default();
    assert_eq!(explained(&plan, &[namesake, silent("twin")])[0], text);
}

#[test]
fn a_node_that_replies_without_recipients_is_checked() {
    let plan = RoutingPlan {
        nodes: vec![node(2, NodeDeliveryState::Sent)],
        ..RoutingPlan::default()
    };
    let empty = Recipients {
        node: Some("node-2".into()),
        ..Recipients::default()
    };
    let none = "stop: No subscriptions match this topic.";
    assert_eq!(explained(&plan, &[empty]), [none]);
}

#[test]
fn a_shared_subscription_needs_a_member_with_room_on_some_node() {
    let full = PlannedSession {
        client_id: "member".into(),
        qos: Some(Qos::AtLeastOnce),
        identifiers: Vec::new(),
        queue: QueueState {
            is_full: true,
            verdict: Some((Verdict::Refuse, Shortage::Queue)),
            ..QueueState::default()
        },
    };
    let plan = RoutingPlan {
        groups: vec![PlannedGroup {
            subscription: "$share/g/a".into(),
            target: ShareTarget::Member(full),
        }],
        ..RoutingPlan::default()
    };
    let refused = explained(&plan, &[recipients(vec![client("a", 0, false)])]);
    assert!(
        refused[1].starts_with("stop: The message is refused"),
        "{refused:?}"
    );
    let other = Recipients {
        shared: Some(vec!["$share/g/a".into()]),
        ..Recipients::default()
    };
    let served = "ok: Matching subscribers: one member of $share/g/a.";
    assert_eq!(explained(&plan, &[other]), [served]);
}
