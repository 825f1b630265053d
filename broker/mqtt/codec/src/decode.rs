//! Packet decoder. Handles the fixed header (MQTT 5, 2.1) and calls the decoder of each packet type.

use crate::wire::{Reader, VarInt};
use crate::{
    Ack, Auth, Connack, Connect, DecodeError, Disconnect, Packet, PacketType, Publish, ReasonCode,
    Suback, Subscribe, Unsubscribe, Version,
};

/// Result of decoding the start of a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decoded<'a> {
    /// Complete packet.
    Packet {
        /// Decoded packet, which borrows from the buffer.
        packet: Packet<'a>,
        /// Length of the packet in bytes.
        length: usize,
    },
    /// Incomplete packet without errors so far.
    Incomplete {
        /// Length of the whole packet in bytes, if known. Never exceeds the maximum packet size.
        needed: Option<usize>,
    },
}

/// Decodes one packet from the start of `bytes`.
///
/// `version` is the protocol version of the connection. A CONNECT contains its own version. Packets longer than
/// `maximum_packet_size` bytes, including the fixed header, are refused as soon as their length is known. A CONNECT
/// that is too long is only refused once its version is known, so that the server can send a CONNACK.
///
/// # Errors
/// If the packet is malformed or contains a protocol error. Errors that depend on other packets are not detected.
pub fn decode(
    bytes: &[u8],
    version: Version,
    maximum_packet_size: u32,
) -> Result<Decoded<'_>, DecodeError> {
    let Some((&first_byte, after)) = bytes.split_first() else {
        return Ok(Decoded::Incomplete { needed: None });
    };
    let packet_type = check_first_byte(first_byte, version)?;
    let Some(remaining) = VarInt::read(after)? else {
        return Ok(Decoded::Incomplete { needed: None });
    };
    if remaining.is_overlong
        && packet_type != PacketType::Connect
        && version.requires_minimal_var_int_encoding()
    {
        return Err(DecodeError::OVERLONG);
    }
    let header = 1 + remaining.len;
    let length = header + remaining.value as usize;
    if length > maximum_packet_size as usize {
        let refused = DecodeError::new(
            ReasonCode::PacketTooLarge,
            "the packet is larger than the accepted maximum [MQTT-3.2.2-15]",
        );
        let refused = match packet_type {
            PacketType::Connect => {
                Connect::add_protocol_version_to_error(&bytes[header..], length - header, refused)
            }
            _ => Some(refused),
        };
        return refused.map_or(Ok(Decoded::Incomplete { needed: None }), Err);
    }
    let Some(body) = bytes.get(header..length) else {
        return Ok(Decoded::Incomplete {
            needed: Some(length),
        });
    };
    let reader = Reader::new(body);
    // Constructs each packet in its final location, because moving it costs as much as parsing it.
    let decoded = |packet| Ok(Decoded::Packet { packet, length });
    let ack = || Ack::decode(packet_type, reader, version);
    let suback = || Suback::decode(packet_type, reader, version);
    match packet_type {
        PacketType::Publish => decoded(Packet::Publish(Publish::decode(
            first_byte, reader, version, "",
        )?)),
        PacketType::Puback => decoded(Packet::Puback(ack()?)),
        PacketType::Pubrec => decoded(Packet::Pubrec(ack()?)),
        PacketType::Pubrel => decoded(Packet::Pubrel(ack()?)),
        PacketType::Pubcomp => decoded(Packet::Pubcomp(ack()?)),
        PacketType::Connect => decoded(Packet::Connect(Connect::decode(
            first_byte,
            reader,
            remaining.is_overlong,
        )?)),
        PacketType::Connack => decoded(Packet::Connack(Connack::decode(reader, version)?)),
        PacketType::Subscribe => decoded(Packet::Subscribe(Subscribe::decode(reader, version)?)),
        PacketType::Suback => decoded(Packet::Suback(suback()?)),
        PacketType::Unsubscribe => {
            decoded(Packet::Unsubscribe(Unsubscribe::decode(reader, version)?))
        }
        PacketType::Unsuback => decoded(Packet::Unsuback(suback()?)),
        PacketType::Pingreq => reader.finish().and_then(|()| decoded(Packet::Pingreq)),
        PacketType::Pingresp => reader.finish().and_then(|()| decoded(Packet::Pingresp)),
        PacketType::Disconnect => decoded(Packet::Disconnect(Disconnect::decode(reader, version)?)),
        PacketType::Auth => decoded(Packet::Auth(Auth::decode(reader)?)),
    }
}

/// Decodes a PUBLISH from the start of `bytes`. Returns `None` for other packet types, for incomplete packets, and if
/// the packet is too large or its length isn't encoded in the shortest form. Faster than [`decode`] for a series of
/// PUBLISH packets. `known` is a topic that was validated before. If the packet has the same topic, the result refers
/// to `known` and validation is skipped.
///
/// # Errors
/// Same errors as [`decode`], except for the two length errors that return `None`.
#[inline]
pub fn decode_publish<'a>(
    bytes: &'a [u8],
    version: Version,
    maximum_packet_size: u32,
    known: &'a str,
) -> Result<Option<(Publish<'a>, usize)>, DecodeError> {
    let Some((&first_byte, after)) = bytes.split_first() else {
        return Ok(None);
    };
    if PacketType::from_first_byte(first_byte) != Some(PacketType::Publish) {
        return Ok(None);
    }
    Publish::check_first_byte(first_byte, version)?;
    let Some(remaining) = VarInt::read(after)? else {
        return Ok(None);
    };
    let header = 1 + remaining.len;
    let length = header + remaining.value as usize;
    // If the length is invalid, returns `None`, so that the caller uses `decode` and gets its error.
    let refused = length > maximum_packet_size as usize
        || remaining.is_overlong && version.requires_minimal_var_int_encoding();
    let Some(body) = bytes.get(header..length).filter(|_| !refused) else {
        return Ok(None);
    };
    let publish = Publish::decode(first_byte, Reader::new(body), version, known)?;
    Ok(Some((publish, length)))
}

/// Returns the length in bytes of the first packet, including the fixed header, or `None` if it is invalid or isn't
/// known yet.
pub fn packet_length(bytes: &[u8]) -> Option<usize> {
    let remaining = VarInt::read(bytes.get(1..)?).ok()??;
    Some(1 + remaining.len + remaining.value as usize)
}

/// Checks packet type and flags of a packet before its other bytes have arrived.
fn check_first_byte(byte: u8, version: Version) -> Result<PacketType, DecodeError> {
    let packet_type = PacketType::from_first_byte(byte)
        .ok_or(DecodeError::malformed("packet type 0 (MQTT 5, 2.1.2)"))?;
    match packet_type {
        PacketType::Publish => {
            Publish::check_first_byte(byte, version)?;
            return Ok(packet_type);
        }
        // The valid flags of a CONNECT depend on its protocol version, which follows later in the packet.
        PacketType::Connect => return Ok(packet_type),
        PacketType::Auth if !version.has_auth() => {
            return Err(DecodeError::malformed(
                "packet type 15 before version 5 (2.2.1)",
            ));
        }
        _ => {}
    }
    let mut flags = byte & 0x0F;
    if version.has_lax_flags() && packet_type.fixed_flags() != 0 {
        flags &= !0x08; // MQTT 3.1 allows DUP in PUBREL, SUBSCRIBE and UNSUBSCRIBE
    }
    if flags != packet_type.fixed_flags() {
        return Err(DecodeError::RESERVED_FLAGS);
    }
    Ok(packet_type)
}
