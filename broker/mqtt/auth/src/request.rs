//! Requests of clients that the access rules allow or deny, and these decisions.

use std::time::Duration;

use dunlin_codec::{Properties, Qos};
use dunlin_topic::{TopicFilter, TopicName};

/// Request to publish or receive a message.
#[derive(Clone, Copy, Debug)]
pub struct AccessRequest<'a> {
    /// Whether the client publishes or receives the message.
    pub action: Action,
    /// Topic of the message.
    pub topic: TopicName<'a>,
    /// QoS of the message.
    pub qos: Qos,
    /// Whether the message has the RETAIN flag.
    pub retain: bool,
    /// Properties of the PUBLISH. Empty if the request is to receive a message.
    pub properties: Properties<'a>,
}

impl<'a> AccessRequest<'a> {
    /// Creates a request for a message of which only the topic is known.
    pub fn new(action: Action, topic: TopicName<'a>) -> Self {
        AccessRequest {
            action,
            topic,
            qos: Qos::AtMostOnce,
            retain: false,
            properties: Properties::EMPTY,
        }
    }
}

/// Subscription that a client has requested.
#[derive(Clone, Copy, Debug)]
pub struct RequestedSubscription<'a> {
    /// Topic filter, without `$share/group/`.
    pub filter: TopicFilter<'a>,
    /// Name of the group, if the subscription is shared.
    pub share: Option<&'a str>,
    /// Maximum QoS of the subscription.
    pub qos: Qos,
    /// Properties of the SUBSCRIBE.
    pub properties: Properties<'a>,
}

/// Action on a topic that an [`Authorizer`](crate::Authorizer) allows or denies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// The client publishes a message.
    Publish,
    /// The broker delivers a message to the client.
    Receive,
}

/// Decision about the request of a client. Ordered by precedence: if several authorizers decide, the greatest decision
/// applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Decision {
    /// The authorizer abstains. If all authorizers abstain, the action is denied.
    Next,
    /// The action is allowed, unless another authorizer denies it.
    Allow,
    /// The authorizer could not decide, through no fault of the client. The action is denied.
    Unavailable,
    /// The action is denied.
    Deny,
}

/// Whether a client may receive all, some or none of the topics that match a topic filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    /// The client may receive all matching topics, so messages are delivered without further checks.
    All,
    /// The client may receive none of the matching topics.
    None,
    /// The client may receive some of the matching topics, so each message must be authorized.
    Mixed,
}

/// Response of an [`Authorizer`](crate::Authorizer).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessResponse {
    /// Decision about the request.
    pub decision: Decision,
    /// How long the decision may be cached.
    pub validity: Validity,
}

/// How long, and for which topics, an [`AccessResponse`] may be reused for the same client and action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Validity {
    /// The response is valid for the requested topic until the
    /// [`decision_cache_epoch`](crate::Authorizer::decision_cache_epoch) of the authorizer changes.
    UntilEpoch,
    /// The response is valid for a limited time.
    For {
        /// Maximum age of the response.
        duration: Duration,
        /// Topic filter: the response is valid for all topics that match it. If `None`, the response is valid for the
        /// requested topic only.
        scope: Option<Box<str>>,
    },
    /// The response is valid for this request only.
    Once,
}

impl From<Decision> for AccessResponse {
    /// Creates a response that is valid until the [`decision_cache_epoch`](crate::Authorizer::decision_cache_epoch) of the
    /// authorizer changes.
    fn from(decision: Decision) -> Self {
        AccessResponse {
            decision,
            validity: Validity::UntilEpoch,
        }
    }
}
