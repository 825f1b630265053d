//! Describes which subscribers get a message, and whether their queues have room.

use std::sync::Arc;

use dunlin_router::{
    NodeDelivery, NodeDeliveryState, PlannedSession, Router, RoutingPlan, Session, ShareTarget,
};
use dunlin_topic::TopicName;

use super::step::Step;
use crate::text::display::format_thousands;

/// Maximum number of subscribers listed by name.
const MAX_NAMED: usize = 5;

/// Lists the subscribers that get a message. `node_name` returns the name of the node with a session store.
pub fn subscribers(plan: &RoutingPlan, node_name: impl Fn(u16) -> String) -> Step {
    let (mut names, mut excluded) = (Vec::new(), Vec::new());
    for session in &plan.sessions {
        let client_id = &session.client_id;
        if session.qos.is_some() {
            names.push(client_id.to_string());
        } else {
            excluded.push(format!(
                "{client_id} does not get its own message (No Local)."
            ));
        }
    }
    for client_id in &plan.denied {
        excluded.push(format!("{client_id} may not read this topic."));
    }
    for group in &plan.groups {
        let subscription = &group.subscription;
        if group.target == ShareTarget::Unavailable {
            excluded.push(format!("No member of {subscription} is available."));
        } else {
            names.push(format!("one member of {subscription}"));
        }
    }
    for node in &plan.nodes {
        let name = node_name(node.store_id);
        if is_dropped(node) {
            excluded.push(format!(
                "Clients on {name} do not get the message, because the node is down."
            ));
        } else {
            names.push(format!("clients on {name}"));
        }
    }
    let mut sentences = match names.len() {
        0 if excluded.is_empty() => vec!["No subscriptions match this topic.".to_owned()],
        0 => Vec::new(),
        1..=MAX_NAMED => vec![format!("Matching subscribers: {}.", names.join(", "))],
        all => vec![format!(
            "Matching subscribers: {} and {} more.",
            names[..MAX_NAMED].join(", "),
            format_thousands((all - MAX_NAMED) as u64)
        )],
    };
    sentences.extend(excluded.into_iter().take(MAX_NAMED));
    Step::new("Subscribers", !names.is_empty(), sentences.join(" "))
}

fn is_dropped(node: &NodeDelivery) -> bool {
    node.state == NodeDeliveryState::Dropped
}

/// Describes whether the queues of a message's subscribers on this node have room, and whether earlier messages in them
/// delay the message. Returns `None` if only shared subscriptions or other nodes get the message.
pub fn queues(plan: &RoutingPlan) -> Option<Step> {
    const TITLE: &str = "Queues";
    let sessions = plan.sessions.iter().filter(|it| it.qos.is_some());
    let sessions: Vec<&PlannedSession> = sessions.collect();
    let slowest = sessions.iter().max_by_key(|it| it.queue.messages)?;
    let full = sessions.iter().filter(|session| session.queue.is_full);
    let full: Vec<_> = full.map(|session| &session.client_id).collect();
    if let [first, rest @ ..] = &full[..] {
        let who = match rest.len() {
            0 => format!("{first} does not get the message because its queue is full"),
            more => format!(
                "{first} and {more} more do not get the message because their queues are full"
            ),
        };
        let mut groups = plan.groups.iter();
        let others = groups.any(|group| group.target != ShareTarget::Unavailable)
            || !plan.nodes.iter().all(is_dropped);
        let text = format!("{who} (limits.queued_messages, limits.queued_bytes).");
        return Some(Step::new(
            TITLE,
            others || full.len() < sessions.len(),
            text,
        ));
    }
    let text = if slowest.queue.messages > 0 {
        format!(
            "Delayed for {}: {} messages are queued before it.",
            slowest.client_id,
            format_thousands(slowest.queue.messages as u64)
        )
    } else if let Some(offline) = sessions.iter().find(|it| !it.queue.is_connected) {
        format!(
            "{} is offline and gets the message after reconnecting, unless it has QoS 0.",
            offline.client_id
        )
    } else {
        "Delivered immediately.".to_owned()
    };
    Some(Step::new(TITLE, true, text))
}

