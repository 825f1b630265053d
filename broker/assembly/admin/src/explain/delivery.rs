//! Describes which subscribers get a message, whether their queues have room, and whether bridges forward it.

use std::sync::Arc;

use dunlin_api::explain::{BridgeDelivery, ClientQueue, Recipients, Step};
use dunlin_router::admission::Verdict;
use dunlin_router::{NodeDeliveryState, Router, RoutingPlan, Session, ShareTarget};
use dunlin_text::display::format_thousands;
use dunlin_topic::TopicName;

use super::recipients::{QUEUE_FULL, QUEUE_LIMITS, reaches_a_group, to_bridge};
use super::storing;
use crate::bridge_state::BridgeState;
use crate::queue_state::{BACK_PRESSURE_TEXT, ClientQueueState};
use crate::verdicts;

/// Maximum number of subscribers listed by name.
const MAX_NAMED: usize = 5;
const BRIDGES_TITLE: &str = "Bridges and webhooks";

/// Returns the steps from routing to delivery. `nodes` contains the recipients on this node and on the other nodes that
/// have listed theirs. `node_name` returns the name of the node with a session store.
pub fn steps(
    plan: &RoutingPlan,
    nodes: &[Recipients],
    node_name: impl Fn(u16) -> String,
) -> Vec<Step> {
    let (mut down, mut unchecked) = (Vec::new(), Vec::new());
    let mut refusing = Vec::new();
    for node in &plan.nodes {
        let name = node_name(node.store_id);
        if node.state == NodeDeliveryState::Refused {
            refusing.push(name.clone());
        }
        if node.state == NodeDeliveryState::Dropped {
            down.push(name);
        } else if !nodes.iter().any(|it| it.node.as_ref() == Some(&name)) {
            unchecked.push(name);
        }
    }
    let reaches_unknown = reaches_a_group(plan) || !unchecked.is_empty();
    let mut of_full_queues = nodes
        .iter()
        .flat_map(|it| &it.clients)
        .filter_map(verdict_of);
    let reaches_clients = nodes.iter().any(|it| it.full_queues < it.total_clients)
        || of_full_queues.any(verdicts::is_queued);
    let bridges: Vec<_> = nodes.iter().flat_map(|it| &it.bridges).collect();
    let mut steps = vec![subscribers(plan, nodes, &down, &unchecked)];
    if !refusing.is_empty() {
        let text = format!(
            "The queue for {} is full, so the message is refused and reaches no subscriber. Start or remove nodes that are \
             down, or raise limits.disk.",
            refusing.join(", ")
        );
        steps.push(Step::with_delivery_problem("Other nodes", false, text));
        return steps;
    }
    let feeds: Vec<_> = nodes.iter().flat_map(|it| &it.queues_and_streams).collect();
    steps.extend(storing::explain_queues_and_streams(
        &feeds,
        reaches_unknown || reaches_clients || !bridges.is_empty(),
    ));
    let reaches_others = reaches_unknown || reaches_clients || feeds.iter().any(|it| it.stores);
    let passes_queues = reaches_others || !bridges.is_empty();
    steps.extend(explain_subscriber_queues(
        nodes,
        passes_queues,
        !bridges.is_empty(),
    ));
    steps.extend(bridges_step(&bridges, reaches_others));
    // An earlier step that stops the message says more, because it names the queue.
    if plan.is_refused_by_other_node && steps.iter().all(|step| step.passed) {
        let text = "A queue on another node is full, so the message is refused and reaches no subscriber. \
                    `dunlin drops` names the queue.";
        steps.push(Step::with_delivery_problem(
            "Other nodes",
            false,
            text.to_owned(),
        ));
    }
    steps
}

/// Returns what happens to a new message for a client whose queue is full, or `None` if the queue has room.
fn verdict_of(queue: &ClientQueue) -> Option<Verdict> {
    // The other node may have sent a verdict that this one doesn't know.
    let assumed = if queue.connected && !queue.queue_dropping {
        Verdict::Wait
    } else {
        Verdict::DropNew
    };
    verdicts::parse(queue.verdict.as_deref()).or(queue.queue_full.then_some(assumed))
}

/// Appends "on NODE" to the name of a subscriber if the subscriber is on another node.
fn name_with_node(recipients: &Recipients, name: &str) -> String {
    match &recipients.node {
        Some(node) => format!("{name} on {node}"),
        None => name.to_owned(),
    }
}

