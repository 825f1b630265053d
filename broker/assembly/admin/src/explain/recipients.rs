//! Finds the clients, bridges, webhooks, queues and streams that get a message, on this node and on others.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use dunlin_api::explain::{BridgeDelivery, ClientQueue, RECIPIENTS, Recipients};
use dunlin_codec::Qos;
use dunlin_queues::FeedId;
use dunlin_router::admission::{Shortage, Verdict};
use dunlin_router::{
    NodeDeliveryState, Origin, PlannedGroup, PlannedSession, Publication, QueueState, RoutingPlan,
    ShareTarget, group_identifier, is_feed_client_id,
};
use dunlin_text::display::capitalize;
use dunlin_topic::TopicName;
use futures_util::future::join_all;
use tokio::time::timeout;

use super::client::listener_of;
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

/// Reason why a session in a routing plan is no recipient of the message.
enum Exclusion {
    /// The client only watches, through the admin address.
    Dashboard,
    /// The client's connection drops the message, because it has no name for the topic.
    OutsideMountPoint,
    /// The client is offline, and would get the message with QoS 0.
    Skipped,
}

/// Handles `GET recipients`.
pub async fn list(call: &Call) -> Answer<Recipients> {
    let topic = call.text("topic").unwrap_or_default();
    let Ok(topic) = TopicName::new_bounded(topic, usize::MAX) else {
        return Err(reply::bad_request("topic: must be a topic name"));
    };
    let qos = match call.text("qos") {
        Some("0") => Qos::AtMostOnce,
        _ => Qos::AtLeastOnce,
    };
    let message = Publication::from_server(topic, qos, false, PLACEHOLDER_PAYLOAD);
    let plan = call.admin.dispatch.borrow_mut().plan(&message);
    Ok(on_this_node(&call.admin, &message, &plan).await)
}

/// Returns the recipients on this node. `plan` is the routing plan of `message`.
pub async fn on_this_node(
    admin: &Admin,
    message: &Publication<'_>,
    plan: &RoutingPlan,
) -> Recipients {
    let mut found = Recipients::default();
    let mut denied = Vec::from_iter(&plan.denied);
    let mut skipped = Vec::new();
    let mut clients = Vec::new();
    for session in plan.sessions.iter().filter(|it| it.qos.is_some()) {
        match exclusion(admin, session, message.topic) {
            Some(Exclusion::Dashboard) => {}
            Some(Exclusion::OutsideMountPoint) => denied.push(&session.client_id),
            Some(Exclusion::Skipped) => skipped.push(&session.client_id),
            None => clients.push(session),
        }
    }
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
    let denied = denied.iter().take(MAX_LISTED);
    found.denied = denied.map(ToString::to_string).collect();
    let skipped = skipped.iter().take(MAX_LISTED);
    found.offline_qos0 = Some(skipped.map(ToString::to_string).collect());
    let shared = plan
        .groups
        .iter()
        .filter(|group| has_local_taker(admin, message, group));
    found.shared = Some(shared.map(|it| it.subscription.to_string()).collect());
    found
}

fn exclusion(admin: &Admin, planned: &PlannedSession, topic: TopicName<'_>) -> Option<Exclusion> {
    let session = admin.router.session(&planned.client_id)?;
    // The filter `#` below a mount point also matches its parent. For other topics outside, the plan has the denial.
    let is_parent = listener_of(admin, &session).is_some_and(|listener| {
        let mount_point = listener.mount_point_of(&session.client_id);
        mount_point.as_str().strip_suffix('/') == Some(topic.as_str())
    });
    if admin.mqtt_endpoint.serves(&session) {
        Some(Exclusion::Dashboard)
    } else if is_parent {
        Some(Exclusion::OutsideMountPoint)
    } else {
        planned.queue.is_skipped.then_some(Exclusion::Skipped)
    }
}

