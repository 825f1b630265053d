//! Permission checks for messages from and to a client.

use std::sync::Arc;

use dunlin_auth::{
    AccessPolicy, AccessRequest, Action, CachedDecision, Decision, DecisionCache, DerivedMessage,
    Principal, PrincipalDetails,
};
use dunlin_codec::{Packet, PropertiesBuf, Publish, Version, encoded_len};
use dunlin_queues::FeedId;
use dunlin_session::{Delivery, Message, MessageLimit, Will};
use dunlin_time::Monotonic;
use dunlin_topic::TopicName;

use crate::client::filters::{self, MessageChanges};
use crate::client::publish_check::PublishTerms;
use crate::client::publish_refusal::{PublishRefusal, RefusedMessage};

/// Permissions of a client under the current access rules.
pub(crate) struct Permissions {
    /// Access rules that apply to the client. Checked for changes each time the connection is polled.
    pub access: Arc<AccessPolicy>,
    /// Identity of the client.
    pub principal: Principal,
    memo: DecisionCache,
    /// Version of the access rules at the last call of [`Permissions::take_rules_changed`].
    checked_epoch: u64,
}

impl Permissions {
    pub fn new(access: Arc<AccessPolicy>, principal: Principal) -> Self {
        Permissions {
            checked_epoch: access.decision_cache_epoch(),
            access,
            principal,
            memo: DecisionCache::default(),
        }
    }

    /// Returns whether the access rules have changed since the last call, so that subscriptions and queued messages may
    /// have been checked under other rules.
    pub fn take_rules_changed(&mut self) -> bool {
        let decision_cache_epoch = self.access.decision_cache_epoch();
        std::mem::replace(&mut self.checked_epoch, decision_cache_epoch) != decision_cache_epoch
    }

    /// Forces the messages that are queued for the client to be checked against the access rules again, by making the
    /// next call of [`Permissions::take_rules_changed`] return `true`.
    pub fn recheck_deliveries(&mut self) {
        self.checked_epoch = !self.access.decision_cache_epoch();
    }

    /// Sets the details about the client, such as attributes for plugins.
    pub fn set_details(&mut self, details: PrincipalDetails) {
        self.principal = self.principal.clone().with_client_details(details);
        self.memo = DecisionCache::default();
    }

    fn authorize(&mut self, request: &AccessRequest<'_>, now: Monotonic) -> CachedDecision {
        self.memo
            .authorize(&self.access, &self.principal, request, now)
    }

    /// Checks a PUBLISH from the client, and returns `Err` if it is refused. `Ok(true)` means that further messages on
    /// this topic need no permission check either, `Ok(false)` that only this message is accepted. `topic` includes the
    /// listener's mount point. `is_known` means that an earlier check has already allowed this topic.
    #[inline]
    pub fn check_publish(
        &mut self,
        terms: PublishTerms<'_>,
        now: Monotonic,
        topic: TopicName<'_>,
        is_known: bool,
        publish: &Publish<'_>,
    ) -> Result<bool, PublishRefusal> {
        let Permissions {
            access,
            principal,
            memo,
            ..
        } = self;
        let client_id = principal.client_id();
        terms.check(client_id, topic, is_known, publish, |request| {
            memo.authorize(access, principal, request, now)
        })
    }

    /// Returns whether the client may be unable to read some topics.
    pub fn is_restricted(&self) -> bool {
        !self.access.allows_every_topic() || self.principal.granted_rules().is_some()
    }

    /// Decides whether the client may consume a queue or stream, which is a permission to read its topic.
    pub fn may_consume(&mut self, feed: &FeedId, now: Monotonic) -> Decision {
        let topic = feed.topic();
        let request =
            TopicName::new(&topic).map(|topic| AccessRequest::new(Action::Receive, topic));
        request.map_or(Decision::Deny, |request| {
            self.authorize(&request, now).decision
        })
    }

    /// Decides whether the client may receive a message.
    pub fn may_receive(&mut self, delivery: &Delivery, now: Monotonic) -> Decision {
        let topic = delivery.message.topic_bytes();
        let known = self
            .memo
            .get_by_bytes(&self.access, Action::Receive, topic, now);
        match known {
            Some(true) => return Decision::Allow,
            Some(false) => return Decision::Deny,
            None => {}
        }
        let Ok(topic) = TopicName::new_bounded(delivery.message.topic(), usize::MAX) else {
            return Decision::Deny;
        };
        let request = AccessRequest {
            qos: delivery.qos,
            retain: delivery.retain,
            ..AccessRequest::new(Action::Receive, topic)
        };
        self.authorize(&request, now).decision
    }

