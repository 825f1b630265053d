//! Finds the clients, bridges, webhooks, queues and streams that get a message, on this node and on others.

use std::cmp::Reverse;
use std::time::Duration;

use dunlin_api::explain::{BridgeDelivery, ClientQueue, RECIPIENTS, Recipients};
use dunlin_codec::Qos;
use dunlin_queues::FeedId;
use dunlin_router::admission::{Shortage, Verdict};
use dunlin_router::{
    NodeDeliveryState, PlannedSession, Publication, RoutingPlan, ShareTarget, is_feed_client_id,
};
use dunlin_text::display::capitalize;
use dunlin_topic::TopicName;
use futures_util::future::join_all;
use tokio::time::timeout;

use super::storing;
use crate::bridge_state::{self, BridgeState};
use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::{self, Answer};
use crate::peers::request::NodeRequest;
use crate::{queue_state, verdicts};

/// Payload of the message that is explained. The content doesn't matter, but an empty payload would clear the retained
/// message.
pub const PLACEHOLDER_PAYLOAD: &[u8] = b"?";
/// Value of the field `obstacle` for a bridge that works, but has no room in its queue.
pub const QUEUE_FULL: &str = "queue full";
/// Settings that limit the queue of a client.
pub const QUEUE_LIMITS: &str = "limits.queued_messages, limits.queued_bytes";
/// Maximum number of clients that a node lists by name.
const MAX_LISTED: usize = 20;
/// Time limit for another node's list of recipients. Shorter than the time limit for the whole explanation, which may
/// itself have been requested by another node.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// Handles `GET recipients`.
pub async fn list(call: &Call) -> Answer<Recipients> {
    let topic = call.text("topic").unwrap_or_default();
    let Ok(topic) = TopicName::new_bounded(topic, usize::MAX) else {
        return Err(reply::bad_request("topic: must be a topic name"));
    };
    let message = Publication::from_server(topic, Qos::AtLeastOnce, false, PLACEHOLDER_PAYLOAD);
    let plan = call.admin.dispatch.borrow_mut().plan(&message);
    Ok(on_this_node(&call.admin, &plan).await)
}

/// Returns the recipients in a routing plan of this node.
pub async fn on_this_node(admin: &Admin, plan: &RoutingPlan) -> Recipients {
    let mut found = Recipients::default();
    let mut clients: Vec<_> = plan.sessions.iter().filter(|it| it.qos.is_some()).collect();
    for bridge in &bridge_state::all(admin) {
        let client_id = bridge.client_id();
        if let Some(at) = clients.iter().position(|it| *it.client_id == client_id) {
            let takes_qos_0 = clients.remove(at).qos == Some(Qos::AtMostOnce);
            found.bridges.push(to_bridge(bridge, takes_qos_0));
        }
    }
    let feeds = clients
        .iter()
        .filter_map(|it| Some((FeedId::from_client_id(&it.client_id)?, it.queue)));
    let mut feeds = Vec::from_iter(feeds);
    feeds.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    found.queues_and_streams = storing::deliveries(admin, &feeds).await;
    clients.retain(|it| !is_feed_client_id(&it.client_id));
    found.total_clients = clients.len();
    found.full_queues = clients.iter().filter(|it| it.queue.is_full).count();
    let is_dropping = |it: &PlannedSession| {
        let drops = || admin.router.queue_drops(&it.client_id);
        it.queue.messages > 0 && drops().as_ref().is_some_and(queue_state::is_recent)
    };
    clients.sort_by_cached_key(|it| {
        let queue = it.queue;
        Reverse((
            // Clients whose full queue refuses or delays the message affect all subscribers, so list them first.
            matches!(queue.verdict, Some((Verdict::Refuse, _))),
            matches!(queue.verdict, Some((Verdict::Wait, _))),
            queue.is_full,
            is_dropping(it),
            !queue.is_connected,
            queue.messages,
        ))
    });
    let listed = clients.iter().take(MAX_LISTED).map(|it| ClientQueue {
        client_id: it.client_id.to_string(),
        connected: it.queue.is_connected,
        queue_full: it.queue.is_full,
        queue_dropping: is_dropping(it),
        queued_messages: admin.router.pending_messages(&it.client_id),
        verdict: it
            .queue
            .verdict
            .and_then(|(verdict, _)| verdicts::name(verdict)),
        limit: match (it.queue.verdict, admin.router.queue_drops(&it.client_id)) {
            (Some((_, Shortage::DiskBudget)), _) => Some("limits.disk".into()),
            (Some((_, Shortage::Memory)), _) => Some("limits.memory".into()),
            (Some(_), _) => Some(QUEUE_LIMITS.into()),
            (None, drops) => drops
                .filter(queue_state::is_for_disk_budget)
                .map(|_| "limits.disk".into()),
        },
    });
    found.clients = listed.collect();
    let denied = plan.denied.iter().take(MAX_LISTED);
    found.denied = denied.map(ToString::to_string).collect();
    found
}

