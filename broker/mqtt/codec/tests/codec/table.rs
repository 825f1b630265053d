//! Functions and macros that check whether packets are encoded and decoded as expected, or refused.

use dunlin_codec::{
    DecodeError, Decoded, Packet, PacketId, PropertiesBuf, Property, ReasonCode, ReasonCodesBuf,
    SubscribeFiltersBuf, SubscriptionOptions, UnsubscribeFiltersBuf, Version, decode, encode,
    encoded_len,
};

pub const LIMIT: u32 = u32::MAX;

/// Checks that `bytes` decode to `packet`, and that `packet` encodes to `bytes`.
#[track_caller]
pub fn both_ways(version: Version, bytes: &[u8], packet: &Packet<'_>) {
    decodes_as(version, bytes, packet);
    assert_eq!(encoded(version, packet), bytes);
}

/// Checks that `bytes` decode to `packet`, and that each shorter prefix is incomplete but valid.
#[track_caller]
pub fn decodes_as(version: Version, bytes: &[u8], packet: &Packet<'_>) {
    let complete = Decoded::Packet {
        packet: *packet,
        length: bytes.len(),
    };
    assert_eq!(decode(bytes, version, LIMIT), Ok(complete));
    for end in 0..bytes.len() {
        match decode(&bytes[..end], version, LIMIT) {
            Ok(Decoded::Incomplete {
                needed: Some(needed),
            }) => assert_eq!(needed, bytes.len()),
            Ok(Decoded::Incomplete { needed: None }) => assert!(end < 5),
            other => panic!("{end} bytes of the packet gave {other:?}"),
        }
    }
    let mut followed = bytes.to_vec();
    followed.extend_from_slice(b"\xFF\xFF");
    assert_eq!(
        decode(&followed, version, LIMIT),
        Ok(complete),
        "what follows is left alone"
    );
}

/// Checks that decoding fails with this reason code, and that the error message contains `message`.
#[track_caller]
pub fn refused(version: Version, bytes: &[u8], reason: ReasonCode, message: &str) -> DecodeError {
    match decode(bytes, version, LIMIT) {
        Err(error) => {
            assert_eq!(error.reason, reason, "{error}");
            assert!(
                error.message.contains(message),
                "{:?} does not say {message:?}",
                error.message
            );
            error
        }
        Ok(decoded) => panic!("accepted as {decoded:?}"),
    }
}

/// Creates a test from each row `name: version, bytes => reason, message;`. It checks that the decoder refuses the
/// bytes.
macro_rules! refuses {
    ($($name:ident: $version:ident, $bytes:expr => $reason:ident, $message:literal;)*) => {
        $(
            #[test]
            fn $name() {
                let version = dunlin_codec::Version::$version;
                let reason = dunlin_codec::ReasonCode::$reason;
                crate::table::refused(version, $bytes, reason, $message);
            }
        )*
    };
}
pub(crate) use refuses;

#[track_caller]
pub fn encoded(version: Version, packet: &Packet<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    encode(packet, version, &mut out).expect("the packet has an encoding");
    assert_eq!(encoded_len(packet, version), out.len());
    out
}

pub fn id(id: u16) -> PacketId {
    PacketId::new(id).expect("not zero")
}

pub fn properties(list: &[Property<'_>]) -> PropertiesBuf {
    let mut properties = PropertiesBuf::new();
    for property in list {
        properties.push(*property).expect("in range");
    }
    properties
}

pub fn filters(list: &[(&str, SubscriptionOptions)]) -> SubscribeFiltersBuf {
    let mut filters = SubscribeFiltersBuf::new();
    for (filter, options) in list {
        filters.push(filter, *options).expect("short");
    }
    filters
}

pub fn names(list: &[&str]) -> UnsubscribeFiltersBuf {
    let mut filters = UnsubscribeFiltersBuf::new();
    for filter in list {
        filters.push(filter).expect("short");
    }
    filters
}

pub fn reasons(list: &[ReasonCode]) -> ReasonCodesBuf {
    list.iter().copied().collect()
}
