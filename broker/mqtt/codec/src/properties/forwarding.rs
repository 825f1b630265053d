//! Properties of a PUBLISH that a broker handles itself, and those that it forwards.

use core::num::NonZeroU16;

use super::list::Properties;
use super::raw::{RawProperty, Value, id};
use crate::wire::Reader;

impl Properties<'_> {
    /// Extracts the properties of a PUBLISH that a broker must handle, in a single pass.
    pub fn publish_summary(&self) -> PublishSummary {
        let mut summary = PublishSummary {
            all_forwardable: true,
            ..PublishSummary::default()
        };
        for property in self.raw() {
            match (property.id, property.value) {
                (id::TOPIC_ALIAS, Value::U16(alias)) => {
                    summary.topic_alias = NonZeroU16::new(alias);
                }
                (id::MESSAGE_EXPIRY_INTERVAL, Value::U32(seconds)) => {
                    summary.message_expiry_interval = Some(seconds);
                }
                _ => {}
            }
            summary.all_forwardable &= is_forwarded(property.id);
        }
        summary
    }

    /// Appends the properties that a broker must forward unchanged and in order: payload format, content type, response
    /// topic, correlation data and user properties [MQTT-3.3.2-17].
    pub fn copy_forwarded(&self, out: &mut Vec<u8>) {
        let mut reader = Reader::new(self.0);
        loop {
            let before = reader.rest();
            let Ok(property) = RawProperty::read(&mut reader) else {
                return;
            };
            if is_forwarded(property.id) {
                out.extend_from_slice(&before[..before.len() - reader.rest().len()]);
            }
        }
    }
}

/// Returns whether a broker forwards the property. Topic aliases and subscription identifiers are valid for one
/// connection only, and the message expiry interval decreases.
const fn is_forwarded(id: u8) -> bool {
    !matches!(
        id,
        id::TOPIC_ALIAS | id::SUBSCRIPTION_IDENTIFIER | id::MESSAGE_EXPIRY_INTERVAL
    )
}

/// Properties of a PUBLISH that a broker must handle itself, returned by [`Properties::publish_summary`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PublishSummary {
    /// Topic alias of the PUBLISH.
    pub topic_alias: Option<NonZeroU16>,
    /// Message expiry interval in seconds.
    pub message_expiry_interval: Option<u32>,
    /// Whether a broker forwards all properties unchanged. If so, [`Properties::as_bytes`] is equal to the output of
    /// [`Properties::copy_forwarded`].
    pub all_forwardable: bool,
}
