//! Filter plugins, which change or drop messages before they are published.

use dunlin_auth::{
    AccessPolicy, DerivedMessage, FilterOutcome, Principal, PublishFilter, PublishedMessage,
    Replacement,
};
use dunlin_codec::{Properties, PropertiesBuf, Property, Publish};
use dunlin_topic::{MountPoint, TopicName};

use crate::client::publish_refusal::{PublishRefusal, RefusedMessage};

/// Parts of a published message that filter plugins have replaced, and the messages that they have derived from it.
#[derive(Default)]
pub(crate) struct MessageChanges {
    pub topic: Option<String>,
    /// Index, in the list of filter plugins, of the plugin that has replaced the message's `topic`.
    pub topic_filter: usize,
    /// Position of the last filter plugin that has changed the message.
    pub last_filter: usize,
    pub payload: Option<Vec<u8>>,
    pub properties: Option<PropertiesBuf>,
    pub derived: Vec<DerivedMessage>,
}

/// Passes a message from a client to the filter plugins, in order. Returns `None` if no plugin has changed the message.
pub(crate) fn apply(
    access: &AccessPolicy,
    principal: &Principal,
    mount_point: &MountPoint,
    topic: TopicName<'_>,
    publish: &Publish<'_>,
    is_will: bool,
) -> Result<Option<MessageChanges>, RefusedMessage> {
    let mut changed: Option<MessageChanges> = None;
    for (position, filter) in access.filters().iter().enumerate() {
        let current = changed.as_ref();
        let payload = current.and_then(|changed| changed.payload.as_deref());
        let properties = current.and_then(|changed| changed.properties.as_ref());
        let name =
            current.and_then(|changed| Some((changed.topic.as_deref()?, changed.topic_filter)));
        let topic = match name {
            Some((name, by)) => TopicName::new_bounded(name, usize::MAX)
                .map_err(|_| PublishRefusal::FilterFailed(by))?,
            None => topic,
        };
        let message = PublishedMessage {
            topic: visible_topic(&**filter, mount_point, topic),
            mounted_topic: topic.as_str(),
            payload: payload.unwrap_or(publish.payload),
            qos: publish.qos,
            retain: publish.retain,
            properties: properties.map_or(publish.properties, PropertiesBuf::as_properties),
        };
        if !filter.applies_to(message.topic) {
            continue;
        }
        match filter.on_publish(principal, &message) {
            FilterOutcome::Pass => {}
            FilterOutcome::Drop(reason) => {
                tracing::debug!(
                    plugin = filter.name(),
                    client_id = principal.client_id(),
                    topic = message.topic.as_str(),
                    reason,
                    "message dropped by a filter plugin"
                );
                let refusal = if filter.checks_payloads() {
                    PublishRefusal::InvalidPayload(position)
                } else {
                    PublishRefusal::Filtered(position)
                };
                return Err(RefusedMessage {
                    refusal,
                    plugin_reason: reason,
                });
            }
            FilterOutcome::Unavailable
                if is_will && filter.passes_will_on_failure(message.topic) => {}
            FilterOutcome::Unavailable => return Err(PublishRefusal::FilterFailed(position).into()),
            FilterOutcome::Replace(mut replacement) => {
                if sees_client_topics(&**filter, mount_point)
                    && let Some(topic) = &mut replacement.topic
                {
                    *topic = mount_point.add_prefix(topic).into_owned();
                }
                let properties = replace_properties(message.properties, &replacement);
                let changed = changed.get_or_insert_default();
                let properties = properties.map_err(|()| PublishRefusal::FilterFailed(position))?;
                changed.properties = properties.or(changed.properties.take());
                changed.last_filter = position;
                if replacement.topic.is_some() {
                    changed.topic_filter = position;
                }
                changed.topic = replacement.topic.or(changed.topic.take());
                changed.payload = replacement.payload.or(changed.payload.take());
                debug_assert!(replacement.derived.is_empty() || filter.derives_messages());
                changed.derived.append(&mut replacement.derived);
            }
        }
    }
    Ok(changed)
}

/// Returns a topic, which includes the publisher's mount point, as a filter plugin sees it.
pub(crate) fn visible_topic<'t>(
    filter: &dyn PublishFilter,
    mount_point: &MountPoint,
    topic: TopicName<'t>,
) -> TopicName<'t> {
    if mount_point.is_empty() || !sees_client_topics(filter, mount_point) {
        return topic;
    }
    // The topic without the prefix is only invalid if an earlier plugin has set the topic to the bare prefix.
    TopicName::new_bounded(mount_point.strip_prefix(topic.as_str()), usize::MAX).unwrap_or(topic)
}

/// Returns whether a filter plugin sees and sets topics without the mount point. Always `true` for a tenant's client:
/// the broker then adds the tenant's prefix again, so the plugin can't move a message out of the tenant.
fn sees_client_topics(filter: &dyn PublishFilter, mount_point: &MountPoint) -> bool {
    filter.uses_client_topics() || mount_point.tenant().is_some()
}

/// Returns a message's properties with the values that a filter plugin has replaced, or `None` if it replaced none.
/// Fails if a value is not valid in MQTT.
fn replace_properties(
    properties: Properties<'_>,
    replacement: &Replacement,
) -> Result<Option<PropertiesBuf>, ()> {
    let (users, content_type) = (&replacement.user_properties, &replacement.content_type);
    if users.is_none() && content_type.is_none() {
        return Ok(None);
    }
    let kept = properties.iter().filter(|property| match property {
        Property::UserProperty(..) => users.is_none(),
        Property::ContentType(_) => content_type.is_none(),
        _ => true,
    });
    let users = users.iter().flatten();
    let users = users.map(|(name, value)| Property::UserProperty(name, value));
    let content_type = content_type.as_deref().map(Property::ContentType);
    let mut all = PropertiesBuf::new();
    for property in kept.chain(users).chain(content_type) {
        all.push(property).map_err(drop)?;
    }
    Ok(Some(all))
}
