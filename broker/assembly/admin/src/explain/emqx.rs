//! Warnings about topics that have a special meaning only in EMQX.

use dunlin_api::explain::Step;
use dunlin_codec::Qos;
use dunlin_connection::EmqxTopic;
use dunlin_router::Publication;
use dunlin_topic::TopicName;

use super::client::Client;
use super::consuming;
use super::recipients::PLACEHOLDER_PAYLOAD;
use crate::context::Admin;

const TITLE: &str = "EMQX topic";

/// Returns warnings if EMQX would treat the client's message on `topic` specially, or deliver it to subscribers that
/// don't get it here.
pub fn warn_publisher(admin: &Admin, client: &Client, topic: &str) -> Vec<Step> {
    if let Some(family) = EmqxTopic::of_message(topic) {
        let is_unused = count_recipients(admin, client, topic) == 0;
        return Vec::from_iter(is_unused.then(|| warning("", family)));
    }
    // Wildcards above the client's mount point match every prefix. This topic shows how many such recipients there are.
    let with_any_prefix = count_recipients(admin, client, &format!("$unused/{topic}"));
    let catalog = admin.feeds.feeds.catalog();
    let warn = |prefix| {
        let prefixed = format!("{prefix}{topic}");
        if count_recipients(admin, client, &prefixed) <= with_any_prefix {
            return None;
        }
        let problem = format!("Subscribers of {prefixed} do not get the message. ");
        match consuming::parse(&prefixed) {
            Some(address) if address.is_declared(&catalog) => None,
            Some(address) => {
                let mut step = consuming::undeclared(&address.id);
                step.text.insert_str(0, &problem);
                Some(step)
            }
            None => Some(warning(&problem, find(client, &prefixed)?)),
        }
    };
    let prefixes = EmqxTopic::SUBSCRIPTION_PREFIXES.into_iter();
    prefixes.filter_map(warn).collect()
}

/// Returns a warning if `topic`, or else one of the client's subscriptions, only works in EMQX.
pub fn warn_subscriber(admin: &Admin, client: &Client, topic: &str) -> Option<Step> {
    if let Some(family) = find(client, topic) {
        return Some(warning("", family));
    }
    let mount_point = client.mount_point();
    let subscriptions = admin.router.subscriptions_of(client.session.as_ref()?);
    subscriptions.iter().find_map(|subscription| {
        let filter = mount_point.strip_prefix(subscription.as_subscription().filter.as_str());
        // The addresses of queues and streams have their own steps.
        if consuming::parse(filter).is_some() {
            return None;
        }
        let family = find(client, filter)?;
        Some(warning(
            &format!("The client subscribes to {filter}. "),
            family,
        ))
    })
}

fn find(client: &Client, filter: &str) -> Option<EmqxTopic> {
    // Without a listener, the setting is unknown, so there is no advice about it.
    let listener = client.listener.as_ref();
    let has_events = listener.is_none_or(|listener| !listener.limits.load().are_events_disabled);
    EmqxTopic::of_subscription(filter, has_events)
}

fn warning(problem: &str, family: EmqxTopic) -> Step {
    let text = format!("{problem}{}.", family.hint);
    Step::with_delivery_problem(TITLE, true, text)
}

/// Returns the number of sessions, groups and other nodes that subscribe to a topic of the client.
fn count_recipients(admin: &Admin, client: &Client, topic: &str) -> usize {
    let topic = client.mounted(topic);
    let Ok(name) = TopicName::new_bounded(&topic, usize::MAX) else {
        return 0;
    };
    let message = Publication::from_server(name, Qos::AtLeastOnce, false, PLACEHOLDER_PAYLOAD);
    let plan = admin.dispatch.borrow_mut().plan(&message);
    plan.sessions.len() + plan.denied.len() + plan.groups.len() + plan.nodes.len()
}
