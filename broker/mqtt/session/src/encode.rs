//! Encoding of packets that must be valid and small enough for the peer.

use dunlin_codec::{
    Auth, Packet, Properties, PropertiesBuf, Property, ReasonCode, Version, encode, encoded_len,
};

use crate::Failure;

/// Encodes an AUTH packet.
pub(crate) fn write_auth(method: Option<&str>, reason: ReasonCode, data: &[u8], out: &mut Vec<u8>) {
    let mut properties = PropertiesBuf::new();
    if let Some(method) = method {
        push_property(&mut properties, Property::AuthenticationMethod(method));
    }
    if !data.is_empty() {
        push_property(&mut properties, Property::AuthenticationData(data));
    }
    let auth = Auth {
        reason,
        properties: properties.as_properties(),
    };
    write_packet(&Packet::Auth(auth), Version::Mqtt5, out);
}

/// Encodes an AUTH packet for a client with a Maximum Packet Size.
///
/// # Errors
/// The AUTH packet exceeds `maximum_packet_size` [MQTT-3.1.2-24].
pub(crate) fn write_auth_within(
    maximum_packet_size: u32,
    method: Option<&str>,
    reason: ReasonCode,
    data: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Failure> {
    let start = out.len();
    write_auth(method, reason, data, out);
    if out.len() - start <= maximum_packet_size as usize {
        return Ok(());
    }
    out.truncate(start);
    Err(Failure::new(
        ReasonCode::PacketTooLarge,
        "AUTH exceeds the client's Maximum Packet Size [MQTT-3.1.2-24]",
    ))
}

/// Adds a property that must be valid. Debug builds check this.
pub(crate) fn push_property(properties: &mut PropertiesBuf, property: Property<'_>) {
    let added = properties.push(property);
    debug_assert!(added.is_ok(), "{added:?}");
}

/// Encodes a packet that must be within the limits of MQTT. Debug builds check this.
pub(crate) fn write_packet(packet: &Packet<'_>, version: Version, out: &mut Vec<u8>) {
    let written = encode(packet, version, out);
    debug_assert!(written.is_ok(), "{written:?}");
}

/// Encodes a packet with a reason string. Omits the reason string, or else the packet, if it would exceed the peer's
/// Maximum Packet Size.
pub(crate) fn write_with_reason_string(
    message: &str,
    maximum_packet_size: u32,
    version: Version,
    out: &mut Vec<u8>,
    packet: impl for<'q> Fn(Properties<'q>) -> Packet<'q>,
) {
    let mut properties = PropertiesBuf::new();
    if version.has_properties() && !message.is_empty() {
        push_property(&mut properties, Property::ReasonString(message));
    }
    for properties in [properties.as_properties(), Properties::EMPTY] {
        let packet = packet(properties);
        if encoded_len(&packet, version) <= maximum_packet_size as usize {
            return write_packet(&packet, version, out);
        }
    }
}
