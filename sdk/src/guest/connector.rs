//! Component exports of a [`crate::Connector`], and conversions of its types. Strings and lists are
//! moved, not copied.

use std::time::Duration;

use super::exports::{Exports, Holder, with};
use crate::{
    connector::{Batch, Direction, Message, Outcome, PollLimits},
    guest::bindings::exports::dunlin::plugin::connector,
};

/// Component exports of a [`crate::Connector`].
pub type Connector<H> = Exports<H>;

impl<H: Holder<Plugin: crate::Connector>> connector::Guest for Connector<H> {
    fn check(direction: connector::Direction) -> Result<(), String> {
        with::<H, _>(|plugin| crate::Connector::check(plugin, direction.into()))
    }

    fn open(name: String, direction: connector::Direction) -> Result<(), String> {
        with::<H, _>(|plugin| crate::Connector::open(plugin, &name, direction.into()))
    }

    fn deliver(batch: connector::Batch) -> Result<Vec<connector::Outcome>, String> {
        let batch = Batch {
            id: batch.id,
            attempt: batch.attempt,
            messages: batch.messages.into_iter().map(Message::from).collect(),
            settled: batch.settled,
        };
        let outcomes = with::<H, _>(|plugin| crate::Connector::deliver(plugin, &batch))?;
        Ok(outcomes.into_iter().map(connector::Outcome::from).collect())
    }

    fn poll(
        max_messages: u32,
        max_bytes: u32,
        wait_ms: u32,
    ) -> Result<Vec<connector::Message>, String> {
        let limits = PollLimits {
            max_messages: max_messages as usize,
            max_bytes: max_bytes as usize,
            wait: Duration::from_millis(wait_ms.into()),
        };
        let messages = with::<H, _>(|plugin| crate::Connector::poll(plugin, limits))?;
        Ok(messages.into_iter().map(connector::Message::from).collect())
    }

    fn commit() -> Result<(), String> {
        with::<H, _>(crate::Connector::commit)
    }

    fn close() {
        with::<H, _>(crate::Connector::close);
    }
}

impl From<connector::Direction> for Direction {
    fn from(direction: connector::Direction) -> Self {
        match direction {
            connector::Direction::Send => Direction::Send,
            connector::Direction::Receive => Direction::Receive,
        }
    }
}

impl From<Outcome> for connector::Outcome {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Done => connector::Outcome::Done,
            Outcome::Retry(reason) => connector::Outcome::Retry(reason),
            Outcome::Rejected(reason) => connector::Outcome::Rejected(reason),
        }
    }
}

impl From<connector::Message> for Message {
    fn from(message: connector::Message) -> Self {
        Message {
            topic: message.topic,
            payload: message.payload,
            qos: message.qos.into(),
            retain: message.retain,
            timestamp_ms: message.timestamp_ms,
            expires_in: message.expires_in,
            text: message.text,
            content_type: message.content_type,
            response_topic: message.response_topic,
            correlation_data: message.correlation_data,
            user_properties: message.user_properties,
        }
    }
}

impl From<Message> for connector::Message {
    fn from(message: Message) -> Self {
        connector::Message {
            topic: message.topic,
            payload: message.payload,
            qos: message.qos.into(),
            retain: message.retain,
            timestamp_ms: message.timestamp_ms,
            expires_in: message.expires_in,
            text: message.text,
            content_type: message.content_type,
            response_topic: message.response_topic,
            correlation_data: message.correlation_data,
            user_properties: message.user_properties,
        }
    }
}