/// Asks the other nodes that get a message for their recipients. Nodes that don't reply are left out.
pub async fn on_other_nodes(call: &Call, plan: &RoutingPlan, topic: &str) -> Vec<Recipients> {
    let request = RECIPIENTS.request().with("topic", topic);
    let request = &NodeRequest::on_behalf_of(&call.caller, request);
    let nodes = plan.nodes.iter();
    let reachable = nodes.filter(|node| node.state != NodeDeliveryState::Dropped);
    let requests = reachable.map(|node| async move {
        let reply = request.send_to_store(&call.admin.cluster, node.store_id);
        let found: Recipients = timeout(NODE_TIMEOUT, reply).await.ok()??.parse()?;
        let node = Some(node_name(&call.admin, node.store_id));
        Some(Recipients { node, ..found })
    });
    let mut nodes: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
    nodes.retain(|it| {
        it.total_clients + it.bridges.len() + it.queues_and_streams.len() + it.denied.len() > 0
    });
    nodes.sort_by(|one, other| one.node.cmp(&other.node));
    nodes
}

/// Returns the name of the node that serves the session store `store_id`.
pub fn node_name(admin: &Admin, store_id: u16) -> String {
    let name = admin.router.cluster().and_then(|it| it.node_name(store_id));
    name.unwrap_or_else(|| "another node".to_owned())
}

/// Returns whether a shared subscription has a member that gets the message.
pub fn reaches_a_group(plan: &RoutingPlan) -> bool {
    let mut groups = plan.groups.iter();
    groups.any(|group| group.target != ShareTarget::Unavailable)
}

/// Describes the delivery to a bridge or webhook. `is_qos_0` is set if it gets the message with QoS 0.
pub fn to_bridge(bridge: &BridgeState, is_qos_0: bool) -> BridgeDelivery {
    let stats = &bridge.stats;
    let name = format!("{} {}", stats.kind, stats.name);
    let subject = format!("{} \"{}\"", capitalize(stats.kind), stats.name);
    let (obstacle, text) = if bridge.is_down() {
        let error = stats.status.last_error.as_ref();
        let error = error.map_or(String::new(), |error| format!(" Last error: {error}."));
        let effect = if is_qos_0 && bridge.is_mqtt() {
            "It gets this topic with QoS 0, so the message is dropped.".to_owned()
        } else {
            bridge.effect_text()
        };
        let state = bridge.down_text();
        let text = format!("{subject} is {state}. {effect}{error}");
        (Some(state), text)
    } else if bridge.is_queue_full {
        let text = format!("{subject} is too slow. {}", bridge.effect_text());
        (Some(QUEUE_FULL), text)
    } else {
        let (address, queue) = (&stats.address, bridge.queue_text());
        let text = format!("{subject} forwards the message to {address}. Queued: {queue}.");
        (None, text)
    };
    BridgeDelivery {
        name,
        obstacle: obstacle.map(Into::into),
        text,
        verdict: bridge.verdict.and_then(verdicts::name),
    }
}
