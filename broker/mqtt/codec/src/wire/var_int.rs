//! Variable byte integers (MQTT 5, 1.5.5).

use crate::DecodeError;

/// Decoded variable byte integer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VarInt {
    pub(crate) value: u32,
    /// Length of the encoding in bytes, from 1 to 4.
    pub(crate) len: usize,
    /// Whether a shorter encoding exists.
    pub(crate) is_overlong: bool,
}

impl VarInt {
    /// Decodes a variable byte integer. Returns `None` if `bytes` ends before the integer does.
    #[inline]
    pub(crate) fn read(bytes: &[u8]) -> Result<Option<Self>, DecodeError> {
        // Most packets and properties are shorter than 128 bytes.
        if let Some(&byte) = bytes.first()
            && byte < 0x80
        {
            return Ok(Some(Self {
                value: byte.into(),
                len: 1,
                is_overlong: false,
            }));
        }
        let mut value = 0;
        for (at, &byte) in bytes.iter().enumerate().take(4) {
            value |= u32::from(byte & 0x7F) << (7 * at);
            if byte & 0x80 == 0 {
                return Ok(Some(Self {
                    value,
                    len: at + 1,
                    is_overlong: byte == 0 && at > 0,
                }));
            }
        }
        if bytes.len() < 4 {
            return Ok(None);
        }
        Err(DecodeError::malformed(
            "a length takes more than four bytes (MQTT 5, 1.5.5)",
        ))
    }
}

/// Returns the encoded length of a variable byte integer in bytes.
pub(crate) const fn var_int_len(value: usize) -> usize {
    match value {
        0..0x80 => 1,
        0x80..0x4000 => 2,
        0x4000..0x20_0000 => 3,
        _ => 4,
    }
}
