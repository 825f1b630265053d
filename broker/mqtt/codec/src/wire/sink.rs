//! Encodes the fields of a packet.

use crate::{EncodeError, MAX_REMAINING_LENGTH};

/// Destination for encoded packets. Packets except PUBLISH are first written to [`EncodedLengthCounter`], which counts
/// bytes and detects errors, and then to a buffer. Both passes use the same code, so that the measured length is always
/// correct.
pub(crate) trait Sink {
    fn bytes(&mut self, bytes: &[u8]);
    fn refuse(&mut self, error: EncodeError);

    #[inline(always)]
    fn u8(&mut self, value: u8) {
        self.bytes(&[value]);
    }

    #[inline(always)]
    fn u16(&mut self, value: u16) {
        let [high, low] = value.to_be_bytes();
        self.u8(high);
        self.u8(low);
    }

    #[inline(always)]
    fn var_int(&mut self, mut value: usize) {
        if value > MAX_REMAINING_LENGTH {
            return self.refuse(EncodeError::PacketTooLarge);
        }
        while value >= 0x80 {
            self.u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.u8(value as u8);
    }

    #[inline(always)]
    fn binary(&mut self, bytes: &[u8]) {
        match u16::try_from(bytes.len()) {
            Ok(len) => {
                self.u16(len);
                self.bytes(bytes);
            }
            Err(_) => self.refuse(EncodeError::FieldOutOfRange),
        }
    }

    fn text(&mut self, text: &str) {
        self.binary(text.as_bytes());
    }
}

impl Sink for Vec<u8> {
    #[inline(always)]
    fn u8(&mut self, value: u8) {
        self.push(value);
    }

    #[inline(always)]
    fn bytes(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }

    fn refuse(&mut self, error: EncodeError) {
        debug_assert!(false, "encoding failed after computing the length: {error}");
    }
}

/// Counts encoded bytes and stores the first error.
#[derive(Debug, Default)]
pub(crate) struct EncodedLengthCounter {
    len: usize,
    refused: Option<EncodeError>,
}

impl EncodedLengthCounter {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Returns the encoded length, or the error if the packet can't be encoded.
    pub(crate) fn finish(self) -> Result<usize, EncodeError> {
        self.refused.map_or(Ok(self.len), Err)
    }
}

impl Sink for EncodedLengthCounter {
    fn bytes(&mut self, bytes: &[u8]) {
        self.len += bytes.len();
    }

    fn refuse(&mut self, error: EncodeError) {
        self.refused.get_or_insert(error);
    }
}
