//! Decodes the fields of a packet.

use super::var_int::VarInt;
use crate::{DecodeError, PacketId, PacketType, ReasonCode};

/// Reads the fields of a packet in order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

const TRUNCATED: DecodeError = DecodeError::malformed("the packet ends inside a field");

impl<'a> Reader<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    pub(crate) const fn rest(&self) -> &'a [u8] {
        self.rest
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Returns an error if bytes remain after the last field.
    pub(crate) const fn finish(&self) -> Result<(), DecodeError> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(DecodeError::malformed(
                "bytes follow the packet's last field",
            ))
        }
    }

    pub(crate) fn slice(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        let (taken, rest) = self.rest.split_at_checked(len).ok_or(TRUNCATED)?;
        self.rest = rest;
        Ok(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (taken, rest) = self.rest.split_first_chunk().ok_or(TRUNCATED)?;
        self.rest = rest;
        Ok(*taken)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, DecodeError> {
        self.array().map(|[byte]| byte)
    }

    pub(crate) fn u16(&mut self) -> Result<u16, DecodeError> {
        self.array().map(u16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, DecodeError> {
        self.array().map(u32::from_be_bytes)
    }

    /// Reads a variable byte integer within a packet. Only MQTT 5 has them, and it requires the shortest encoding.
    pub(crate) fn var_int(&mut self) -> Result<u32, DecodeError> {
        match VarInt::read(self.rest)? {
            Some(number) if number.is_overlong => Err(DecodeError::OVERLONG),
            Some(number) => {
                self.slice(number.len)?;
                Ok(number.value)
            }
            None => Err(TRUNCATED),
        }
    }

    /// Reads binary data with a two-byte length prefix (MQTT 5, 1.5.6).
    pub(crate) fn binary(&mut self) -> Result<&'a [u8], DecodeError> {
        let len = self.u16()?;
        self.slice(usize::from(len))
    }

    /// Reads a UTF-8 string (MQTT 5, 1.5.4).
    #[inline]
    pub(crate) fn text(&mut self) -> Result<&'a str, DecodeError> {
        check_text(self.binary()?)
    }

    /// Reads a UTF-8 string. If it is equal to `known`, which was validated before, returns `known` and skips
    /// validation.
    #[inline]
    pub(crate) fn text_skipping_validation_if_equal_to(
        &mut self,
        known: &'a str,
    ) -> Result<&'a str, DecodeError> {
        let bytes = self.binary()?;
        if bytes == known.as_bytes() {
            Ok(known)
        } else {
            check_text(bytes)
        }
    }

    pub(crate) fn packet_id(&mut self) -> Result<PacketId, DecodeError> {
        PacketId::new(self.u16()?)
            .ok_or(DecodeError::protocol("packet identifier 0 [MQTT-2.2.1-3]"))
    }

    /// Reads a reason code and checks that the packet type allows it.
    pub(crate) fn reason_code(
        &mut self,
        packet_type: PacketType,
    ) -> Result<ReasonCode, DecodeError> {
        let reason = ReasonCode::from_u8(self.u8()?).ok_or(DecodeError::malformed(
            "an unknown reason code (MQTT 5, 2.4)",
        ))?;
        if !reason.is_valid_in(packet_type) {
            return Err(DecodeError::protocol(
                "a reason code is not allowed in this packet (MQTT 5, table 2-6)",
            ));
        }
        Ok(reason)
    }
}

/// Checks that a string is valid UTF-8 [MQTT-1.5.4-1] without U+0000 [MQTT-1.5.4-2].
#[inline]
pub(crate) fn check_text(bytes: &[u8]) -> Result<&str, DecodeError> {
    let text = core::str::from_utf8(bytes)
        .map_err(|_| DecodeError::malformed("a string is not UTF-8 [MQTT-1.5.4-1]"))?;
    if has_nul(bytes) {
        return Err(DecodeError::malformed(
            "a string contains U+0000 [MQTT-1.5.4-2]",
        ));
    }
    Ok(text)
}

/// Returns whether `bytes` contains a zero byte. Checks eight bytes at a time, which is faster than a generic search in
/// short strings such as topics.
fn has_nul(bytes: &[u8]) -> bool {
    const LOW_BITS: u64 = 0x0101_0101_0101_0101;
    const HIGH_BITS: u64 = 0x8080_8080_8080_8080;
    let word_has_nul = |word: &[u8; 8]| {
        let word = u64::from_le_bytes(*word);
        word.wrapping_sub(LOW_BITS) & !word & HIGH_BITS != 0
    };
    match bytes.last_chunk::<8>() {
        Some(last) => word_has_nul(last) || bytes.as_chunks::<8>().0.iter().any(word_has_nul),
        None => bytes.contains(&0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nul_is_found_at_every_position() {
        for len in 0..40 {
            let clean: Vec<u8> = "\u{1}\u{7F}\u{80}\u{7FF}"
                .bytes()
                .cycle()
                .take(len)
                .collect();
            assert!(!has_nul(&clean));
            for at in 0..len {
                let mut dirty = clean.clone();
                dirty[at] = 0;
                assert!(has_nul(&dirty), "at {at} of {len}");
            }
        }
    }
}
