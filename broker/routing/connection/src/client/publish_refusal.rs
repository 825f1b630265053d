//! Reasons why a client may not publish a message.

use dunlin_auth::{AccessPolicy, AccessRequest, Action, Explanation, Principal};
use dunlin_codec::ReasonCode;
use dunlin_metrics::Counter;
use dunlin_router::RetainedLimit;
use dunlin_session::{Failure, MessageLimit};
use dunlin_topic::{TopicError, TopicName};

use crate::control_topic::CONTROL_TOPIC_REFUSAL;

/// Cause of [`PublishRefusal::QueueFull`].
pub(crate) const QUEUE_REFUSAL: &str = "a queue that needs the message is full (when_full), for example at limits.disk or limits.queued_messages: `dunlin drops` names it";

/// Reason why a client may not publish a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublishRefusal {
    /// The listener's options don't allow the message. If a client sends such a PUBLISH, the broker closes its
    /// connection.
    Limit(MessageLimit),
    /// The payload exceeds the listener's limit.
    PayloadTooLarge,
    /// The disk is low on space, and the message would have to be stored.
    StorageFull,
    /// The queue of a subscriber is full, and refuses messages.
    QueueFull,
    /// The queued and retained messages of the client's tenant have reached its quota.
    TenantFull,
    /// The topic begins with `$SYS/`, which is reserved for the broker.
    SysTopic,
    /// The topic begins with `$CONTROL/`, so the message is a command for a plugin of Mosquitto.
    ControlTopic,
    /// The connection ended while the message waited for the client's rate limit.
    OverRateLimit,
    /// The connection ended while memory was short, and another node had no credit for the message.
    SlowNode,
    /// The access rules don't allow the message.
    Denied,
    /// The access rules don't allow the topic that the filter plugin at this position in the policy has set.
    NewTopicDenied(usize),
    /// An ACL plugin that must decide about the message has failed.
    PluginFailed,
    /// The filter plugin at this position in the policy has failed, or has made an invalid change.
    FilterFailed(usize),
    /// The filter plugin at this position in the policy has dropped the message.
    Filtered(usize),
    /// The filter plugin at this position in the policy has dropped the message because of its payload.
    InvalidPayload(usize),
    /// The message can't be retained because of a limit.
    NotRetained(RetainedLimit),
}

/// Refusal with the reason that a filter plugin has given. The publisher only learns this reason if the plugin allows it,
/// because it may contain the plugin's configuration.
pub(crate) struct RefusedMessage {
    pub refusal: PublishRefusal,
    /// Empty unless a filter plugin has dropped the message.
    pub plugin_reason: String,
}

impl From<PublishRefusal> for RefusedMessage {
    fn from(refusal: PublishRefusal) -> Self {
        RefusedMessage {
            refusal,
            plugin_reason: String::new(),
        }
    }
}

impl RefusedMessage {
    /// Returns the Reason String for the publisher, or `None` if it may not learn the cause.
    pub fn reason_string(&self, access: &AccessPolicy) -> Option<&str> {
        if let PublishRefusal::Filtered(position) | PublishRefusal::InvalidPayload(position) =
            self.refusal
            && access
                .filters()
                .get(position)
                .is_some_and(|it| it.explains_drops())
        {
            return Some(&self.plugin_reason);
        }
        self.refusal.cause()
    }

    /// Returns the [explanation](PublishRefusal::explain) of the refusal, followed by the plugin's reason.
    pub fn describe(&self, access: &AccessPolicy, principal: &Principal, topic: &str) -> String {
        let cause = self.refusal.explain(access, principal, topic);
        match self.plugin_reason.as_str() {
            "" => cause.to_string(),
            reason => format!("{cause}: {reason}"),
        }
    }
}

impl PublishRefusal {
    /// Returns the metric that counts refused messages with this reason.
    pub fn counter(self) -> Counter {
        match self {
            PublishRefusal::PayloadTooLarge => Counter::PublishesTooLarge,
            PublishRefusal::StorageFull => Counter::PublishesStorageFull,
            PublishRefusal::TenantFull | PublishRefusal::QueueFull | PublishRefusal::SlowNode => {
                Counter::PublishesQueueFull
            }
            PublishRefusal::PluginFailed | PublishRefusal::FilterFailed(_) => {
                Counter::PublishesUndecided
            }
            PublishRefusal::Filtered(_) | PublishRefusal::InvalidPayload(_) => {
                Counter::PublishesFiltered
            }
            PublishRefusal::NotRetained(_) => Counter::RetainedRefused,
            PublishRefusal::OverRateLimit => Counter::PublishesOverRateLimit,
            PublishRefusal::Limit(_)
            | PublishRefusal::SysTopic
            | PublishRefusal::ControlTopic
            | PublishRefusal::Denied
            | PublishRefusal::NewTopicDenied(_) => Counter::PublishesDenied,
        }
    }

    /// Returns the reason code for PUBACK or PUBREC.
    pub fn reason(self) -> ReasonCode {
        match self {
            PublishRefusal::PayloadTooLarge
            | PublishRefusal::StorageFull
            | PublishRefusal::QueueFull
            | PublishRefusal::TenantFull
            | PublishRefusal::OverRateLimit
            | PublishRefusal::SlowNode
            | PublishRefusal::NotRetained(_) => ReasonCode::QuotaExceeded,
            PublishRefusal::PluginFailed | PublishRefusal::FilterFailed(_) => {
                ReasonCode::ImplementationSpecificError
            }
            PublishRefusal::InvalidPayload(_) => ReasonCode::PayloadFormatInvalid,
            PublishRefusal::Limit(_)
            | PublishRefusal::SysTopic
            | PublishRefusal::ControlTopic
            | PublishRefusal::Denied
            | PublishRefusal::NewTopicDenied(_)
            | PublishRefusal::Filtered(_) => ReasonCode::NotAuthorized,
        }
    }

