//! Encoding of proposals, snapshots and frames between nodes. Integers from `u16` to `u64` have a variable length: 7 bits
//! per byte, lowest bits first. Strings and lists follow their length, and structs are the sequence of their fields.
//!
//! This crate does no I/O, and defines no frames. Start reading at [`Wire`] and [`wire_enum!`].
#![forbid(unsafe_code)]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Error for bytes that cannot be decoded, because they are corrupt or come from a newer version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot decode metadata: {0}")]
pub struct DecodeError(pub &'static str);

/// Type with a binary encoding of at least one byte.
///
/// Decoding accepts any input and returns a value or an error. It allocates no memory for a claimed
/// length before the data is there.
pub trait Wire: Sized {
    fn put(&self, out: &mut Vec<u8>);
    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError>;

    /// Writes an `Option<Self>`: a boolean, and then the value. A type with an unused encoding can use that for `None`.
    fn put_optional(value: Option<&Self>, out: &mut Vec<u8>) {
        value.is_some().put(out);
        if let Some(value) = value {
            value.put(out);
        }
    }

    /// Reverses [`put_optional`](Self::put_optional).
    fn read_optional(input: &mut Reader<'_>) -> Result<Option<Self>, DecodeError> {
        let is_present: bool = input.read()?;
        is_present.then(|| input.read()).transpose()
    }

    /// Writes a `Vec<Self>`: its length, and then the items. Bytes override this to be copied at once.
    fn put_list(items: &[Self], out: &mut Vec<u8>) {
        (items.len() as u64).put(out);
        items.iter().for_each(|item| item.put(out));
    }

    /// Reverses [`put_list`](Self::put_list).
    fn read_list(input: &mut Reader<'_>) -> Result<Vec<Self>, DecodeError> {
        let length: u64 = input.read()?;
        (0..length).map(|_| input.read()).collect()
    }
}

/// Enum whose variants were introduced in different cluster versions.
pub trait Versioned: Wire {
    /// Returns the cluster version that introduced this variant. A node may write the variant only
    /// if the cluster has at least this version.
    fn introduced_in(&self) -> u16;
}

/// Bytes that are not decoded yet.
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn read<T: Wire>(&mut self) -> Result<T, DecodeError> {
        T::read(self)
    }

    /// Reads a byte string with its length prefix.
    pub fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let length = usize::try_from(self.read::<u64>()?).ok();
        let (bytes, rest) = length
            .and_then(|length| self.0.split_at_checked(length))
            .ok_or(DecodeError("unexpected end"))?;
        self.0 = rest;
        Ok(bytes)
    }

    pub fn byte(&mut self) -> Result<u8, DecodeError> {
        self.read().map(|[byte]: [u8; 1]| byte)
    }

    pub fn text(&mut self) -> Result<&'a str, DecodeError> {
        std::str::from_utf8(self.bytes()?).map_err(|_| DecodeError("string is not UTF-8"))
    }
}

/// Decodes a frame from another node.
///
/// # Errors
/// The bytes are not exactly one frame.
pub fn decode<T: Wire>(bytes: &[u8]) -> Result<T, DecodeError> {
    let mut input = Reader(bytes);
    let frame = input.read()?;
    if input.is_empty() {
        Ok(frame)
    } else {
        Err(DecodeError("unexpected data after a frame"))
    }
}

/// Writes a byte string with its length prefix.
pub fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    (bytes.len() as u64).put(out);
    out.extend_from_slice(bytes);
}

impl Wire for u64 {
    fn put(&self, out: &mut Vec<u8>) {
        let mut number = *self;
        while number >= 0x80 {
            out.push(number as u8 | 0x80);
            number >>= 7;
        }
        out.push(number as u8);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = input.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(DecodeError("integer is too long"))
    }
}

impl Wire for u16 {
    fn put(&self, out: &mut Vec<u8>) {
        u64::from(*self).put(out);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        u16::try_from(input.read::<u64>()?).map_err(|_| DecodeError("integer out of range"))
    }
}

impl Wire for u32 {
    fn put(&self, out: &mut Vec<u8>) {
        u64::from(*self).put(out);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        u32::try_from(input.read::<u64>()?).map_err(|_| DecodeError("integer out of range"))
    }
}

impl<const N: usize> Wire for [u8; N] {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (array, rest) = input
            .0
            .split_first_chunk()
            .ok_or(DecodeError("unexpected end"))?;
        input.0 = rest;
        Ok(*array)
    }
}

impl Wire for u128 {
    fn put(&self, out: &mut Vec<u8>) {
        self.to_le_bytes().put(out);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        input.read().map(u128::from_le_bytes)
    }
}

impl Wire for String {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(self.as_bytes(), out);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        input.text().map(String::from)
    }
}

impl Wire for Box<str> {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(self.as_bytes(), out);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        input.text().map(Box::from)
    }
}

impl Wire for u8 {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(*self);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        input.byte()
    }

    fn put_list(items: &[Self], out: &mut Vec<u8>) {
        put_bytes(items, out);
    }

    fn read_list(input: &mut Reader<'_>) -> Result<Vec<Self>, DecodeError> {
        input.bytes().map(<[u8]>::to_vec)
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        T::put_list(self, out);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        T::read_list(input)
    }
}

