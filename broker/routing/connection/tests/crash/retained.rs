//! Model of retained messages. Each topic has only one publisher, so the order of its messages is known.

use std::collections::BTreeMap;

use dunlin_time::WallTime;

use crate::messages::{MessageNumber, Messages};

#[derive(Default)]
pub struct Retained {
    /// Retained messages that clients have published per topic, in the order in which they were first sent.
    sent: BTreeMap<String, Vec<MessageNumber>>,
}

impl Retained {
    pub fn sent(&mut self, topic: &str, number: MessageNumber) {
        self.sent.entry(topic.to_owned()).or_default().push(number);
    }

    pub fn topics(&self) -> impl Iterator<Item = &str> {
        self.sent.keys().map(String::as_str)
    }

    /// Checks the message that the broker retains for a topic: it must be the last acknowledged one or one sent after
    /// it.
    ///
    /// # Errors
    /// The broker has lost the retained message, or retains an older or expired one.
    pub fn check(
        &self,
        messages: &Messages,
        topic: &str,
        value: Option<MessageNumber>,
        now: WallTime,
    ) -> Result<(), String> {
        let sent = self.sent.get(topic).map_or(&[][..], |sent| sent);
        let accepted = |number: &&MessageNumber| messages.get(**number).accepted.is_some();
        let newest = sent.iter().rfind(accepted).copied();
        let from = newest.map_or(0, |newest| {
            sent.iter()
                .position(|number| *number == newest)
                .unwrap_or(0)
        });
        let possible = &sent[from..];
        match value {
            None => {
                let leaves_none = |number: &MessageNumber| {
                    let message = messages.get(*number);
                    message.empty || message.may_expire_at().is_some_and(|at| at <= now)
                };
                if newest.is_none() || possible.iter().any(leaves_none) {
                    Ok(())
                } else {
                    Err(format!("the retained value {newest:?} of {topic} is lost"))
                }
            }
            Some(number) if !possible.contains(&number) => Err(format!(
                "{topic} has the retained value {number}, after {newest:?} was acknowledged"
            )),
            Some(number) => match messages.get(number).is_expired_at() {
                Some(at) if at < now => Err(format!("the retained value {number} has expired")),
                _ => Ok(()),
            },
        }
    }
}
