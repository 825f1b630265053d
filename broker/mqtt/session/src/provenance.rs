//! Time, ID and publisher of a message, which it gets from the first node that accepts it.

use dunlin_codec::{Properties, PropertiesBuf, Property, Qos};

use crate::message_number::MessageNumber;

/// User Property with which another node or one of this broker's bridges, webhooks or connectors asks for the
/// provenance of messages in CONNECT. The server repeats it in CONNACK if it agrees. Each PUBLISH then starts with
/// three of these properties. The first has the QoS of the publication as a digit, followed by the message's ID, and
/// by a space and its [`MessageNumber`] if it has one. The second has the client ID, and the third the user name. Unknown
/// values are empty.
pub const PROVENANCE_PROPERTY: &str = "dunlin-provenance";

/// Maximum bytes of a client ID or user name in a provenance. Longer ones are omitted, because each message has a copy.
const MAX_NAME_BYTES: usize = 512;
/// Bytes that precede the names in an encoded provenance.
pub(crate) const HEADER_BYTES: usize = 18;
/// Bytes of the time and the serial number, with which an encoded provenance begins.
const ID_BYTES: usize = 16;
/// Announces a [`MessageNumber`] after the ID. No length of a client ID has this value.
const NUMBER_TAG: [u8; 2] = [0x80, 0];
/// Upper bound of the bytes that the properties of a provenance add to a PUBLISH.
pub(crate) const MAX_PROPERTIES_BYTES: usize = 160 + 2 * MAX_NAME_BYTES;

/// Last byte of a provenance that [stands for source properties](crate::packed_source), if access rules have allowed
/// the publisher. Neither mark occurs in UTF-8, so no name ends with one.
pub(crate) const CHECKED: u8 = 0xfe;
/// Like [`CHECKED`], for a publisher to which no access rules applied.
pub(crate) const UNCHECKED: u8 = 0xff;

/// Time, ID and publisher with which a message was accepted. They stay the same in all queues, on all nodes and after
/// restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Provenance<'a> {
    /// Time of the accepting node's system clock, in milliseconds since 1970.
    pub accepted_ms: u64,
    /// Number that is unique among the messages with the same time.
    pub serial: u64,
    /// Client ID of the publisher; empty for the server's own messages.
    pub client_id: &'a str,
    /// User name of the publisher; empty if there is none.
    pub user_name: &'a str,
}

impl<'a> Provenance<'a> {
    /// Maximum bytes of an encoded provenance.
    pub const MAX_BYTES: usize =
        HEADER_BYTES + NUMBER_TAG.len() + size_of::<u128>() + 2 * MAX_NAME_BYTES;

    /// Appends the encoded provenance, as messages, the store and frames between nodes contain it. The time, the serial
    /// number and the length of the client ID are big-endian numbers of 8, 8 and 2 bytes. The client ID and the user
    /// name follow.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let [client_id, user_name] = [self.client_id, self.user_name].map(|name| {
            if name.len() <= MAX_NAME_BYTES {
                name
            } else {
                ""
            }
        });
        let mut fixed = [0; HEADER_BYTES];
        fixed[..8].copy_from_slice(&self.accepted_ms.to_be_bytes());
        fixed[8..16].copy_from_slice(&self.serial.to_be_bytes());
        fixed[16..].copy_from_slice(&(client_id.len() as u16).to_be_bytes());
        out.extend_from_slice(&fixed);
        out.extend_from_slice(client_id.as_bytes());
        out.extend_from_slice(user_name.as_bytes());
    }

    /// Returns the encoded provenance of a message in the queue for another node. Its ID is followed by a tag, and by
    /// the sequence and the position of `number` as big-endian numbers of 8 bytes each.
    pub(crate) fn encode_with_number(&self, number: MessageNumber) -> Vec<u8> {
        let mut out = Vec::new();
        self.encode(&mut out);
        let field = NUMBER_TAG.into_iter().chain(number.to_bits().to_be_bytes());
        out.splice(ID_BYTES..ID_BYTES, field);
        out
    }

    /// Returns the number in an encoded provenance, if it has one.
    pub fn number(bytes: &[u8]) -> Option<MessageNumber> {
        split_number(bytes.get(ID_BYTES..)?).0
    }

    /// Decodes the result of [`Provenance::encode`]. Returns `None` if the bytes are empty or invalid. Ignores a
    /// [number](Provenance::number) and a [source mark](Provenance::has_source_mark).
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (accepted_ms, rest) = split_mark(bytes).0.split_first_chunk()?;
        let (serial, rest) = rest.split_first_chunk()?;
        let (length, names) = split_number(rest).1.split_first_chunk()?;
        let names = std::str::from_utf8(names).ok()?;
        let (client_id, user_name) = names.split_at_checked(u16::from_be_bytes(*length).into())?;
        (client_id.len().max(user_name.len()) <= MAX_NAME_BYTES).then_some(Provenance {
            accepted_ms: u64::from_be_bytes(*accepted_ms),
            serial: u64::from_be_bytes(*serial),
            client_id,
            user_name,
        })
    }

    /// Returns whether an encoded provenance ends with the mark that stands for a message's source properties in
    /// memory. Bytes from a disk or another node that do are invalid.
    #[inline]
    pub fn has_source_mark(bytes: &[u8]) -> bool {
        split_mark(bytes).1.is_some()
    }

    /// Returns the ID of the message: 32 hexadecimal digits, which sort by time.
    pub fn id(&self) -> String {
        format!("{:016x}{:016x}", self.accepted_ms, self.serial)
    }
}

