//! Primitive types of the protocol.

/// Error for data that doesn't follow the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

impl From<Malformed> for String {
    fn from(_: Malformed) -> Self {
        "malformed response".into()
    }
}

/// Maximum number of elements in an array of a response.
const MAX_ELEMENTS: usize = 100_000;

/// Cursor over received bytes.
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn take(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or(Malformed)?;
        self.0 = rest;
        Ok(taken)
    }

    pub fn skip(&mut self, count: usize) -> Result<(), Malformed> {
        self.take(count).map(drop)
    }

    pub fn i8(&mut self) -> Result<i8, Malformed> {
        self.fixed().map(i8::from_be_bytes)
    }

    pub fn i16(&mut self) -> Result<i16, Malformed> {
        self.fixed().map(i16::from_be_bytes)
    }

    pub fn i32(&mut self) -> Result<i32, Malformed> {
        self.fixed().map(i32::from_be_bytes)
    }

    pub fn i64(&mut self) -> Result<i64, Malformed> {
        self.fixed().map(i64::from_be_bytes)
    }

    pub fn uuid(&mut self) -> Result<u128, Malformed> {
        self.fixed().map(u128::from_be_bytes)
    }

    /// Reads a string. Null is returned as an empty string.
    pub fn string(&mut self) -> Result<&'a str, Malformed> {
        let length = self.i16()?;
        self.text(length.into())
    }

    /// Reads a string whose length has been read.
    pub fn text(&mut self, length: i64) -> Result<&'a str, Malformed> {
        str::from_utf8(self.nullable(length)?.unwrap_or_default()).map_err(|_| Malformed)
    }

    /// Reads bytes with a 32-bit length. Null is returned as an empty slice.
    pub fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.i32()?;
        Ok(self.nullable(length.into())?.unwrap_or_default())
    }

    /// Reads an array with a function for its elements. Null is returned as an empty array.
    pub fn array<T>(
        &mut self,
        element: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        let count = self.i32()?;
        self.elements(count.into(), element)
    }

    /// Reads the length of a string or an array in a flexible version. Null is -1.
    pub fn compact_length(&mut self) -> Result<i64, Malformed> {
        let length = u32::try_from(self.unsigned()?).map_err(|_| Malformed)?;
        Ok(i64::from(length) - 1)
    }

    /// Skips the tagged fields that end each structure in a flexible version.
    pub fn tagged_fields(&mut self) -> Result<(), Malformed> {
        for _ in 0..self.unsigned()? {
            self.unsigned()?; // Tag
            let length = usize::try_from(self.unsigned()?).map_err(|_| Malformed)?;
            self.skip(length)?;
        }
        Ok(())
    }

    /// Reads the elements of an array whose length has been read.
    pub fn elements<T>(
        &mut self,
        count: i64,
        mut element: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        let count = match count {
            -1 => 0,
            count => usize::try_from(count).map_err(|_| Malformed)?,
        };
        if count > MAX_ELEMENTS {
            return Err(Malformed);
        }
        (0..count).map(|_| element(self)).collect()
    }

    /// Reads an array of topics with their partitions, and returns the entries of all partitions.
    pub fn partitions<T>(
        &mut self,
        mut entry: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<(&'a str, i32, T)>, Malformed> {
        let mut entries = Vec::new();
        self.array(|reader| {
            let topic = reader.string()?;
            reader.array(|reader| {
                if entries.len() == MAX_ELEMENTS {
                    return Err(Malformed);
                }
                entries.push((topic, reader.i32()?, entry(reader)?));
                Ok(())
            })
        })?;
        Ok(entries)
    }

    /// Reads a zigzag-encoded integer of variable length.
    pub fn varint(&mut self) -> Result<i64, Malformed> {
        let value = self.unsigned()?;
        Ok((value >> 1) as i64 ^ -((value & 1) as i64))
    }

    fn unsigned(&mut self) -> Result<u64, Malformed> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let [byte] = self.fixed()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(Malformed)
    }

    /// Reads nullable bytes with a length of variable size.
    pub fn varbytes(&mut self) -> Result<Option<&'a [u8]>, Malformed> {
        let length = self.varint()?;
        self.nullable(length)
    }

    fn nullable(&mut self, length: i64) -> Result<Option<&'a [u8]>, Malformed> {
        if length == -1 {
            return Ok(None);
        }
        let length = usize::try_from(length).map_err(|_| Malformed)?;
        self.take(length).map(Some)
    }

    fn fixed<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(Malformed)?;
        self.0 = rest;
        Ok(*taken)
    }
}

