//! Properties and attributes in client events, in the JSON format of EMQX.
//!
//! Both can contain credentials, and events are stored and have many readers. So the operator names those that appear.

use std::borrow::Cow;

use dunlin_codec::{Properties, Property};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// Maximum size of one [`EventDetails`] as JSON. A state with all three still fits into the dashboard's payload preview.
pub const MAX_EVENT_DETAILS_BYTES: usize = 1024;

/// Name that selects all properties or attributes.
const ALL: &str = "*";
/// Member with the last value of each User Property.
const USER_PROPERTY: &str = "User-Property";
/// Member with all User Properties in their original order.
const USER_PROPERTY_PAIRS: &str = "User-Property-Pairs";

/// JSON object with selected properties of a packet, or selected attributes of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct EventDetails {
    members: Box<Map<String, Value>>,
    #[serde(skip)]
    is_truncated: bool,
}

impl EventDetails {
    /// Returns the properties of CONNECT or DISCONNECT that `names` selects, or `None` if `names` is empty.
    /// Authentication Data is never included.
    pub fn from_properties(properties: Properties<'_>, names: &[String]) -> Option<Self> {
        if names.is_empty() {
            return None;
        }
        let mut details = Self::without_properties();
        let mut room = Room::new(&json!({ USER_PROPERTY: {}, USER_PROPERTY_PAIRS: [] }));
        // Standard properties come first, so that User Properties can't displace them.
        for (name, value) in properties.iter().filter_map(standard_property) {
            if Self::selects(names, name) && room.take(&json!({ name: value })) {
                details.members.insert(name.into(), value);
            }
        }
        let mut last_values = Map::new();
        let mut pairs = Vec::new();
        for (name, value) in properties.user_properties() {
            if !Self::selects(names, name) || !room.may_fit(name, value) {
                continue;
            }
            let pair = json!({ "key": name, "value": value });
            if room.take(&json!([pair, { name: value }])) {
                last_values.insert(name.into(), value.into());
                pairs.push(pair);
            }
        }
        if !pairs.is_empty() {
            details.members[USER_PROPERTY] = last_values.into();
            details
                .members
                .insert(USER_PROPERTY_PAIRS.into(), pairs.into());
        }
        details.is_truncated = room.is_exceeded;
        Some(details)
    }

    /// Returns the attributes that `names` selects, each with its first value, or `None` if `names` is empty. Reserved
    /// attributes, which start with `$`, are never included.
    pub fn from_attributes(attributes: &[(String, String)], names: &[String]) -> Option<Self> {
        if names.is_empty() {
            return None;
        }
        let mut details = Self::default();
        let mut room = Room::new(&json!({}));
        for (name, value) in attributes {
            if !name.starts_with('$')
                && Self::selects(names, name)
                && !details.members.contains_key(name)
                && room.take(&json!({ name: value }))
            {
                details.members.insert(name.clone(), value.as_str().into());
            }
        }
        details.is_truncated = room.is_exceeded;
        Some(details)
    }

    /// Returns whether `names`, the value of a setting, selects the property or attribute `name`.
    fn selects(names: &[String], name: &str) -> bool {
        names.iter().any(|entry| entry == ALL || entry == name)
    }

    /// Returns the names and values of the standard properties, followed by the last value of each User Property.
    pub(crate) fn properties(&self) -> impl Iterator<Item = (&str, Cow<'_, str>)> {
        let user_properties = self.members.get(USER_PROPERTY).and_then(Value::as_object);
        let all = self
            .members
            .iter()
            .chain(user_properties.into_iter().flatten());
        all.filter_map(|(name, value)| match value {
            Value::String(text) => Some((name.as_str(), Cow::from(text.as_str()))),
            Value::Number(number) => Some((name.as_str(), Cow::from(number.to_string()))),
            _ => None,
        })
    }

    /// Returns whether selected values are missing because of [`MAX_EVENT_DETAILS_BYTES`].
    pub fn is_truncated(&self) -> bool {
        self.is_truncated
    }

    /// Returns the object for a packet without properties.
    pub(super) fn without_properties() -> Self {
        let mut details = Self::default();
        details.members.insert(USER_PROPERTY.into(), json!({}));
        details
    }
}

/// Bytes that an object may still grow by.
struct Room {
    bytes: usize,
    is_exceeded: bool,
}

impl Room {
    fn new(empty: &Value) -> Self {
        Room {
            bytes: MAX_EVENT_DETAILS_BYTES - empty.to_string().len(),
            is_exceeded: false,
        }
    }