/// Checks the delivery of a message to one client.
pub fn to_client(router: &Router, session: &Arc<Session>, topic: TopicName<'_>) -> Vec<Step> {
    const TITLE: &str = "Subscriptions";
    let all = router.subscriptions_of(session);
    let matching = all
        .iter()
        .find(|subscription| subscription.as_subscription().filter.matches(topic));
    let Some(matching) = matching else {
        let text = match &all[..] {
            [] => "The client has no subscriptions.".to_owned(),
            [only] => format!(
                "The client's only subscription, {}, does not match this topic.",
                only.as_str()
            ),
            all => format!(
                "None of the client's {} subscriptions matches this topic.",
                format_thousands(all.len() as u64)
            ),
        };
        return vec![Step::new(TITLE, false, text)];
    };
    let text = match matching.as_subscription().share {
        Some(_) => format!(
            "{} matches. Each message goes to one member of the group.",
            matching.as_str()
        ),
        None => format!("The subscription {} matches.", matching.as_str()),
    };
    let limits = router.queue_limits(session);
    let (messages, bytes) = session.queue_usage();
    let is_full = messages >= limits.messages || bytes >= limits.bytes;
    let waiting = format_thousands(session.queue_len() as u64);
    let (has_room, when) = match session.queue_len() {
        _ if is_full => (
            false,
            format!(
                "The queue is full with {waiting} messages, and new ones are dropped (limits.queued_messages, \
                 limits.queued_bytes)."
            ),
        ),
        _ if !session.is_connected() => (
            true,
            "The client is offline and gets the message after reconnecting, unless it has QoS 0."
                .into(),
        ),
        0 => (true, "Delivered immediately.".into()),
        _ => (
            true,
            format!("Delayed: {waiting} messages are queued before it."),
        ),
    };
    vec![
        Step::new(TITLE, true, text),
        Step::new("Queue", has_room, when),
    ]
}

#[cfg(test)]
mod tests {
    use dunlin_codec::Qos;
    use dunlin_router::{PlannedGroup, QueueState};

    use super::*;

    fn session(client_id: &str, queue: QueueState) -> PlannedSession {
        PlannedSession {
            client_id: client_id.into(),
            qos: Some(Qos::AtLeastOnce),
            identifiers: Vec::new(),
            queue,
        }
    }

    fn connected(messages: usize, is_full: bool) -> QueueState {
        QueueState {
            is_connected: true,
            is_full,
            messages,
        }
    }

    fn node(store_id: u16, state: NodeDeliveryState) -> NodeDelivery {
        NodeDelivery {
            store_id,
            qos: Qos::AtLeastOnce,
            state,
        }
    }

    fn outcome(step: &Step) -> (bool, &str) {
        (step.passed, &step.text)
    }

    #[test]
    fn subscribers_that_miss_the_message_are_explained() {
        let name = |store_id| format!("node-{store_id}");
        let none = subscribers(&RoutingPlan::default(), name);
        assert_eq!(
            outcome(&none),
            (false, "No subscriptions match this topic.")
        );
        let own = PlannedSession {
            qos: None,
            ..session("pump", connected(0, false))
        };
        let mut plan = RoutingPlan {
            sessions: vec![own],
            nodes: vec![node(2, NodeDeliveryState::Dropped)],
            ..RoutingPlan::default()
        };
        let excluded = "pump does not get its own message (No Local). Clients on node-2 do not get the message, \
                        because the node is down.";
        assert_eq!(outcome(&subscribers(&plan, name)), (false, excluded));
        assert!(queues(&plan).is_none());
        plan.sessions.push(session("wall", connected(0, false)));
        plan.nodes.push(node(3, NodeDeliveryState::Queued));
        plan.groups.push(PlannedGroup {
            subscription: "$share/g/a".into(),
            target: ShareTarget::Unavailable,
        });
        let step = subscribers(&plan, name);
        assert!(step.passed);
        assert!(
            step.text
                .starts_with("Matching subscribers: wall, clients on node-3. pump does not"),
            "{}",
            step.text
        );
        assert!(
            step.text.contains("No member of $share/g/a is available."),
            "{}",
            step.text
        );
    }

    #[test]
    fn a_message_arrives_unless_all_queues_are_full() {
        let plan = |sessions| RoutingPlan {
            sessions,
            ..RoutingPlan::default()
        };
        let mut full = plan(vec![session("a", connected(9, true))]);
        let text = "a does not get the message because its queue is full (limits.queued_messages, \
                    limits.queued_bytes).";
        assert_eq!(queues(&full).as_ref().map(outcome), Some((false, text)));
        full.nodes.push(node(2, NodeDeliveryState::Sent));
        assert_eq!(queues(&full).as_ref().map(outcome), Some((true, text)));
        let delayed = plan(vec![
            session("a", connected(0, false)),
            session("b", connected(1500, false)),
        ]);
        let text = "Delayed for b: 1,500 messages are queued before it.";
        assert_eq!(queues(&delayed).as_ref().map(outcome), Some((true, text)));
        let offline = queues(&plan(vec![session("a", QueueState::default())]));
        assert!(offline.is_some_and(|step| step.text.starts_with("a is offline")));
    }
}
