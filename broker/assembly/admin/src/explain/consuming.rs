//! Checks whether a client gets messages from a declared queue or stream.

use dunlin_api::explain::Step;
use dunlin_codec::Qos;
use dunlin_connection::{EmqxTopic, cause_of_loss};
use dunlin_queues::{Address, Catalog, Definition, FeedId};
use dunlin_text::display::capitalize;
use dunlin_topic::{MountPoint, SubscriptionBuf, TopicName};

use super::client::Client;
use super::permission;
use crate::context::Admin;

const SUBSCRIPTIONS: &str = "Subscriptions";

/// Parses a topic of the form `$queue/NAME[/TOPIC]` or `$stream/NAME[/TOPIC]`, as a client uses it.
pub fn parse(topic: &str) -> Option<Address> {
    let address = Address::parse(&SubscriptionBuf::new(topic).ok()?, &MountPoint::new(""));
    address.filter(|it| !it.is_shared)
}

/// Returns the warning for a `$queue/` or `$stream/` address whose queue or stream is not declared.
pub fn undeclared(id: &FeedId) -> Step {
    let (kind, name) = (id.kind().as_str(), id.name());
    let mut text = format!(
        "No {kind} is called {name}, so this is an ordinary topic. Declare it with `dunlin {kind}s add {name} --topic FILTER`."
    );
    if let Some(family) = EmqxTopic::of_subscription(&id.topic(), true) {
        text = format!("{text} {}.", family.hint);
    }
    Step::with_delivery_problem(&capitalize(kind), true, text)
}

/// Returns a warning if the client subscribes to a queue or stream that doesn't exist.
pub fn undeclared_subscription(admin: &Admin, client: &Client) -> Option<Step> {
    let catalog = admin.feeds.feeds.catalog();
    let mount_point = client.mount_point();
    let subscriptions = admin.router.subscriptions_of(client.session.as_ref()?);
    subscriptions.iter().find_map(|subscription| {
        let address = Address::parse(subscription, &mount_point)?;
        if address.is_shared || address.is_declared(&catalog) {
            return None;
        }
        let mut step = undeclared(&address.id);
        step.text = format!(
            "The client subscribes to {}. {}",
            subscription.as_str(),
            step.text
        );
        Some(step)
    })
}

/// Explains whether the client may consume the queue or stream in `address`, and whether it would receive the topic in
/// `address` from there. `filter` is the text of the address.
pub async fn explain_address(
    admin: &Admin,
    client: &Client,
    filter: &str,
    address: &Address,
    definition: &Definition,
) -> Vec<Step> {
    let (id, catalog) = (&address.id, admin.feeds.feeds.catalog());
    let title = capitalize(id.kind().as_str());
    let mounted = address.filter.as_deref().map(|it| client.mounted(it));
    let topic = (mounted.as_deref()).and_then(|it| TopicName::new_bounded(it, usize::MAX).ok());
    let topics = Vec::from_iter(definition.topics.iter().map(SubscriptionBuf::as_str)).join(", ");
    let declared = match topic.filter(|topic| !definition_matches(definition, *topic)) {
        Some(_) => Step::new(&title, false, format!("The {id} takes only {topics}.")),
        None => Step::new(&title, true, format!("The {id} takes {topics}.")),
    };
    let mut steps = vec![declared, permission_step(client, id).await];
    if let Some(topic) = topic {
        steps.push(permission::explain_receive_permission(client, topic, Qos::AtLeastOnce).await);
    }
    let mut own = subscriptions(admin, client, &catalog).into_iter();
    let found = own.find(|(_, it)| {
        (it.as_ref())
            .is_some_and(|it| it.id == *id && topic.is_none_or(|topic| it.matches(topic.as_str())))
    });
    if let Some((subscription, Some(own))) = found {
        steps.push(subscription_step(admin, client, &subscription, &own));
    } else {
        steps.extend(permission::explain_subscribe_refusal(client, filter, Some(id)).await);
        let text = format!(
            "The client gets messages once it subscribes to {}.",
            id.topic()
        );
        steps.push(Step::with_delivery_problem(SUBSCRIPTIONS, true, text));
    }
    steps
}

/// Explains how the client receives `topic` through a queue or stream. Returns `None` if the client receives the topic
/// through an ordinary subscription, or not at all.
pub async fn explain_topic(
    admin: &Admin,
    client: &Client,
    topic: TopicName<'_>,
) -> Option<Vec<Step>> {
    let (catalog, mut found) = (admin.feeds.feeds.catalog(), None);
    for (subscription, address) in subscriptions(admin, client, &catalog) {
        let is_taken = |it: &Address| {
            catalog
                .get(&it.id)
                .is_some_and(|it| definition_matches(it, topic))
        };
        match address.filter(|it| is_taken(it) && it.matches(topic.as_str())) {
            Some(address) => found = found.or(Some((subscription, address))),
            None if subscription.as_subscription().filter.matches(topic) => return None,
            None => {}
        }
    }
    let (subscription, address) = found?;
    Some(vec![
        permission_step(client, &address.id).await,
        subscription_step(admin, client, &subscription, &address),
    ])
}

/// Returns the subscriptions of a client, each with the declared queue or stream that it names.
fn subscriptions(
    admin: &Admin,
    client: &Client,
    catalog: &Catalog,
) -> Vec<(SubscriptionBuf, Option<Address>)> {
    let mount_point = client.mount_point();
    let all = (client.session.iter()).flat_map(|session| admin.router.subscriptions_of(session));
    let with_address = |subscription| {
        let address = Address::parse(&subscription, &mount_point);
        (
            subscription,
            address.filter(|address| address.is_declared(catalog)),
        )
    };
    all.map(with_address).collect()
}

async fn permission_step(client: &Client, id: &FeedId) -> Step {
    let topic = id.topic();
    let name = TopicName::new(&topic).expect("valid names have no wildcards");
    let step = permission::explain_receive_permission(client, name, Qos::AtMostOnce).await;
    Step {
        title: "Permission to consume".into(),
        text: format!("The client must be allowed to read {topic}. {}", step.text),
        ..step
    }
}

fn subscription_step(
    admin: &Admin,
    client: &Client,
    subscription: &SubscriptionBuf,
    address: &Address,
) -> Step {
    let name = subscription.as_str();
    if let (Some(session), Some(listener)) = (&client.session, &client.listener)
        && let Some(flags) = admin.router.subscription_flags(session, subscription)
    {
        let options = listener.options_of(&session.client_id);
        let catalog = admin.feeds.feeds.catalog();
        let cause = cause_of_loss(&options, &session.client_id, &catalog, address, flags.qos());
        if let Some(cause) = cause {
            let text = format!("The subscription {name} gets no messages: {cause}.");
            return Step::new(SUBSCRIPTIONS, false, text);
        }
    }
    let text = format!("The subscription {name} consumes the {}.", address.id);
    if client.session.as_ref().is_some_and(|it| it.is_connected()) {
        Step::new(SUBSCRIPTIONS, true, text)
    } else {
        let text = format!("{text} The client gets messages only while it is connected.");
        Step::with_delivery_problem(SUBSCRIPTIONS, true, text)
    }
}

fn definition_matches(definition: &Definition, topic: TopicName<'_>) -> bool {
    let mut filters = definition.topics.iter();
    filters.any(|it| it.as_subscription().filter.matches(topic))
}
