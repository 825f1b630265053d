//! `explain`: checks step by step whether a message would be delivered, without publishing it.
//!
//! For a published message, the steps are the values with which the broker decides about real messages:
//!
//! ```text
//!  client ─▶ permission                         ─▶ delivery
//!            check_publish of dunlin-connection    Dispatch::plan of dunlin-router
//! ```
//!
//! Other nodes that get the message list their subscribers, queues and bridges in reply to `GET recipients`.

mod client;
mod consuming;
mod delivery;
mod emqx;
mod permission;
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
            let mut steps = vec![
                failing_bridge(&call.admin, client_id)
                    .await
                    .unwrap_or(known),
            ];
            steps.extend(if receives {
                explain_receiving(&call.admin, &client, topic).await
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
        let mut nodes = vec![recipients::on_this_node(admin, &plan).await];
        nodes.extend(recipients::on_other_nodes(call, &plan, topic.as_str()).await);
        let node_name = |store_id| recipients::node_name(admin, store_id);
        steps.extend(delivery::steps(&plan, &nodes, node_name));
    }
    steps
}

/// Explains whether the client would receive a message on this topic.
async fn explain_receiving(admin: &Admin, client: &Client, topic: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    if let Some(address) = consuming::parse(topic) {
        match admin.feeds.feeds.catalog().get(&address.id) {
            Some(definition) => {
                return consuming::explain_address(admin, client, &address, definition).await;
            }
            None => steps.push(consuming::undeclared(&address.id)),
        }
    } else {
        steps.extend(consuming::undeclared_subscription(admin, client));
        steps.extend(emqx::warn_subscriber(admin, client, topic));
    }
    let topic = client.mounted(topic);
    let Ok(topic) = TopicName::new_bounded(&topic, usize::MAX) else {
        let text = "The topic name is too long with the listener's mount point.";
        return vec![Step::new("Topic", false, text)];
    };
    steps.push(permission::explain_receive_permission(client, topic).await);
    if let Some(through_feed) = consuming::explain_topic(admin, client, topic).await {
        steps.extend(through_feed);
        return steps;
    }
    let Some(session) = &client.session else {
        let text = "Not checked. The client gets the message only if it connects and subscribes to the topic first.";
        steps.push(Step::with_delivery_problem("Subscriptions", true, text));
        return steps;
    };
    let bridges = bridge_state::all(admin);
    let bridge = bridges
        .iter()
        .find(|it| it.client_id() == *session.client_id);
    steps.extend(delivery::to_client(&admin.router, session, topic, bridge));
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
    let Some(best) = best.or_else(|| all().max_by_key(length)) else {
        let error = answers.replies.last().and_then(NodeReply::error);
        return Err(error.map_or_else(|| answers.first_success(), |it| reply::bad_request(&it)));
    };
    let missing = Some(answers.missing);
    Ok(Explanation { missing, ..best })
}