/// Splits the bytes after the ID of an encoded provenance into the optional number and the rest.
fn split_number(bytes: &[u8]) -> (Option<MessageNumber>, &[u8]) {
    let field = bytes.strip_prefix(&NUMBER_TAG);
    match field.and_then(<[u8]>::split_first_chunk) {
        Some((bits, rest)) => (MessageNumber::from_bits(u128::from_be_bytes(*bits)), rest),
        None => (None, bytes),
    }
}

/// Splits an encoded provenance from the mark that may follow it.
#[inline(always)]
pub(crate) fn split_mark(provenance: &[u8]) -> (&[u8], Option<u8>) {
    match provenance {
        [rest @ .., mark @ (CHECKED | UNCHECKED)] if rest.len() >= HEADER_BYTES => {
            (rest, Some(*mark))
        }
        _ => (provenance, None),
    }
}

/// Content of the properties [`PROVENANCE_PROPERTY`] of a PUBLISH.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProvenanceProperties<'a> {
    /// QoS with which the original publisher sent the message. The PUBLISH that carries these properties to a
    /// subscriber may have a different QoS.
    pub qos: Qos,
    /// `None` if the message was stored or forwarded by a release before 0.3.0.
    pub provenance: Option<Provenance<'a>>,
    /// Number of a QoS 1 message from the queue for another node.
    pub number: Option<MessageNumber>,
}

impl<'a> ProvenanceProperties<'a> {
    /// Number of User Properties that encode a `ProvenanceProperties`: one for the QoS and message ID, one for the
    /// client ID, and one for the user name.
    const PROPERTY_COUNT: usize = 3;

    /// Returns the encoded properties, followed by `others`.
    pub(crate) fn prepend_to(&self, others: &[u8]) -> Vec<u8> {
        let id = self.provenance.as_ref().map(Provenance::id);
        let mut first = format!("{}{}", self.qos as u8, id.unwrap_or_default());
        if let Some(number) = self.number {
            first += &format!(" {:x}", number.to_bits());
        }
        let (client_id, user_name) = self
            .provenance
            .map_or(("", ""), |it| (it.client_id, it.user_name));
        let mut properties = PropertiesBuf::new();
        for value in [&*first, client_id, user_name] {
            // A plugin may have set a user name that MQTT forbids. The peer would close the connection for it.
            let value = if value.contains('\0') { "" } else { value };
            // This can't fail, because the values are short.
            let _ = properties.push(Property::UserProperty(PROVENANCE_PROPERTY, value));
        }
        [properties.as_properties().as_bytes(), others].concat()
    }

    /// Decodes the message's original QoS, time, ID and publisher from the first three User Properties of a PUBLISH,
    /// and returns them together with the remaining properties. Returns `None` unless all three are a valid
    /// [`PROVENANCE_PROPERTY`]. Later properties with that name come from the publisher, and aren't interpreted.
    pub fn split_from_other_properties(
        properties: Properties<'a>,
    ) -> Option<(Self, PropertiesBuf)> {
        let mut values = properties.user_properties();
        let mut next = || {
            values
                .next()
                .filter(|it| it.0 == PROVENANCE_PROPERTY)
                .map(|it| it.1)
        };
        let ((qos, id), client_id, user_name) = (next()?.split_at_checked(1)?, next()?, next()?);
        let (id, number) = id.split_once(' ').unwrap_or((id, ""));
        let number = u128::from_str_radix(number, 16).ok();
        let number = number.and_then(MessageNumber::from_bits);
        let provenance = u128::from_str_radix(id, 16).ok().map(|id| Provenance {
            accepted_ms: (id >> 64) as u64,
            serial: id as u64,
            client_id,
            user_name,
        });
        let qos = Qos::from_u8(qos.parse().ok()?)?;
        let (mut others, mut skipped) = (PropertiesBuf::new(), 0);
        for property in properties.iter() {
            if skipped < Self::PROPERTY_COUNT && matches!(property, Property::UserProperty(..)) {
                skipped += 1;
            } else {
                others.push(property).ok()?;
            }
        }
        let own = ProvenanceProperties {
            qos,
            provenance,
            number,
        };
        Some((own, others))
    }
}

