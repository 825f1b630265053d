//! Describes which subscribers get a message, whether their queues have room, and whether bridges forward it.

use dunlin_api::explain::{BridgeDelivery, ClientQueue, Recipients, Step};
use dunlin_router::admission::Verdict;
use dunlin_router::{NodeDeliveryState, PlannedGroup, RoutingPlan, ShareTarget};
use dunlin_text::display::format_thousands;

use super::recipients::{QUEUE_FULL, QUEUE_LIMITS, serves};
use super::storing;
use crate::queue_state::BACK_PRESSURE_TEXT;
use crate::verdicts;

/// Maximum number of subscribers listed by name.
const MAX_NAMED: usize = 5;
const BRIDGES_TITLE: &str = "Bridges and webhooks";
/// End of a sentence about an offline client whose queue takes the message.
pub const OFFLINE_TEXT: &str = "is offline and gets the message after reconnecting. Messages with QoS 0 wait only with \
                                sessions.queue_qos0.";
/// End of a sentence about an offline client whose queue doesn't take the message.
pub const SKIPPED_TEXT: &str = "is offline and misses the message, because it would get it with QoS 0 \
                                (sessions.queue_qos0).";

/// Returns the steps from routing to delivery. `nodes` contains the recipients on this node and on the other nodes that
/// were asked. `node_name` returns the name of the node with a session store.
pub fn steps(
    plan: &RoutingPlan,
    nodes: &[Recipients],
    node_name: impl Fn(u16) -> String,
) -> Vec<Step> {
    let names_of = |state: NodeDeliveryState| -> Vec<String> {
        let found = plan.nodes.iter().filter(|node| node.state == state);
        found.map(|node| node_name(node.store_id)).collect()
    };
    let down = names_of(NodeDeliveryState::Dropped);
    let refusing = names_of(NodeDeliveryState::Refused);
    let reaches_unknown = nodes.iter().any(|it| it.is_silent)
        || plan.groups.iter().any(|group| is_served(group, nodes));
    let mut of_full_queues = nodes
        .iter()
        .flat_map(|it| &it.clients)
        .filter_map(verdict_of);
    let reaches_clients = nodes.iter().any(|it| it.full_queues < it.total_clients)
        || of_full_queues.any(verdicts::is_queued);
    let bridges: Vec<_> = nodes.iter().flat_map(|it| &it.bridges).collect();
    let mut steps = vec![subscribers(plan, nodes, &down)];
    if !refusing.is_empty() {
        let text = format!(
            "The queue for {} is full, so the message is refused and reaches no subscriber. Start or remove nodes that are \
             down, or raise limits.disk.",
            refusing.join(", ")
        );
        steps.push(Step::with_delivery_problem("Other nodes", false, text));
        return steps;
    }
    if let Some(group) = plan.groups.iter().find(|group| refuses(group, nodes)) {
        let text = format!(
            "The message is refused (0x97), and no subscriber gets it, because the queues of all members of {} are full.",
            group.subscription
        );
        steps.push(Step::new("Queues", false, text));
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

/// Returns whether a member of a shared subscription on any node can take the message.
fn is_served(group: &PlannedGroup, nodes: &[Recipients]) -> bool {
    nodes.iter().any(|node| serves(node, group))
}

/// Returns whether a shared subscription makes the broker refuse the message, because its members have no room.
fn refuses(group: &PlannedGroup, nodes: &[Recipients]) -> bool {
    let ShareTarget::Member(member) = &group.target else {
        return false;
    };
    matches!(member.queue.verdict, Some((Verdict::Refuse, _))) && !is_served(group, nodes)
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
pub fn bridges_step(bridges: &[&BridgeDelivery], reaches_others: bool) -> Option<Step> {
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

/// Lists the subscribers that get a message. The nodes in `down` don't get it.
fn subscribers(plan: &RoutingPlan, nodes: &[Recipients], down: &[String]) -> Step {
    const TITLE: &str = "Subscribers";
    let (mut names, mut excluded, mut unlisted) = (Vec::new(), Vec::new(), 0);
    for name in down {
        excluded.push(format!(
            "Clients on {name} do not get the message, because the node is down."
        ));
    }
    let silent = nodes.iter().filter(|node| node.is_silent);
    for name in silent.filter_map(|node| node.node.as_ref()) {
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
        for client_id in node.offline_qos0.iter().flatten() {
            let name = name_with_node(node, client_id);
            excluded.push(format!("{name} {SKIPPED_TEXT}"));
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
        if is_served(group, nodes) {
            names.push(format!("one member of {subscription}"));
        } else {
            excluded.push(format!(
                "No member of {subscription} can take the message: they may not read it, or are offline or full."
            ));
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
    let has_problem = |node: &Recipients| {
        node.is_silent
            || node
                .offline_qos0
                .as_ref()
                .is_some_and(|ids| !ids.is_empty())
            || node.bridges.iter().any(|it| it.obstacle.is_some())
    };
    if down.is_empty() && !nodes.iter().any(has_problem) {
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
        let text = format!("{offline} {OFFLINE_TEXT}");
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

#[cfg(test)]
mod tests;
