//! PUBLISH (MQTT 5, 3.3), with a fast encoder for delivery to many subscribers.

use core::num::{NonZeroU16, NonZeroU32};

use crate::properties::id;
use crate::wire::{Reader, Sink, var_int_len};
use crate::{
    DecodeError, EncodeError, MAX_REMAINING_LENGTH, PacketId, PacketType, Properties,
    PropertyContext, Qos, Version,
};

/// PUBLISH packet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Publish<'a> {
    /// Whether the packet may be a retransmission. Never set for QoS 0 [MQTT-3.3.1-2].
    pub dup: bool,
    /// QoS of the message.
    pub qos: Qos,
    /// RETAIN flag. In packets to the server, it requests storage of the message. In packets to a client, it marks a
    /// stored message, or repeats the publisher's flag if the subscription has Retain As Published.
    pub retain: bool,
    /// Topic. Valid UTF-8, but not yet validated as a topic name. May be empty if there is a topic alias.
    pub topic: &'a str,
    /// Packet ID. Present only if the QoS is 1 or 2 [MQTT-2.2.1-2].
    pub packet_id: Option<PacketId>,
    /// Properties of the packet. Always empty in MQTT 3.x.
    pub properties: Properties<'a>,
    /// Payload. May be empty.
    pub payload: &'a [u8],
}

const DUP: u8 = 0x08;
const RETAIN: u8 = 0x01;

impl<'a> Publish<'a> {
    /// Checks QoS and DUP in the first byte of a PUBLISH.
    pub(crate) fn check_first_byte(byte: u8, version: Version) -> Result<(), DecodeError> {
        match byte >> 1 & 3 {
            3 => Err(DecodeError::malformed("PUBLISH with QoS 3 [MQTT-3.3.1-4]")),
            0 if byte & DUP != 0 && !version.has_lax_flags() => Err(DecodeError::protocol(
                "PUBLISH with DUP at QoS 0 [MQTT-3.3.1-2]",
            )),
            _ => Ok(()),
        }
    }

    /// Decodes a PUBLISH after [`check_first_byte`](Self::check_first_byte). `known` is a topic that was validated
    /// before. Inlined, so that the packet is constructed in its final location.
    #[inline(always)]
    pub(crate) fn decode(
        first_byte: u8,
        mut reader: Reader<'a>,
        version: Version,
        known: &'a str,
    ) -> Result<Self, DecodeError> {
        let qos = match first_byte >> 1 & 3 {
            0 => Qos::AtMostOnce,
            1 => Qos::AtLeastOnce,
            _ => Qos::ExactlyOnce,
        };
        let topic = reader.text_skipping_validation_if_equal_to(known)?;
        let packet_id = match qos {
            Qos::AtMostOnce => None,
            _ => Some(reader.packet_id()?),
        };
        let properties = if version.has_properties() {
            Properties::read(&mut reader, PropertyContext::Packet(PacketType::Publish))?
        } else {
            Properties::EMPTY
        };
        Ok(Self {
            dup: first_byte & DUP != 0 && qos != Qos::AtMostOnce,
            qos,
            retain: first_byte & RETAIN != 0,
            topic,
            packet_id,
            properties,
            payload: reader.rest(),
        })
    }

    /// Converts the packet to [`PublishParts`], which the encoder needs.
    pub(crate) const fn parts(&self) -> PublishParts<'a> {
        PublishParts {
            dup: self.dup,
            qos: self.qos,
            retain: self.retain,
            topic: self.topic.as_bytes(),
            packet_id: self.packet_id,
            forwarded: self.properties.as_bytes(),
            message_expiry_interval: None,
            topic_alias: None,
            subscription_identifiers: &[],
            payload: self.payload,
        }
    }
}

/// PUBLISH for one subscriber, composed of data that all subscribers share and data for this subscriber. Encoding
/// allocates memory only if the output buffer must grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PublishParts<'a> {
    /// Whether the packet may be a retransmission. Never set for QoS 0 [MQTT-3.3.1-2].
    pub dup: bool,
    /// QoS of this delivery.
    pub qos: Qos,
    /// RETAIN flag, which depends on the options of the subscription.
    pub retain: bool,
    /// Topic name, or an empty string if the packet has only a topic alias. At most 65,535 bytes of UTF-8.
    pub topic: &'a [u8],
    /// Packet ID. Present only if the QoS is 1 or 2 [MQTT-2.2.1-2].
    pub packet_id: Option<PacketId>,
    /// Encoded properties from the publisher, as returned by [`Properties::copy_forwarded`]. Omitted in MQTT 3.x.
    pub forwarded: &'a [u8],
    /// Remaining time in seconds until the message expires.
    pub message_expiry_interval: Option<u32>,
    /// Topic alias that replaces or introduces the topic name on this connection.
    pub topic_alias: Option<NonZeroU16>,
    /// Subscription identifiers of the matching subscriptions, each from 1 to 268,435,455.
    pub subscription_identifiers: &'a [NonZeroU32],
    /// Payload. May be empty.
    pub payload: &'a [u8],
}