#[cfg(test)]
mod tests {
    use dunlin_codec::{PacketType, PropertyContext};

    use super::*;

    const PROVENANCE: Provenance<'static> = Provenance {
        accepted_ms: 0x19b_1234_5678,
        serial: 0xff00_0000_0000_0002,
        client_id: "pump",
        user_name: "zoë",
    };

    const NUMBER: u128 = 7 << 64 | 0x1ff;

    fn encoded(provenance: Provenance<'_>) -> Vec<u8> {
        let mut bytes = Vec::new();
        provenance.encode(&mut bytes);
        bytes
    }

    fn parse(bytes: &[u8]) -> Properties<'_> {
        Properties::parse(bytes, PropertyContext::Packet(PacketType::Publish)).unwrap()
    }

    #[test]
    fn the_encoding_never_changes() {
        let expected = b"\0\0\x01\x9b\x12\x34\x56\x78\xff\0\0\0\0\0\0\x02\0\x04pumpzo\xc3\xab";
        assert_eq!(encoded(PROVENANCE), expected);
        assert_eq!(Provenance::decode(expected), Some(PROVENANCE));
        assert_eq!(PROVENANCE.id(), "0000019b12345678ff00000000000002");
        for end in 0..HEADER_BYTES + 4 {
            assert_eq!(Provenance::decode(&expected[..end]), None);
        }
    }

    #[test]
    fn the_encoding_of_a_number_never_changes() {
        let number = MessageNumber::from_bits(NUMBER).unwrap();
        let nameless = Provenance {
            client_id: "",
            user_name: "",
            ..PROVENANCE
        };
        for provenance in [PROVENANCE, nameless] {
            let plain = encoded(provenance);
            let field = b"\x80\0\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\x01\xff";
            let numbered = provenance.encode_with_number(number);
            assert_eq!(numbered, [&plain[..16], field, &plain[16..]].concat());
            assert_eq!(Provenance::decode(&numbered), Some(provenance));
            assert_eq!(Provenance::number(&numbered), Some(number));
            assert_eq!(Provenance::number(&plain), None);
            assert!(!Provenance::has_source_mark(&numbered));
        }
    }

    #[test]
    fn very_long_names_are_omitted() {
        let client_id = &"x".repeat(MAX_NAME_BYTES + 1);
        let bytes = encoded(Provenance {
            client_id,
            ..PROVENANCE
        });
        let expected = Provenance {
            client_id: "",
            ..PROVENANCE
        };
        assert_eq!(Provenance::decode(&bytes), Some(expected));
    }

    #[test]
    fn the_properties_never_change() {
        let (qos, provenance) = (Qos::AtLeastOnce, Some(PROVENANCE));
        let name = "\x26\0\x11dunlin-provenance";
        let expected =
            format!("{name}\0\x2110000019b12345678ff00000000000002{name}\0\x04pump{name}\0\x04zoë");
        let mut own = ProvenanceProperties {
            qos,
            provenance,
            number: None,
        };
        assert_eq!(own.prepend_to(&[]), expected.as_bytes());
        own.number = MessageNumber::from_bits(NUMBER);
        let expected = expected
            .replace("\x21", "\x33")
            .replace("0002", "0002 700000000000001ff");
        assert_eq!(own.prepend_to(&[]), expected.as_bytes());
        let read = ProvenanceProperties::split_from_other_properties(parse(expected.as_bytes()));
        assert_eq!(read.unwrap().0, own);
    }

    #[test]
    fn a_publisher_cannot_forge_its_provenance() {
        let forged = ProvenanceProperties {
            qos: Qos::ExactlyOnce,
            provenance: Some(Provenance {
                user_name: "admin",
                ..PROVENANCE
            }),
            number: MessageNumber::from_bits(NUMBER),
        };
        let forged = forged.prepend_to(&[1, 1]);
        for provenance in [None, Some(PROVENANCE)] {
            let own = ProvenanceProperties {
                qos: Qos::AtMostOnce,
                provenance,
                number: None,
            };
            let bytes = own.prepend_to(&forged);
            let (read, others) =
                ProvenanceProperties::split_from_other_properties(parse(&bytes)).unwrap();
            assert_eq!(
                (read, others.as_properties().as_bytes()),
                (own, &forged[..])
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn random_bytes_are_decoded_safely(bytes in proptest::collection::vec(0..4u8, 0..40)) {
            if let Some(provenance) = Provenance::decode(&bytes) {
                proptest::prop_assert_eq!(encoded(provenance), bytes);
            }
        }
    }
}