    /// Returns whether the explanation is known to say nothing about the rest of the broker.
    pub fn is_public(self) -> bool {
        matches!(self, PublishRefusal::TenantFull)
    }

    /// Returns the failure that closes the connection because of this refusal, with its [cause](Self::cause).
    pub fn into_failure(self, cause: &'static str) -> Failure {
        Failure {
            is_public: self.is_public(),
            ..Failure::new(self.reason(), cause)
        }
    }

    /// Returns the cause that the client may learn, or `None` if it would reveal the access rules. For logs, use
    /// [`explain`](Self::explain).
    pub fn cause(self) -> Option<&'static str> {
        match self {
            PublishRefusal::PayloadTooLarge => Some("the payload exceeds limits.payload_size"),
            PublishRefusal::StorageFull => Some(
                "the disk is full (limits.disk_reserve): messages above QoS 0 and retained messages are refused",
            ),
            PublishRefusal::SysTopic => Some("topics below $SYS/ are reserved for the broker"),
            PublishRefusal::QueueFull => Some(QUEUE_REFUSAL),
            PublishRefusal::TenantFull => Some(
                "the tenant has reached its max_stored_bytes: messages above QoS 0 and retained messages are refused",
            ),
            PublishRefusal::ControlTopic => Some(CONTROL_TOPIC_REFUSAL),
            PublishRefusal::OverRateLimit => Some(
                "the connection ended while messages waited for limits.messages_per_second or limits.bytes_per_second, or for these keys in [[rate_limits]] or [[tenants]]",
            ),
            PublishRefusal::SlowNode => Some(
                "the connection ended while messages waited for a slow node, and memory is short (limits.memory)",
            ),
            PublishRefusal::PluginFailed | PublishRefusal::FilterFailed(_) => {
                Some("a plugin failed")
            }
            PublishRefusal::InvalidPayload(_) => Some("a plugin does not accept the payload"),
            PublishRefusal::NotRetained(limit) => Some(limit.as_str()),
            PublishRefusal::Limit(_)
            | PublishRefusal::Denied
            | PublishRefusal::NewTopicDenied(_)
            | PublishRefusal::Filtered(_) => None,
        }
    }

    /// Returns whether the broker itself is the cause. MQTT 3 has no reason code for this, so the connection of an MQTT
    /// 3 client that sent the message above QoS 0 is closed without an acknowledgement.
    pub fn is_server_fault(self) -> bool {
        matches!(
            self,
            PublishRefusal::StorageFull
                | PublishRefusal::QueueFull
                | PublishRefusal::TenantFull
                | PublishRefusal::NotRetained(_)
                | PublishRefusal::PluginFailed
                | PublishRefusal::FilterFailed(_)
        )
    }

    /// Explains the refusal in human-readable form. If the access rules are the cause, the explanation contains the
    /// file and line of the deciding rule. `topic` includes the listener's mount point.
    pub fn explain(self, access: &AccessPolicy, principal: &Principal, topic: &str) -> Explanation {
        let filter = |position: usize| access.filters().get(position).map_or("", |it| it.name());
        let text: &str = match (self, self.cause()) {
            (PublishRefusal::PluginFailed, _) => {
                let plugin = TopicName::new_bounded(topic, usize::MAX).map(|topic| {
                    access
                        .failed_plugin_name(principal, &AccessRequest::new(Action::Publish, topic))
                });
                &format!("{} failed", plugin.as_deref().unwrap_or("a plugin"))
            }
            (PublishRefusal::FilterFailed(position), _) => {
                &format!("plugin {} failed", filter(position))
            }
            (PublishRefusal::Filtered(position) | PublishRefusal::InvalidPayload(position), _) => {
                &format!("plugin {} drops it", filter(position))
            }
            (PublishRefusal::NewTopicDenied(position), _) => &format!(
                "plugin {} changed the topic to one that the access rules deny",
                filter(position)
            ),
            (_, Some(cause)) => cause,
            (PublishRefusal::Limit(limit), None) => match limit {
                MessageLimit::Qos => "the QoS exceeds the listener's max_qos",
                MessageLimit::Retain => "the listener's retain_available is false",
                MessageLimit::TopicLength => "the topic exceeds limits.topic_length",
                MessageLimit::Topic(TopicError::TooDeep) => "the topic exceeds limits.topic_levels",
                MessageLimit::Topic(error) => return (&*error.to_string()).into(),
            },
            (_, None) => return explain_access(access, principal, Action::Publish, topic),
        };
        text.into()
    }
}

/// Explains the decision of the access rules about a topic, which includes the listener's mount point.
pub(crate) fn explain_access(
    access: &AccessPolicy,
    principal: &Principal,
    action: Action,
    topic: &str,
) -> Explanation {
    match TopicName::new_bounded(topic, usize::MAX) {
        Ok(topic) => access.explain(principal, &AccessRequest::new(action, topic)),
        Err(error) => (&*error.to_string()).into(),
    }
}
