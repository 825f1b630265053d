//! `explain`: checks step by step whether a message would be delivered, without publishing it.
//!
//! The steps are the values with which the broker decides about real messages:
//!
//! ```text
//!  publish   client ─▶ permission                           ─▶ delivery
//!                      check_publish of dunlin-connection      Dispatch::plan of dunlin-router
//!  receive   client ─▶ permission                           ─▶ receiving
//!                      check_subscribe, AccessPolicy           QueueState of dunlin-router
//! ```
//!
//! Other nodes that get the message list their subscribers, queues and bridges in reply to `GET recipients`.

mod client;
mod consuming;
mod delivery;
mod emqx;
mod permission;
mod receiving;
pub mod recipients;
mod storing;

use dunlin_api::explain::{Explanation, Step};
use dunlin_codec::Qos;
use dunlin_router::Publication;
use dunlin_topic::TopicName;

use crate::bridge_state;
use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::{self, Answer};
use crate::peers::replies::{NodeReplies, NodeReply};
use client::Client;
use recipients::PLACEHOLDER_PAYLOAD;

pub async fn explain(call: &Call) -> Answer<Explanation> {
    let (Some(client_id), Some(topic)) = (call.text("client"), call.text("topic")) else {
        return Err(reply::bad_request("client and topic are required"));
    };
    let receives = call.text("action") == Some("receive");
    let found = match (call.text("user"), call.text("listener")) {
        (None, None) => client::find(&call.admin, client_id).await,
        (user, listener) => client::hypothetical_client(&call.admin, client_id, user, listener),
    };
    let is_assumed = found
        .as_ref()
        .is_ok_and(|(client, _)| client.session.is_none());
    let steps = match found {
        Ok((client, known)) => {
            let topic = if call.flag("mounted") == Some(true) {
                client.mount_point().strip_prefix(topic)
            } else {
                topic
            };
            let bridge = failing_bridge(&call.admin, client_id).await;
            let mut first = bridge.unwrap_or(known);
            let mounted = client.mounted(topic);
            if mounted != topic {
                first.text += &format!(" Its topic {topic} is {mounted} in the broker.");
            }
            let mut steps = vec![first];
            steps.extend(if receives {
                receiving::steps(&call.admin, &client, topic).await
            } else {
                publish_steps(call, &client, topic).await
            });
            steps
        }
        Err(unknown) => vec![unknown],
    };
    let stops_at = steps.iter().position(|step| !step.passed);
    Ok(Explanation {
        arrives: stops_at.is_none(),
        stops_at,
        assumed: Some(is_assumed),
        steps,
        ..Explanation::default()
    })
}

/// Describes a client that is a bridge or webhook whose remote system is down. Its session in this broker is connected
/// nevertheless. Returns `None` for all other clients.
async fn failing_bridge(admin: &Admin, client_id: &str) -> Option<Step> {
    let bridges = bridge_state::all(admin);
    let bridge = bridges
        .iter()
        .find(|it| it.client_id() == client_id && it.is_down() && it.is_failing_or_busy())?;
    let (stats, state) = (&bridge.stats, bridge.down_text());
    let text = format!(
        "This is the {} \"{}\", which is {state}.",
        stats.kind, stats.name
    );
    Some(Step::with_delivery_problem("Client", true, text))
}

/// Explains what would happen to a message that the client publishes. The message has QoS 1 if the client's listener
/// allows it, and is not retained.
async fn publish_steps(call: &Call, client: &Client, topic: &str) -> Vec<Step> {
    let admin = &call.admin;
    let qos = client.listener.as_ref().map_or(Qos::AtLeastOnce, |it| {
        it.options.load().maximum_qos.min(Qos::AtLeastOnce)
    });
    let is_storage_low = admin.router.is_storage_low();
    let mut steps =
        permission::explain_publish_permission(client, topic, qos, is_storage_low).await;
    steps.extend(permission::explain_tenant_quota_refusal(
        &admin.router,
        client,
        qos,
    ));
    steps.extend(emqx::warn_publisher(admin, client, topic));
    let topic = client.mounted(topic);
    // The access check has already explained an invalid topic.
    if let Ok(topic) = TopicName::new_bounded(&topic, usize::MAX) {
        let mut message = Publication::from_server(topic, qos, false, PLACEHOLDER_PAYLOAD);
        if let Some(session) = &client.session {
            message.publisher = session.id;
        }
        let plan = admin.dispatch.borrow_mut().plan(&message);
        let here = recipients::on_this_node(admin, &message, &plan).await;
        let mut nodes = recipients::on_other_nodes(call, &message, &plan, &here).await;
        nodes.insert(0, here);
        let node_name = |store_id| recipients::node_name(admin, store_id);
        steps.extend(delivery::steps(&plan, &nodes, node_name));
    }
    steps
}

/// Returns the reply of the node that has the client's session. If no node has the session, prefers the reply of a node
/// that knows the client's names, and then of one that recently refused the client.
pub fn best_reply(answers: NodeReplies) -> Answer<Explanation> {
    let is_known = |it: &Explanation| it.steps.first().is_some_and(|step| step.passed);
    // `assumed` is `Some(false)` if the node has explained the client's real session, and not a hypothetical client.
    let has_session = |it: &Explanation| is_known(it) && it.assumed == Some(false);
    // If no node knows the client, the reply with the longest text is chosen. It comes from a node that has refused the
    // client, if there is one, because that node adds the reason for the refusal.
    let length = |it: &Explanation| it.steps.first().map(|step| step.text.len());
    let all = || answers.replies.iter().filter_map(NodeReply::parse);
    let best = all().find(has_session).or_else(|| all().find(is_known));
    let Some(mut best) = best.or_else(|| all().max_by_key(length)) else {
        let error = answers.replies.last().and_then(NodeReply::error);
        return Err(error.map_or_else(|| answers.first_success(), |it| reply::bad_request(&it)));
    };
    let failed = answers.replies.iter().filter(|it| !it.status.is_success());
    let mut missing = answers.missing;
    missing.extend(failed.map(|it| it.node.clone()));
    if best.stops_at == Some(0)
        && !missing.is_empty()
        && let Some(step) = best.steps.first_mut()
    {
        step.text = format!(
            "The client may have a session on {}. The other nodes say: {}",
            missing.join(", "),
            step.text
        );
    }
    best.missing = Some(missing);
    Ok(best)
}
