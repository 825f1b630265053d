//! Messages above the packet limit. An MQTT 3 broker can't be told the limit, and would send such a message again on
//! every connection, so the client acknowledges it and discards its payload.

use dunlin_codec::{PacketId, Publish, Qos, packet_length};
use dunlin_session::Failure;

/// Packet type of PUBLISH, in the upper half of the first byte.
const PUBLISH: u8 = 3;
const DUP_FLAG: u8 = 0b1000;

/// Message whose payload was discarded.
pub(crate) struct OversizedMessage {
    pub topic: String,
    pub packet_bytes: usize,
}

/// Returns the size of the packet at the start of `input`, if it is a PUBLISH of more than `max_bytes`.
pub(super) fn oversized_publish_bytes(input: &[u8], max_bytes: u32) -> Option<usize> {
    packet_length(input).filter(|bytes| *bytes > max_bytes as usize && input[0] >> 4 == PUBLISH)
}

/// Decodes the start of an MQTT 3 PUBLISH whose length is known, and leaves out the payload. Returns `None` if more bytes
/// are needed.
///
/// # Errors
/// The packet is malformed.
pub(super) fn decode_without_payload(input: &[u8]) -> Result<Option<Publish<'_>>, Failure> {
    let malformed = || Failure::protocol("malformed PUBLISH above the maximum packet size");
    let qos = Qos::from_u8(input[0] >> 1 & 3).ok_or_else(malformed)?;
    let Some((topic, rest)) = split_topic(input) else {
        return Ok(None);
    };
    let packet_id = match (qos, rest.first_chunk()) {
        (Qos::AtMostOnce, _) => None,
        (_, Some(id)) => Some(PacketId::new(u16::from_be_bytes(*id)).ok_or_else(malformed)?),
        (_, None) => return Ok(None),
    };
    Ok(Some(Publish {
        dup: input[0] & DUP_FLAG != 0,
        qos,
        topic: str::from_utf8(topic).map_err(|_| malformed())?,
        packet_id,
        ..Publish::default()
    }))
}

/// Returns the topic of a PUBLISH, and the bytes after it.
fn split_topic(input: &[u8]) -> Option<(&[u8], &[u8])> {
    let last_length_byte = 1 + input[1..].iter().position(|byte| byte & 0x80 == 0)?;
    let (length, rest) = input[last_length_byte + 1..].split_first_chunk()?;
    rest.split_at_checked(u16::from_be_bytes(*length).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packet_is_decoded_as_soon_as_its_id_has_arrived() {
        let start = [0x3A, 0x80, 0x01, 0, 1, b't', 0, 7];
        assert_eq!(oversized_publish_bytes(&start, 130), Some(131));
        assert_eq!(oversized_publish_bytes(&start, 131), None);
        for end in 3..start.len() {
            assert!(decode_without_payload(&start[..end]).unwrap().is_none());
        }
        let publish = decode_without_payload(&start).unwrap().unwrap();
        assert_eq!((publish.topic, publish.packet_id), ("t", PacketId::new(7)));
        assert!(decode_without_payload(&[0x32, 0x80, 0x01, 0, 1, b't', 0, 0]).is_err());
    }
}
