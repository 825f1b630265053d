//! Authorization of clients: publishing, subscribing and receiving.

use std::time::Duration;

use crate::{Client, Plugin, Property, Qos};

/// Plugin that authorizes clients. Must answer within a millisecond, so it cannot wait for other
/// services.
pub trait Acl: Plugin {
    /// Decides whether the client may perform the action in `question`.
    fn authorize(&mut self, client: &Client, question: &Question) -> Answer;

    /// Decides several questions about one client. Returns one answer per question, in the same
    /// order.
    fn authorize_all(&mut self, client: &Client, questions: &[Question]) -> Vec<Answer> {
        questions
            .iter()
            .map(|question| self.authorize(client, question))
            .collect()
    }
}

/// Action of a client that needs authorization.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Publish a message.
    Publish,
    /// Receive a message.
    Receive,
    /// Subscribe. Messages that the client then receives are authorized separately.
    Subscribe,
}

/// Question whether a client may do something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// Requested action.
    pub action: Action,
    /// Topic name, or topic filter for [`Action::Subscribe`].
    pub topic: String,
    /// QoS of the message or the subscription.
    pub qos: Qos,
    /// RETAIN flag of the message.
    pub retain: bool,
    /// User properties of the PUBLISH or SUBSCRIBE packet. Empty for [`Action::Receive`].
    pub user_properties: Vec<Property>,
}

impl Question {
    /// Creates a question with QoS 0, without RETAIN flag and user properties.
    pub fn new(action: Action, topic: impl Into<String>) -> Self {
        Question {
            action,
            topic: topic.into(),
            qos: Qos::AtMostOnce,
            retain: false,
            user_properties: Vec::new(),
        }
    }

    /// Creates a question about publishing to a topic.
    pub fn publish(topic: impl Into<String>) -> Self {
        Question::new(Action::Publish, topic)
    }

    /// Creates the question whether a client may receive messages on `topic`.
    pub fn receive(topic: impl Into<String>) -> Self {
        Question::new(Action::Receive, topic)
    }

    /// Creates a question about subscribing to a filter.
    pub fn subscribe(filter: impl Into<String>) -> Self {
        Question::new(Action::Subscribe, filter)
    }
}

/// Decision of an authorizer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Allow the action, unless another authorizer denies it.
    Allow,
    /// Deny the action.
    Deny,
    /// Leave the decision to the next authorizer. If none decides, the action is denied.
    Next,
}

/// Answer to an authorization question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Decision.
    pub effect: Effect,
    /// Time in milliseconds for which the broker may cache the answer. 0 disables caching.
    ///
    /// Must be 0 if the answer depends on QoS, RETAIN flag or user properties.
    pub ttl_ms: u32,
    /// Topic filter for caching: the answer applies to all topics that match it. It must match the
    /// topic of the question. `None` restricts the answer to that topic.
    pub scope: Option<String>,
}

impl Answer {
    /// Creates an answer that the broker doesn't cache.
    pub fn new(effect: Effect) -> Self {
        Answer {
            effect,
            ttl_ms: 0,
            scope: None,
        }
    }

    /// Allows the action.
    pub fn allow() -> Self {
        Answer::new(Effect::Allow)
    }

    /// Denies the action.
    pub fn deny() -> Self {
        Answer::new(Effect::Deny)
    }

    /// Leaves the decision to the next authorizer.
    pub fn next() -> Self {
        Answer::new(Effect::Next)
    }

    /// Allows the action if `condition` is true. Otherwise, leaves the decision to the next
    /// authorizer.
    pub fn allow_if(condition: bool) -> Self {
        Answer::new(if condition {
            Effect::Allow
        } else {
            Effect::Next
        })
    }

    /// Denies the action if `condition` is true. Otherwise, leaves the decision to the next
    /// authorizer.
    pub fn deny_if(condition: bool) -> Self {
        Answer::new(if condition {
            Effect::Deny
        } else {
            Effect::Next
        })
    }

    /// Lets the broker cache the answer for this time, at most 49 days.
    #[must_use]
    pub fn for_time(self, time: Duration) -> Self {
        Answer {
            ttl_ms: u32::try_from(time.as_millis()).unwrap_or(u32::MAX),
            ..self
        }
    }

    /// Applies the cached answer to all topics that match this filter. The filter must match the
    /// topic of the question.
    #[must_use]
    pub fn for_scope(self, filter: impl Into<String>) -> Self {
        Answer {
            scope: Some(filter.into()),
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_cache_times_are_limited() {
        let answer = Answer::allow().for_time(Duration::MAX);
        assert_eq!(answer.ttl_ms, u32::MAX);
        assert_eq!(
            Answer::allow_if(true)
                .for_time(Duration::from_secs(1))
                .ttl_ms,
            1000
        );
        assert_eq!(Answer::allow_if(false).effect, Effect::Next);
        assert_eq!(Answer::deny_if(true).effect, Effect::Deny);
    }
}