impl<K: Wire + Ord, V: Wire> Wire for BTreeMap<K, V> {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u64).put(out);
        for (key, value) in self {
            key.put(out);
            value.put(out);
        }
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let length: u64 = input.read()?;
        let row = |_| Ok((input.read()?, input.read()?));
        (0..length).map(row).collect()
    }
}

impl Wire for bool {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match input.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(DecodeError("invalid boolean")),
        }
    }
}

impl<T: Wire> Wire for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        T::put_optional(self.as_ref(), out);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        T::read_optional(input)
    }
}

impl<T: Wire> Wire for Box<T> {
    fn put(&self, out: &mut Vec<u8>) {
        (**self).put(out);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        input.read().map(Box::new)
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok((input.read()?, input.read()?))
    }
}

/// Encoded as seconds and nanoseconds.
impl Wire for Duration {
    fn put(&self, out: &mut Vec<u8>) {
        (self.as_secs(), self.subsec_nanos()).put(out);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match input.read()? {
            (seconds, nanos @ ..1_000_000_000) => Ok(Duration::new(seconds, nanos)),
            _ => Err(DecodeError("invalid duration")),
        }
    }
}

/// Encoded as text.
impl Wire for SocketAddr {
    fn put(&self, out: &mut Vec<u8>) {
        self.to_string().put(out);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let address = input.text()?.parse();
        address.map_err(|_| DecodeError("invalid address"))
    }
}

/// Implements [`Wire`] for structs, field by field.
#[macro_export]
macro_rules! wire_struct {
    ($($record:ident { $($field:ident)* })*) => {$(
        impl $crate::Wire for $record {
            fn put(&self, out: &mut Vec<u8>) {
                $($crate::Wire::put(&self.$field, out);)*
            }

            fn read(input: &mut $crate::Reader<'_>) -> Result<Self, $crate::DecodeError> {
                Ok($record { $($field: input.read()?),* })
            }
        }
    )*};
}

/// Implements [`Wire`] for enums: the number of the variant, then its fields.
///
/// Nodes of different releases exchange these bytes, so the encoding of a variant never changes. If a variant needs
/// other fields, add a new variant with a new number and the cluster version that introduces it: `19 Move { store to }
/// since 2`. The default is version 1. `layout.rs` of `dunlin-meta` lists the other steps.
#[macro_export]
macro_rules! wire_enum {
    (@since) => { 1 };
    (@since $version:literal) => { $version };
    ($($choice:ident {
        $($number:literal $kind:ident { $($field:ident)* } $(since $version:literal)?)*
    })*) => {$(
        impl $crate::Versioned for $choice {
            fn introduced_in(&self) -> u16 {
                match self {
                    $($choice::$kind { .. } => $crate::wire_enum!(@since $($version)?),)*
                }
            }
        }

        impl $crate::Wire for $choice {
            fn put(&self, out: &mut Vec<u8>) {
                match self {$(
                    $choice::$kind { $($field),* } => {
                        out.push($number);
                        $($crate::Wire::put($field, out);)*
                    }
                )*}
            }

            fn read(input: &mut $crate::Reader<'_>) -> Result<Self, $crate::DecodeError> {
                Ok(match input.byte()? {
                    $($number => $choice::$kind { $($field: input.read()?),* },)*
                    _ => return Err($crate::DecodeError(concat!("unknown variant of ", stringify!($choice)))),
                })
            }
        }
    )*};
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq)]
    enum Example {
        Old { number: u64 },
        New {},
    }

    wire_enum! {
        Example {
            1 Old { number }
            2 New {} since 2
        }
    }

    #[test]
    fn a_variant_knows_the_version_that_introduced_it() {
        assert_eq!(Example::Old { number: 3 }.introduced_in(), 1);
        assert_eq!(Example::New {}.introduced_in(), 2);
        assert_eq!(Reader(&[2]).read(), Ok(Example::New {}));
    }

    #[test]
    fn invalid_options_durations_and_addresses_are_errors() {
        assert_eq!(decode(&[1, 7]), Ok(Some(7_u8)));
        assert!(decode::<Option<u8>>(&[2, 7]).is_err());
        assert!(decode::<SocketAddr>(b"\x01a").is_err());
        let mut overflowing = Vec::new();
        (u64::MAX, 1_000_000_000_u32).put(&mut overflowing);
        assert!(decode::<Duration>(&overflowing).is_err());
    }

    #[test]
    fn bytes_are_encoded_like_other_lists() {
        let mut out = Vec::new();
        vec![7_u8, 200].put(&mut out);
        assert_eq!(out, [2, 7, 200]);
        assert_eq!(decode(&out), Ok(vec![7_u8, 200]));
        assert_eq!(decode(&[2, 7, 8]), Ok(vec![7_u16, 8]));
        assert!(decode::<Vec<u8>>(&[3, 7, 200]).is_err());
    }

    #[test]
    fn integers_round_trip() {
        for number in [0, 1, 127, 128, 300, u64::from(u32::MAX), u64::MAX] {
            let mut out = Vec::new();
            number.put(&mut out);
            let mut input = Reader(&out);
            assert_eq!(input.read(), Ok(number));
            assert!(input.is_empty());
        }
        assert!(Reader(&[0xff; 11]).read::<u64>().is_err());
    }
}
