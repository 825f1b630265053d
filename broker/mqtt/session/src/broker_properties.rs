//! User Properties that the broker adds to messages, before all other properties. They are hidden from ordinary
//! clients.

use dunlin_codec::{PropertiesBuf, Property};

use crate::Message;
use crate::packed_source::{ENCODED_SOURCE_PREFIX, NO_ACCESS_RULES_MARK, SOURCE_PROPERTY};

/// User Property that identifies bridges; only bridges see it. In CONNECT it declares that the client is a bridge. In
/// PUBLISH it names a bridge that the message has passed, once per bridge.
pub const BRIDGE_PROPERTY: &str = "dunlin-bridge";

/// Reason String of the DISCONNECT that tells the broker's own bridges, webhooks and connectors to drop the messages that
/// they have taken from their queue.
pub const PURGE_REASON_STRING: &str = "an operator is purging the session's queue";

/// First bytes of the encoded User Property [`BRIDGE_PROPERTY`]: identifier 0x26 and name. The value follows them.
const ENCODED_BRIDGE_PREFIX: &[u8] = b"\x26\x00\x0ddunlin-bridge";

/// Returns the encoded properties that the peer may see, which depends on whether it is a `bridge`.
#[inline]
pub(crate) fn visible_properties(properties: &[u8], bridge: bool) -> &[u8] {
    let properties = strip_leading(ENCODED_SOURCE_PREFIX, properties);
    if bridge {
        properties
    } else {
        strip_leading(ENCODED_BRIDGE_PREFIX, properties)
    }
}

fn strip_leading<'p>(name: &[u8], mut properties: &'p [u8]) -> &'p [u8] {
    while let Some(rest) = properties.strip_prefix(name) {
        let value = rest.split_first_chunk();
        let value = value.map(|(length, rest)| (usize::from(u16::from_be_bytes(*length)), rest));
        match value.and_then(|(length, rest)| rest.get(length..)) {
            Some(rest) => properties = rest,
            None => return properties,
        }
    }
    properties
}

impl Message {
    /// Encodes the client ID and user name of a message's publisher as User Properties. They must precede all others.
    /// `is_checked` tells whether access rules have allowed the message.
    pub fn encode_source(client_id: &str, username: Option<&str>, is_checked: bool) -> Vec<u8> {
        let mut properties = PropertiesBuf::new();
        // The mark, which follows the client ID and the user name, is written even if it is empty. Otherwise, a
        // publisher could forge it by sending a User Property with the same name.
        let mark = if is_checked { "" } else { NO_ACCESS_RULES_MARK };
        for name in [client_id, username.unwrap_or_default(), mark] {
            // `push` can't fail, because a client ID or user name from a CONNECT packet is always short enough.
            let _ = properties.push(Property::UserProperty(SOURCE_PROPERTY, name));
        }
        properties.as_properties().as_bytes().to_vec()
    }

    /// Returns the client ID and user name of the message's publisher, if the message contains them.
    pub fn publisher_client_id_and_user(&self) -> Option<(&str, Option<&str>)> {
        if let Some([client_id, username, _]) = self.packed_source_values() {
            return Some((client_id, Some(username).filter(|name| !name.is_empty())));
        }
        let properties = self.properties().user_properties();
        let mut names = properties.take_while(|(name, _)| *name == SOURCE_PROPERTY);
        let ((_, client_id), (_, username)) = (names.next()?, names.next()?);
        Some((client_id, Some(username).filter(|name| !name.is_empty())))
    }

    /// Returns the User Properties without those that the broker has added for itself and for bridges.
    pub fn visible_user_properties(&self) -> impl Iterator<Item = (&str, &str)> {
        let properties = self.properties().user_properties();
        let properties = properties.skip_while(|(name, _)| *name == SOURCE_PROPERTY);
        properties.skip_while(|(name, _)| *name == BRIDGE_PROPERTY)
    }

    /// Returns whether the broker has marked the message, in a `dunlin-source` User Property, as published on a
    /// listener without access rules, so that the publisher's permission for the topic was never checked.
    pub fn was_published_without_access_rules(&self) -> bool {
        if let Some([_, _, mark]) = self.packed_source_values() {
            return mark == NO_ACCESS_RULES_MARK;
        }
        let properties = self.properties().user_properties();
        let mut values = properties.take_while(|(name, _)| *name == SOURCE_PROPERTY);
        values
            .nth(2)
            .is_some_and(|(_, mark)| mark == NO_ACCESS_RULES_MARK)
    }
}

#[cfg(test)]
mod tests {
    use dunlin_codec::Qos;

    use super::*;
    use crate::{MessageParts, SessionId};

    fn encode(all: &[(&str, &str)]) -> Vec<u8> {
        let mut properties = PropertiesBuf::new();
        for (name, value) in all {
            let property = Property::UserProperty(name, value);
            properties.push(property).unwrap();
        }
        properties.as_properties().as_bytes().to_vec()
    }

    #[test]
    fn broker_properties_are_hidden_from_clients() {
        let own = encode(&[("dunlin-bridges", "a"), ("unit", "C")]);
        let crossed = encode(&[(BRIDGE_PROPERTY, "one"), (BRIDGE_PROPERTY, "")]);
        let source = Message::encode_source("pump", None, true);
        let all = [&source[..], &crossed, &own].concat();
        assert_eq!(visible_properties(&all, false), own);
        assert_eq!(
            visible_properties(&all, true),
            [&crossed[..], &own].concat()
        );
        assert_eq!(visible_properties(&own, false), own);
        assert_eq!(
            visible_properties(&[&crossed[..], &source].concat(), false),
            source
        );
    }

    #[test]
    fn the_source_of_a_message_cannot_be_forged() {
        let claimed = Message::encode_source("admin", Some("admin"), false);
        for username in [None, Some("ann")] {
            let source = Message::encode_source("pump", username, true);
            let parts = MessageParts {
                publisher: SessionId::SERVER,
                qos: Qos::AtMostOnce,
                retain: true,
                expires: None,
                topic: "t",
                forwarded: &[&source[..], &claimed].concat(),
                provenance: &[],
                payload: b"",
            };
            let message = Message::new(parts, &mut Vec::new());
            assert_eq!(
                message.publisher_client_id_and_user(),
                Some(("pump", username))
            );
            assert!(!message.was_published_without_access_rules());
            assert_eq!(message.visible_user_properties().count(), 0);
        }
    }
}