/// Functions that append protocol types to a buffer. The caller ensures that lengths fit their fields.
pub trait Writer {
    fn i16(&mut self, value: i16);
    fn i32(&mut self, value: i32);
    fn i64(&mut self, value: i64);
    fn string(&mut self, text: &str);
    fn null_string(&mut self);
    fn bytes(&mut self, bytes: &[u8]);
    fn varint(&mut self, value: i64);
    fn unsigned(&mut self, value: u64);
    fn varbytes(&mut self, bytes: Option<&[u8]>);
    /// Appends an array of topics with their partitions. Consecutive entries of a topic are grouped.
    fn partitions<T>(&mut self, entries: &[(&str, i32, T)], entry: impl Fn(&mut Self, &T));
}

impl Writer for Vec<u8> {
    fn i16(&mut self, value: i16) {
        self.extend_from_slice(&value.to_be_bytes());
    }

    fn i32(&mut self, value: i32) {
        self.extend_from_slice(&value.to_be_bytes());
    }

    fn i64(&mut self, value: i64) {
        self.extend_from_slice(&value.to_be_bytes());
    }

    fn string(&mut self, text: &str) {
        debug_assert!(i16::try_from(text.len()).is_ok());
        self.i16(text.len() as i16);
        self.extend_from_slice(text.as_bytes());
    }

    fn null_string(&mut self) {
        self.i16(-1);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.i32(bytes.len() as i32);
        self.extend_from_slice(bytes);
    }

    #[inline]
    fn varint(&mut self, value: i64) {
        self.unsigned(zigzag(value));
    }

    #[inline]
    fn unsigned(&mut self, mut rest: u64) {
        while rest >= 0x80 {
            self.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.push(rest as u8);
    }

    fn varbytes(&mut self, bytes: Option<&[u8]>) {
        self.varint(bytes.map_or(-1, |bytes| bytes.len() as i64));
        self.extend_from_slice(bytes.unwrap_or_default());
    }

    fn partitions<T>(&mut self, entries: &[(&str, i32, T)], entry: impl Fn(&mut Self, &T)) {
        let topics = || entries.chunk_by(|a, b| a.0 == b.0);
        self.i32(topics().count() as i32);
        for partitions in topics() {
            self.string(partitions[0].0);
            self.i32(partitions.len() as i32);
            for (_, partition, value) in partitions {
                self.i32(*partition);
                entry(self, value);
            }
        }
    }
}

/// Returns the number of bytes that [`Writer::varint`] appends.
pub fn varint_bytes(value: i64) -> usize {
    (zigzag(value) | 1).ilog2() as usize / 7 + 1
}

fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_use_zigzag_encoding() {
        let mut bytes = Vec::new();
        for value in [0, -1, 1, 64, -65] {
            bytes.varint(value);
        }
        assert_eq!(bytes, [0, 1, 2, 0x80, 1, 0x81, 1]);
        for value in [0, 63, 64, -64, -65, 8191, 8192, i64::MAX, i64::MIN] {
            let mut bytes = Vec::new();
            bytes.varint(value);
            assert_eq!(bytes.len(), varint_bytes(value));
            assert_eq!(Reader(&bytes).varint(), Ok(value));
        }
    }

    #[test]
    fn invalid_lengths_are_errors() {
        assert_eq!(Reader(&[0xff; 11]).varint(), Err(Malformed));
        assert_eq!(Reader(&[0, 2, b'a']).string(), Err(Malformed));
        assert_eq!(Reader(&[0xff, 0xfe]).string(), Err(Malformed));
        let huge = i32::MAX.to_be_bytes();
        assert_eq!(Reader(&huge).bytes(), Err(Malformed));
        assert_eq!(Reader(&huge).array(|_| Ok(())), Err(Malformed));
    }
}
