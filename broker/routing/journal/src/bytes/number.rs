//! Basic encodings: variable-length integers with seven bits per byte, and strings preceded by their length.

/// Reason why a record cannot be decoded. The log has verified its checksum, so another version probably wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot decode a record: {0}")]
pub struct RecordError(pub(crate) &'static str);

pub(super) fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Reads the fields of a log record one after the other. Contains the bytes of the record that were not read yet.
pub struct RecordReader<'a>(pub &'a [u8]);

impl<'a> RecordReader<'a> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn byte(&mut self) -> Result<u8, RecordError> {
        let (&byte, rest) = self.0.split_first().ok_or(RecordError("unexpected end"))?;
        self.0 = rest;
        Ok(byte)
    }

    pub(super) fn number(&mut self) -> Result<u64, RecordError> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(RecordError("invalid number"))
    }

    pub(super) fn number_as<T: TryFrom<u64>>(&mut self) -> Result<T, RecordError> {
        T::try_from(self.number()?).map_err(|_| RecordError("number out of range"))
    }

    pub(super) fn bytes(&mut self) -> Result<&'a [u8], RecordError> {
        let length: usize = self.number_as()?;
        let (bytes, rest) = self
            .0
            .split_at_checked(length)
            .ok_or(RecordError("unexpected end"))?;
        self.0 = rest;
        Ok(bytes)
    }

    pub(super) fn text(&mut self) -> Result<&'a str, RecordError> {
        std::str::from_utf8(self.bytes()?).map_err(|_| RecordError("text is not UTF-8"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_decoded() {
        for number in [0, 1, 127, 128, 300, u64::from(u32::MAX), u64::MAX] {
            let mut out = Vec::new();
            put_number(&mut out, number);
            let mut reader = RecordReader(&out);
            assert_eq!(reader.number(), Ok(number));
            assert!(reader.is_empty());
        }
        assert!(RecordReader(&[0xff; 11]).number().is_err());
        assert!(RecordReader(&[5, 1]).bytes().is_err());
    }
}