impl PublishParts<'_> {
    /// Returns the length of the whole packet in bytes, for comparison with the receiver's Maximum Packet Size.
    pub fn encoded_len(&self, version: Version) -> usize {
        let remaining = self.remaining_len(version);
        1 + var_int_len(remaining) + remaining
    }

    /// Appends the packet to `out`.
    ///
    /// # Errors
    /// If the packet or a field is too long, a subscription identifier is out of range, or packet ID and DUP don't
    /// match the QoS. `out` stays unchanged.
    #[inline(always)]
    pub fn encode(&self, version: Version, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        self.encode_head(version, out)?;
        out.extend_from_slice(self.payload);
        Ok(())
    }

    /// Appends the packet without its payload. The caller can then send a large payload with a vectored write, without
    /// copying it.
    ///
    /// # Errors
    /// If the packet or a field is too long, a subscription identifier is out of range, or packet ID and DUP don't
    /// match the QoS. `out` stays unchanged.
    #[inline(always)]
    pub fn encode_head(&self, version: Version, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        self.check()?;
        let remaining = self.remaining_len(version);
        if remaining > MAX_REMAINING_LENGTH {
            return Err(EncodeError::PacketTooLarge);
        }
        out.reserve(5 + remaining - self.payload.len());
        out.u8(self.first_byte());
        out.var_int(remaining);
        out.binary(self.topic);
        if let Some(packet_id) = self.packet_id {
            out.u16(packet_id.get());
        }
        if version.has_properties() {
            self.write_properties(out);
        }
        Ok(())
    }

    #[inline(always)]
    fn check(&self) -> Result<(), EncodeError> {
        let acknowledged = self.qos != Qos::AtMostOnce;
        if self.packet_id.is_some() != acknowledged || self.dup && !acknowledged {
            return Err(EncodeError::PacketIdMismatch);
        }
        let out_of_range = |id: &NonZeroU32| id.get() as usize > MAX_REMAINING_LENGTH;
        if self.topic.len() > usize::from(u16::MAX)
            || self.subscription_identifiers.iter().any(out_of_range)
        {
            return Err(EncodeError::FieldOutOfRange);
        }
        Ok(())
    }

    fn first_byte(&self) -> u8 {
        PacketType::Publish.first_byte()
            | (self.qos as u8) << 1
            | if self.dup { DUP } else { 0 }
            | if self.retain { RETAIN } else { 0 }
    }

    #[inline(always)]
    fn remaining_len(&self, version: Version) -> usize {
        let packet_id = if self.packet_id.is_some() { 2 } else { 0 };
        let properties = if version.has_properties() {
            let len = self.properties_len();
            var_int_len(len) + len
        } else {
            0
        };
        2 + self.topic.len() + packet_id + properties + self.payload.len()
    }

    #[inline(always)]
    fn properties_len(&self) -> usize {
        let identifiers = self.subscription_identifiers.iter();
        self.forwarded.len()
            + if self.message_expiry_interval.is_some() {
                5
            } else {
                0
            }
            + if self.topic_alias.is_some() { 3 } else { 0 }
            + identifiers
                .map(|id| 1 + var_int_len(id.get() as usize))
                .sum::<usize>()
    }

    #[inline(always)]
    fn write_properties(&self, out: &mut Vec<u8>) {
        out.var_int(self.properties_len());
        if let Some(seconds) = self.message_expiry_interval {
            out.u8(id::MESSAGE_EXPIRY_INTERVAL);
            out.bytes(&seconds.to_be_bytes());
        }
        if let Some(alias) = self.topic_alias {
            out.u8(id::TOPIC_ALIAS);
            out.u16(alias.get());
        }
        for &identifier in self.subscription_identifiers {
            out.u8(id::SUBSCRIPTION_IDENTIFIER);
            out.var_int(identifier.get() as usize);
        }
        out.bytes(self.forwarded);
    }
}
