//! Checks whether one client gets a message with QoS 1.

use dunlin_api::explain::Step;
use dunlin_codec::Qos;
use dunlin_connection::SUBSCRIBE_DENIED_EVENT;
use dunlin_router::admission::Verdict;
use dunlin_router::{QueueState, Router, Session};
use dunlin_text::display::format_thousands;
use dunlin_topic::{SubscriptionBuf, TopicFilter, TopicName};

use super::client::Client;
use super::delivery::{OFFLINE_TEXT, SKIPPED_TEXT, bridges_step};
use super::recipients::{takes, to_bridge};
use super::{consuming, emqx, permission};
use crate::context::Admin;
use crate::queue_state::{BACK_PRESSURE_TEXT, ClientQueueState};
use crate::{bridge_state, verdicts};

const SUBSCRIPTIONS: &str = "Subscriptions";
const MESSAGE_QOS: Qos = Qos::AtLeastOnce;

/// Subscription that matches the topic, and what it does with the message.
struct Match {
    subscription: SubscriptionBuf,
    is_shared: bool,
    /// QoS with which the client gets the message.
    qos: Qos,
    queue: QueueState,
}

/// Explains whether the client would receive a message. `topic` is the name that the client uses.
pub async fn steps(admin: &Admin, client: &Client, topic: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    if let Some(address) = consuming::parse(topic) {
        match admin.feeds.feeds.catalog().get(&address.id) {
            Some(definition) => {
                return consuming::explain_address(admin, client, topic, &address, definition)
                    .await;
            }
            None => steps.push(consuming::undeclared(&address.id)),
        }
    } else {
        steps.extend(consuming::undeclared_subscription(admin, client));
        steps.extend(emqx::warn_subscriber(admin, client, topic));
    }
    let mounted = client.mounted(topic);
    let Ok(name) = TopicName::new_bounded(&mounted, usize::MAX) else {
        let text = "The topic name is too long with the listener's mount point.";
        return vec![Step::new("Topic", false, text)];
    };
    if let Some(through_feed) = consuming::explain_topic(admin, client, name).await {
        steps.push(permission::explain_receive_permission(client, name, MESSAGE_QOS).await);
        steps.extend(through_feed);
    } else if let Some(session) = &client.session
        && let Some(found) = best_match(&admin.router, session, name)
    {
        steps.push(permission::explain_receive_permission(client, name, found.qos).await);
        steps.extend(delivery_steps(admin, session, &found));
    } else {
        steps.extend(permission::explain_subscribe_refusal(client, topic, None).await);
        steps.push(permission::explain_receive_permission(client, name, MESSAGE_QOS).await);
        let mut step = missing_subscription(&admin.router, client);
        step.text
            .extend(recent_refusal(&admin.router, client, name));
        steps.push(step);
    }
    steps
}

/// Returns the matching subscription through which the client is most certain to get the message.
fn best_match(router: &Router, session: &Session, topic: TopicName<'_>) -> Option<Match> {
    let mut all = router.subscriptions_of(session);
    all.retain(|it| it.as_subscription().filter.matches(topic));
    let matches = all.into_iter().filter_map(|subscription| {
        let flags = router.subscription_flags(session, &subscription)?;
        let qos = flags.delivery_qos(MESSAGE_QOS);
        let is_shared = subscription.as_subscription().share.is_some();
        Some(Match {
            subscription,
            is_shared,
            qos,
            queue: QueueState::new(router, session, (topic.as_str(), MESSAGE_QOS), qos),
        })
    });
    matches.max_by_key(|it| (takes(it.queue), !it.is_shared, it.qos))
}

fn missing_subscription(router: &Router, client: &Client) -> Step {
    let Some(session) = &client.session else {
        let text = "Not checked. The client gets the message only if it connects and subscribes to the topic first.";
        return Step::with_delivery_problem(SUBSCRIPTIONS, true, text);
    };
    let text = match &router.subscriptions_of(session)[..] {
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
    Step::new(SUBSCRIPTIONS, false, text)
}

/// Returns a sentence about a subscription that would have matched the topic, if the access rules have refused one.
fn recent_refusal(router: &Router, client: &Client, topic: TopicName<'_>) -> Option<String> {
    let records = router.metrics().incidents().recent(0);
    records.iter().find_map(|record| {
        let incident = &record.incident;
        let filter = incident.topic.as_deref()?;
        let is_relevant = incident.event == SUBSCRIBE_DENIED_EVENT
            && incident.client_id.as_deref() == Some(client.principal.client_id())
            && TopicFilter::new_bounded(filter, usize::MAX).is_ok_and(|it| it.matches(topic));
        let cause = &incident.cause;
        is_relevant.then(|| format!(" Its subscription to {filter} was refused: {cause}."))
    })
}

fn delivery_steps(admin: &Admin, session: &Session, found: &Match) -> Vec<Step> {
    let name = found.subscription.as_str();
    let mut steps = vec![if found.is_shared {
        let text =
            format!("{name} matches, but each message goes to only one member of the group.");
        Step::with_delivery_problem(SUBSCRIPTIONS, true, text)
    } else {
        Step::new(
            SUBSCRIPTIONS,
            true,
            format!("The subscription {name} matches."),
        )
    }];
    let bridges = bridge_state::all(admin);
    let bridge = bridges
        .iter()
        .find(|it| it.client_id() == *session.client_id);
    if let Some(bridge) = bridge {
        let delivery = to_bridge(bridge, found.qos == Qos::AtMostOnce);
        steps.extend(bridges_step(&[&delivery], false));
    } else {
        let queue = ClientQueueState::read(&admin.router, session);
        steps.push(queue_step(&queue, found.queue));
    }
    steps
}

/// Describes whether a message fits into the queue of one client, and when the client gets it.
fn queue_step(queue: &ClientQueueState, planned: QueueState) -> Step {
    const TITLE: &str = "Queue";
    let verdict = planned.verdict.map(|(verdict, _)| verdict);
    let waiting = format_thousands(queue.messages as u64);
    let (percent, setting) = queue.nearest_limit();
    if planned.is_skipped {
        Step::new(TITLE, false, format!("The client {SKIPPED_TEXT}"))
    } else if verdict == Some(Verdict::Wait) {
        let text =
            format!("The queue is full with {waiting} messages ({setting}). {BACK_PRESSURE_TEXT}");
        Step::with_delivery_problem(TITLE, true, text)
    } else if let Some(verdict) = verdict {
        let effect = verdicts::effect(verdict);
        let text = format!("The queue is full with {waiting} messages, and {effect} ({setting}).");
        Step::with_delivery_problem(TITLE, verdicts::is_queued(verdict), text)
    } else if queue.is_dropping() {
        let text = format!(
            "The queue keeps filling up, and then drops new messages ({setting}). Queued: {waiting}. Dropped so far: {}.",
            format_thousands(queue.dropped())
        );
        Step::with_delivery_problem(TITLE, true, text)
    } else if !planned.is_connected {
        Step::with_delivery_problem(TITLE, true, format!("The client {OFFLINE_TEXT}"))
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
