//! Stored messages in responses.

use dunlin_api::feeds::StoredMessage;
use dunlin_api::messages::Payload;
use dunlin_api::messages::UserProperty;
use dunlin_session::{Message, Provenance};

use crate::http::guard::Caller;
use crate::messages::payload::{payload_excerpt, payload_preview};
use crate::tenant_scope;

/// Describes a message with the start of its payload.
pub fn preview(caller: &Caller, message: &Message) -> StoredMessage {
    describe(caller, message, payload_preview(message.payload()))
}

/// Converts a stored message for an API response, with its whole payload instead of a preview.
pub fn with_full_payload(caller: &Caller, message: &Message) -> StoredMessage {
    let payload = message.payload();
    describe(caller, message, payload_excerpt(payload, payload.len()))
}

fn describe(caller: &Caller, message: &Message, content: Payload) -> StoredMessage {
    let (provenance, properties) = (
        Provenance::decode(message.provenance()),
        message.properties(),
    );
    let publisher = provenance.map(|it| it.client_id);
    let property = |(name, value): (&str, &str)| UserProperty {
        name: name.into(),
        value: value.into(),
    };
    StoredMessage {
        topic: message.topic().into(),
        at: provenance.map(|it| it.accepted_ms),
        client_id: publisher
            .filter(|id| !id.is_empty() && tenant_scope::owns(caller, id))
            .map(Into::into),
        qos: message.qos() as u8,
        bytes: message.payload().len(),
        content,
        content_type: properties.content_type().map(Into::into),
        user_properties: message.visible_user_properties().map(property).collect(),
    }
}