/// Describes whether bridges and webhooks forward a message. Returns `None` if none of them gets it.
fn bridges_step(bridges: &[&BridgeDelivery], reaches_others: bool) -> Option<Step> {
    let texts: Vec<_> = bridges.iter().map(|it| it.text.as_str()).collect();
    if bridges.iter().all(|it| it.obstacle.is_none()) {
        return (!bridges.is_empty()).then(|| Step::new(BRIDGES_TITLE, true, texts.join(" ")));
    }
    let verdict = |bridge: &BridgeDelivery| verdicts::parse(bridge.verdict.as_deref());
    let is_refused = bridges
        .iter()
        .any(|bridge| verdict(bridge) == Some(Verdict::Refuse));
    let is_forwarded = bridges
        .iter()
        .any(|bridge| match bridge.obstacle.as_deref() {
            Some(QUEUE_FULL) => verdict(bridge).is_some_and(verdicts::is_queued),
            obstacle => obstacle.is_none(),
        });
    let passes = (reaches_others || is_forwarded) && !is_refused;
    Some(Step::with_delivery_problem(
        BRIDGES_TITLE,
        passes,
        texts.join(" "),
    ))
}

/// Lists the subscribers that get a message. The nodes in `down` don't get it, and the subscribers of those in
/// `unchecked` are unknown.
fn subscribers(
    plan: &RoutingPlan,
    nodes: &[Recipients],
    down: &[String],
    unchecked: &[String],
) -> Step {
    const TITLE: &str = "Subscribers";
    let (mut names, mut excluded, mut unlisted) = (Vec::new(), Vec::new(), 0);
    for name in down {
        excluded.push(format!(
            "Clients on {name} do not get the message, because the node is down."
        ));
    }
    for name in unchecked {
        names.push(format!("clients on {name}"));
        excluded.push(format!(
            "Queues and bridges on {name} could not be checked."
        ));
    }
    for node in nodes {
        let bridges = node.bridges.iter().map(|it| (&it.name, &it.obstacle));
        let feeds = node
            .queues_and_streams
            .iter()
            .map(|it| (&it.name, &it.obstacle));
        names.extend(bridges.chain(feeds).map(|(name, obstacle)| match obstacle {
            Some(obstacle) => format!("{} ({obstacle})", name_with_node(node, name)),
            None => name_with_node(node, name),
        }));
    }
    for node in nodes {
        names.extend(
            node.clients
                .iter()
                .map(|it| name_with_node(node, &it.client_id)),
        );
        unlisted += node.total_clients.saturating_sub(node.clients.len());
        for client_id in &node.denied {
            let name = name_with_node(node, client_id);
            excluded.push(format!("{name} may not read this topic."));
        }
    }
    for session in plan.sessions.iter().filter(|it| it.qos.is_none()) {
        let client_id = &session.client_id;
        excluded.push(format!(
            "{client_id} does not get its own message (No Local)."
        ));
    }
    for group in &plan.groups {
        let subscription = &group.subscription;
        if group.target == ShareTarget::Unavailable {
            excluded.push(format!("No member of {subscription} is available."));
        } else {
            names.push(format!("one member of {subscription}"));
        }
    }
    let more = unlisted + names.len().saturating_sub(MAX_NAMED);
    names.truncate(MAX_NAMED);
    let mut sentences = match (names.join(", "), more) {
        _ if names.is_empty() && excluded.is_empty() => {
            vec!["No subscriptions match this topic.".to_owned()]
        }
        _ if names.is_empty() => Vec::new(),
        (names, 0) => vec![format!("Matching subscribers: {names}.")],
        (names, more) => vec![format!(
            "Matching subscribers: {names} and {} more.",
            format_thousands(more as u64)
        )],
    };
    sentences.extend(excluded.into_iter().take(MAX_NAMED));
    let mut bridges = nodes.iter().flat_map(|node| &node.bridges);
    if down.is_empty() && unchecked.is_empty() && bridges.all(|it| it.obstacle.is_none()) {
        Step::new(TITLE, !names.is_empty(), sentences.join(" "))
    } else {
        Step::with_delivery_problem(TITLE, !names.is_empty(), sentences.join(" "))
    }
}