    /// Passes a message that the client may publish to the filter plugins. Returns `None` if no plugin has changed it.
    pub fn apply_filters(
        &mut self,
        terms: PublishTerms<'_>,
        now: Monotonic,
        topic: TopicName<'_>,
        publish: &Publish<'_>,
        is_will: bool,
    ) -> Result<Option<MessageChanges>, RefusedMessage> {
        let Some(changed) = filters::apply(
            &self.access,
            &self.principal,
            &terms.options.mount_point,
            topic,
            publish,
            is_will,
        )?
        else {
            return Ok(None);
        };
        // The changed message is checked again, because a plugin can't extend the permissions of the client.
        let new_topic = match &changed.topic {
            Some(name) => TopicName::new_bounded(name, terms.options.maximum_topic_levels)
                .map_err(|_| PublishRefusal::FilterFailed(changed.topic_filter))?,
            None => topic,
        };
        let bytes = |publish| encoded_len(&Packet::Publish(publish), Version::Mqtt5);
        let original_bytes = bytes(*publish);
        let name = changed.topic.as_deref();
        let name = name.map(|name| terms.options.mount_point.strip_prefix(name));
        if name.is_some_and(|name| name.len() > terms.options.maximum_topic_bytes) {
            return Err(PublishRefusal::FilterFailed(changed.topic_filter).into());
        }
        let properties = changed.properties.as_ref();
        let publish = Publish {
            topic: name.unwrap_or(publish.topic),
            payload: changed.payload.as_deref().unwrap_or(publish.payload),
            properties: properties.map_or(publish.properties, PropertiesBuf::as_properties),
            ..*publish
        };
        // A packet of MQTT 3 that just fits is one byte longer in MQTT 5.
        let maximum_bytes = original_bytes.max(terms.options.maximum_packet_size as usize);
        if bytes(publish) > maximum_bytes {
            return Err(PublishRefusal::FilterFailed(changed.last_filter).into());
        }
        let is_known = changed.topic.is_none();
        match self.check_publish(terms, now, new_topic, is_known, &publish) {
            Ok(_) => Ok(Some(changed)),
            Err(PublishRefusal::Denied) => {
                Err(PublishRefusal::NewTopicDenied(changed.topic_filter).into())
            }
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// Checks whether the client may publish its will, and applies the changes made by filter plugins. The topic of the
    /// will includes the listener's mount point. Returns the messages that the plugins have derived from the will.
    pub fn check_will(
        &mut self,
        terms: PublishTerms<'_>,
        now: Monotonic,
        will: &mut Will,
    ) -> Result<Vec<DerivedMessage>, RefusedMessage> {
        let topic = TopicName::new_bounded(&will.topic, usize::MAX)
            .map_err(|error| PublishRefusal::Limit(MessageLimit::Topic(error)))?;
        let publish = Publish {
            qos: will.qos,
            retain: will.retain,
            topic: &will.topic,
            properties: will.properties(),
            payload: &will.payload,
            ..Publish::default()
        };
        self.check_publish(terms, now, topic, false, &publish)?;
        let changed = self.apply_filters(terms, now, topic, &publish, true)?;
        let changed = changed.unwrap_or_default();
        if let Some(topic) = changed.topic {
            will.topic = topic.into();
        }
        if let Some(payload) = changed.payload {
            will.payload = payload.into();
        }
        if let Some(properties) = changed.properties {
            will.forwarded = properties.as_properties().as_bytes().into();
        }
        if will.retain {
            let source = self.encode_publisher_properties();
            will.forwarded = [&source[..], &will.forwarded].concat().into();
        }
        Ok(changed.derived)
    }

    /// Encodes the client ID and user name as properties to store with a retained message, so that the publisher's
    /// permission can be checked at delivery. Empty if that check is off, or if there are no rules for it and none can
    /// be added through the admin API. Also empty for a superuser, whose names don't show its permission.
    pub fn encode_publisher_properties(&self) -> Vec<u8> {
        if self.access.stores_publisher_of_retained_messages() && !self.principal.is_superuser() {
            let (client, is_checked) = (
                &self.principal,
                self.access.checks_publisher_of_retained_messages(),
            );
            Message::encode_source(client.client_id(), client.username(), is_checked)
        } else {
            Vec::new()
        }
    }
}

/// Returns whether access rules or plugins need details about the client.
pub(crate) fn needs_principal_details(access: &AccessPolicy, details: &PrincipalDetails) -> bool {
    access.needs_principal_details() || details.rules.is_some() || !details.attributes.is_empty()
}