/// Returns whether a member of a shared subscription on this node can take the message.
fn has_local_taker(admin: &Admin, message: &Publication<'_>, group: &PlannedGroup) -> bool {
    let is_taker = |group: &PlannedGroup| match &group.target {
        ShareTarget::Member(member) => {
            takes(member.queue) && exclusion(admin, member, message.topic).is_none()
        }
        ShareTarget::Node(_) | ShareTarget::Unavailable => false,
    };
    if !matches!(group.target, ShareTarget::Node(_)) {
        return is_taker(group);
    }
    // It is another node's turn, so plan the message as if that node had passed it on to this one.
    let origin = Origin::Node {
        packet_id: None,
        recipients: dunlin_router::Recipients::GroupMember(group_identifier(&group.subscription)),
        number: None,
    };
    let passed_on = Publication { origin, ..*message };
    let plan = admin.dispatch.borrow_mut().plan(&passed_on);
    plan.groups.iter().any(is_taker)
}

/// Returns whether a queue gets the message, at once or after its publisher has waited.
pub fn takes(queue: QueueState) -> bool {
    !queue.is_skipped
        && queue
            .verdict
            .is_none_or(|(verdict, _)| verdicts::is_queued(verdict))
}

/// Returns whether a node has a member of a shared subscription that can take the message.
pub fn serves(node: &Recipients, group: &PlannedGroup) -> bool {
    let mut shared = node.shared.iter().flatten();
    shared.any(|subscription| subscription.as_str() == &*group.subscription)
}

/// Asks the other nodes that may get a message for their recipients. `here` has those of this node.
pub async fn on_other_nodes(
    call: &Call,
    message: &Publication<'_>,
    plan: &RoutingPlan,
    here: &Recipients,
) -> Vec<Recipients> {
    // Nodes of release 0.5.0 don't know the parameter `qos`, so the default isn't sent.
    let qos = (message.qos == Qos::AtMostOnce).then_some(0);
    let request = RECIPIENTS.request().with("topic", message.topic.as_str());
    let request = &NodeRequest::on_behalf_of(&call.caller, request.with_optional("qos", qos));
    let stores = stores_to_ask(&call.admin, message, plan, here);
    let requests = stores.into_iter().map(|(store_id, groups)| async move {
        let reply = request.send_to_store(&call.admin.cluster, store_id);
        let reply = timeout(NODE_TIMEOUT, reply).await.ok().flatten();
        let reply: Option<Recipients> = reply.and_then(|reply| reply.parse());
        let is_silent = reply.is_none();
        let mut found = reply.unwrap_or_default();
        found.node = Some(node_name(&call.admin, store_id));
        found.is_silent = is_silent;
        // Without an answer about them, the node's members are assumed to take the message.
        found.shared.get_or_insert(groups);
        found
    });
    let mut nodes = join_all(requests).await;
    nodes.sort_by(|one, other| one.node.cmp(&other.node));
    nodes
}

/// Returns the session stores on other nodes that may get a message, each with those of its shared subscriptions that
/// no member on this node can serve.
fn stores_to_ask(
    admin: &Admin,
    message: &Publication<'_>,
    plan: &RoutingPlan,
    here: &Recipients,
) -> BTreeMap<u16, Vec<String>> {
    let mut stores: BTreeMap<u16, Vec<String>> = BTreeMap::new();
    for node in &plan.nodes {
        if node.state != NodeDeliveryState::Dropped {
            stores.insert(node.store_id, Vec::new());
        }
    }
    let remote = admin.dispatch.borrow_mut().remote_readers(message);
    for group in plan.groups.iter().filter(|group| !serves(here, group)) {
        let places = remote
            .groups
            .iter()
            .find(|it| it.subscription == group.subscription);
        let mut candidates = places.map(|it| it.stores.clone()).unwrap_or_default();
        candidates.retain(|store_id| remote.responsive.contains(store_id));
        if let ShareTarget::Node(chosen) = &group.target {
            candidates.push(chosen.store_id);
        }
        for store_id in candidates {
            let groups = stores.entry(store_id).or_default();
            groups.push(group.subscription.to_string());
        }
    }
    stores
}

/// Returns the name of the node that serves the session store `store_id`.
pub fn node_name(admin: &Admin, store_id: u16) -> String {
    let name = admin.router.cluster().and_then(|it| it.node_name(store_id));
    name.unwrap_or_else(|| "another node".to_owned())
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