/// Describes whether the queues of the subscribed clients have room, and whether earlier messages in them delay the
/// message. Returns `None` if no known client gets the message. Set `passes` if at least one subscriber accepts the
/// message.
fn explain_subscriber_queues(
    nodes: &[Recipients],
    passes: bool,
    has_bridges: bool,
) -> Option<Step> {
    const TITLE: &str = "Queues";
    let clients = || {
        let nodes = nodes.iter();
        nodes.flat_map(|node| {
            node.clients
                .iter()
                .map(|it| (name_with_node(node, &it.client_id), it))
        })
    };
    let (slowest, queue) = clients().max_by_key(|(_, it)| it.queued_messages)?;
    let having = |verdict| clients().filter(move |(_, queue)| verdict_of(queue) == Some(verdict));
    let limit = |queue: &ClientQueue| queue.limit.as_deref().unwrap_or(QUEUE_LIMITS).to_owned();
    if let Some((first, queue)) = having(Verdict::Refuse).next() {
        let text = format!(
            "The message is refused (0x97), and no subscriber gets it, because the queue of {first} is full ({}).",
            limit(queue)
        );
        return Some(Step::new(TITLE, false, text));
    }
    if let Some((first, queue)) = having(Verdict::Disconnect).next() {
        let text = format!(
            "{first} does not get the message and is disconnected (0x97), because its queue is full ({}).",
            limit(queue)
        );
        return Some(Step::with_delivery_problem(TITLE, passes, text));
    }
    if let Some((first, queue)) = having(Verdict::DropNew).next() {
        let full: usize = nodes.iter().map(|it| it.full_queues).sum();
        let queueing = clients().filter_map(|(_, queue)| verdict_of(queue));
        let queueing = queueing
            .filter(|verdict| verdicts::is_queued(*verdict))
            .count();
        let who = match full.saturating_sub(queueing) {
            0 | 1 => format!("{first} does not get the message because its queue is full"),
            all => format!(
                "{first} and {} more do not get the message because their queues are full",
                format_thousands(all as u64 - 1)
            ),
        };
        return Some(Step::with_delivery_problem(
            TITLE,
            passes,
            format!("{who} ({}).", limit(queue)),
        ));
    }
    if let Some((slow, _)) = having(Verdict::Wait).next() {
        let text = format!("The queue of {slow} is full. {BACK_PRESSURE_TEXT}");
        return Some(Step::with_delivery_problem(TITLE, true, text));
    }
    if let Some((first, queue)) = having(Verdict::DropOldest).next() {
        let text = format!(
            "The queue of {first} is full, and drops its oldest message for this one ({}).",
            limit(queue)
        );
        return Some(Step::with_delivery_problem(TITLE, true, text));
    }
    if let Some((slow, queue)) = clients().find(|(_, it)| it.queue_dropping) {
        let text = format!(
            "{slow} loses messages because its queue keeps filling up ({}).",
            limit(queue)
        );
        return Some(Step::with_delivery_problem(TITLE, true, text));
    }
    if let Some((offline, _)) = clients().find(|(_, it)| !it.connected) {
        let text = format!(
            "{offline} is offline and gets the message after reconnecting, unless it has QoS 0."
        );
        return Some(Step::with_delivery_problem(TITLE, true, text));
    }
    let text = match queue.queued_messages {
        0 if has_bridges => "Delivered immediately to clients.".to_owned(),
        0 => "Delivered immediately.".to_owned(),
        messages => format!(
            "Delayed for {slowest}: {} messages are queued before it.",
            format_thousands(messages as u64)
        ),
    };
    Some(Step::new(TITLE, true, text))
}

/// Checks the delivery of a message to one client. `bridge` is set if the client is a bridge or webhook.
pub fn to_client(
    router: &Router,
    session: &Arc<Session>,
    topic: TopicName<'_>,
    bridge: Option<&BridgeState>,
) -> Vec<Step> {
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
    if let Some(bridge) = bridge {
        let forwarded = bridges_step(&[&to_bridge(bridge, false)], false);
        let matches = Step::new(TITLE, true, text);
        return [matches].into_iter().chain(forwarded).collect();
    }
    let queue = ClientQueueState::read(router, session);
    vec![
        Step::new(TITLE, true, text),
        queue_of_client(&queue, session.is_connected()),
    ]
}

/// Describes whether a message fits into the queue of one client, and when the client gets it.
fn queue_of_client(queue: &ClientQueueState, is_connected: bool) -> Step {
    const TITLE: &str = "Queue";
    let waiting = format_thousands(queue.messages as u64);
    let (percent, setting) = queue.nearest_limit();
    if queue.verdict == Some(Verdict::Wait) {
        let text =
            format!("The queue is full with {waiting} messages ({setting}). {BACK_PRESSURE_TEXT}");
        Step::with_delivery_problem(TITLE, true, text)
    } else if let Some(verdict) = queue.verdict {
        let effect = verdicts::effect(verdict);
        let text = format!("The queue is full with {waiting} messages, and {effect} ({setting}).");
        Step::with_delivery_problem(TITLE, verdicts::is_queued(verdict), text)
    } else if queue.is_dropping() {
        let text = format!(
            "The queue keeps filling up, and then drops new messages ({setting}). Queued: {waiting}. Dropped so far: {}.",
            format_thousands(queue.dropped())
        );
        Step::with_delivery_problem(TITLE, true, text)
    } else if !is_connected {
        let text =
            "The client is offline and gets the message after reconnecting, unless it has QoS 0.";
        Step::with_delivery_problem(TITLE, true, text)
    } else if queue.is_nearly_full() {
        let text =
            format!("The queue is nearly full: {waiting} messages use {percent} % of {setting}.");
        Step::with_delivery_problem(TITLE, true, text)
    } else if queue.messages > 0 {
        let text = format!("Delayed: {waiting} messages are queued before it.");
        Step::new(TITLE, true, text)
    } else {
        Step::new(TITLE, true, "Delivered immediately.")
    }
}

#[cfg(test)]
mod tests;