    /// Returns `false` if a User Property is certain not to fit. Avoids encoding the thousands that a packet can have.
    fn may_fit(&mut self, name: &str, value: &str) -> bool {
        const SYNTAX_BYTES: usize = r#"[{"key":"","value":""},{"":""}]"#.len();
        let may_fit = SYNTAX_BYTES + 2 * (name.len() + value.len()) <= self.bytes;
        self.is_exceeded |= !may_fit;
        may_fit
    }

    /// Reserves the size of `addition`, whose outer brackets stand for the comma before it. Returns whether it fits.
    fn take(&mut self, addition: &Value) -> bool {
        let left = self.bytes.checked_sub(addition.to_string().len());
        match left {
            Some(left) => self.bytes = left,
            None => self.is_exceeded = true,
        }
        left.is_some()
    }
}

/// Returns the name and value of a property of CONNECT or DISCONNECT, except for User Properties and Authentication Data.
fn standard_property(property: Property<'_>) -> Option<(&'static str, Value)> {
    Some(match property {
        Property::SessionExpiryInterval(seconds) => ("Session-Expiry-Interval", seconds.into()),
        Property::ReceiveMaximum(count) => ("Receive-Maximum", count.get().into()),
        Property::MaximumPacketSize(bytes) => ("Maximum-Packet-Size", bytes.get().into()),
        Property::TopicAliasMaximum(count) => ("Topic-Alias-Maximum", count.into()),
        Property::RequestResponseInformation(flag) => {
            ("Request-Response-Information", u8::from(flag).into())
        }
        Property::RequestProblemInformation(flag) => {
            ("Request-Problem-Information", u8::from(flag).into())
        }
        Property::AuthenticationMethod(method) => ("Authentication-Method", method.into()),
        Property::ReasonString(text) => ("Reason-String", text.into()),
        Property::ServerReference(server) => ("Server-Reference", server.into()),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use dunlin_codec::PropertiesBuf;

    use super::*;

    fn select(list: &[Property<'_>], name: &str) -> EventDetails {
        let mut properties = PropertiesBuf::new();
        for property in list {
            properties.push(*property).unwrap();
        }
        EventDetails::from_properties(properties.as_properties(), &[name.into()]).unwrap()
    }

    #[test]
    fn only_named_properties_appear_and_never_authentication_data() {
        let list = [
            Property::UserProperty("zone", "a"),
            Property::UserProperty("zone", "b"),
            Property::RequestProblemInformation(true),
            Property::AuthenticationMethod("SCRAM-SHA-256"),
            Property::AuthenticationData(b"secret"),
        ];
        let expected = json!({
            "Authentication-Method": "SCRAM-SHA-256",
            "Request-Problem-Information": 1,
            "User-Property": { "zone": "b" },
            "User-Property-Pairs": [{ "key": "zone", "value": "a" }, { "key": "zone", "value": "b" }],
        });
        assert_eq!(json!(select(&list, "*")), expected);
        assert_eq!(
            json!(select(&list, "Authentication-Data")),
            json!({ "User-Property": {} })
        );
    }

    #[test]
    fn only_named_attributes_appear_and_never_reserved_ones() {
        let attributes = [
            ("site", "a"),
            ("site", "b"),
            ("$recheck", "9"),
            ("key", "k"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
        for (name, expected) in [
            ("*", json!({ "site": "a", "key": "k" })),
            ("site", json!({ "site": "a" })),
            ("$recheck", json!({})),
        ] {
            let details = EventDetails::from_attributes(&attributes, &[name.into()]);
            assert_eq!(json!(details), expected);
        }
        assert_eq!(EventDetails::from_attributes(&attributes, &[]), None);
    }

    #[test]
    fn the_encoded_size_is_bounded() {
        for text in ["", "a", "\"\\", &"\"".repeat(200), &"a".repeat(60_000)] {
            let names = Vec::from_iter((0..500).map(|number| number.to_string()));
            let mut list =
                Vec::from_iter(names.iter().map(|name| Property::UserProperty(name, text)));
            list.extend([
                Property::ReasonString(text),
                Property::SessionExpiryInterval(7),
            ]);
            let properties = select(&list, "*");
            assert_eq!(json!(properties)["Session-Expiry-Interval"], 7);
            let attributes =
                Vec::from_iter(names.iter().map(|name| (name.clone(), text.to_owned())));
            let attributes = EventDetails::from_attributes(&attributes, &["*".into()]).unwrap();
            for details in [properties, attributes] {
                assert!(details.is_truncated());
                assert!(json!(details).to_string().len() <= MAX_EVENT_DETAILS_BYTES);
            }
        }
    }
}
