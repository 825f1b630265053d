//! Reader for the wire format of Protocol Buffers.
//!
//! Generated code would add dependencies to every plugin, and allocate a large struct for each
//! metric, which takes as little as two bytes in a payload. This reader only borrows.

use std::iter;

use super::error::{Error, MAX_DEPTH, Result};

/// Highest field number that the decoder reads. Other fields are extensions, and are skipped.
const MAX_FIELD: usize = 18;

const TRUNCATED: Error = Error::Malformed("a field is incomplete");
pub const WRONG_TYPE: Error = Error::Malformed("a field has the wrong type");

/// Returns the part of a truncated payload that can be decoded, which ends before the first
/// incomplete metric or other field.
pub fn complete_prefix(truncated: &[u8]) -> &[u8] {
    let (mut rest, mut length) = (truncated, 0);
    while take_field(&mut rest).is_ok() {
        length = truncated.len() - rest.len();
    }
    &truncated[..length]
}

/// Returns the available bytes of the value of a truncated Protobuf field. Returns `None` unless
/// the field is length-delimited and has the field number `number`.
pub fn partial_bytes(mut field: &[u8], number: usize) -> Option<&[u8]> {
    let tag = take_varint(&mut field).ok()?;
    let _length = take_varint(&mut field).ok()?;
    (tag == (number as u64) << 3 | 2).then_some(field)
}

/// Value of a field. Sparkplug uses the types of fixed size only for floating-point numbers.
#[derive(Clone, Copy)]
pub enum Field<'a> {
    Integer(u64),
    Float(f32),
    Double(f64),
    Bytes(&'a [u8]),
}

impl<'a> Field<'a> {
    pub fn integer(self) -> Result<u64> {
        match self {
            Field::Integer(integer) => Ok(integer),
            _ => Err(WRONG_TYPE),
        }
    }

    pub fn bytes(self) -> Result<&'a [u8]> {
        match self {
            Field::Bytes(bytes) => Ok(bytes),
            _ => Err(WRONG_TYPE),
        }
    }
}

/// Message whose fields are complete. Nested messages are checked when they are read.
pub struct Message<'a> {
    encoded: &'a [u8],
    /// Last value of each field, by its number.
    last: [Option<Field<'a>>; MAX_FIELD + 1],
    depth: usize,
}

impl<'a> Message<'a> {
    /// Parses the outermost message.
    pub fn parse(encoded: &'a [u8]) -> Result<Self> {
        Self::at_depth(encoded, 0)
    }

    fn at_depth(encoded: &'a [u8], depth: usize) -> Result<Self> {
        if depth > MAX_DEPTH {
            return Err(Error::TooDeep);
        }
        let (mut rest, mut last) = (encoded, [None; MAX_FIELD + 1]);
        while !rest.is_empty() {
            let (number, field) = take_field(&mut rest)?;
            if let Some(slot) = last.get_mut(number) {
                *slot = Some(field);
            }
        }
        Ok(Message {
            encoded,
            last,
            depth,
        })
    }

    pub fn field(&self, number: usize) -> Option<Field<'a>> {
        self.last[number]
    }

    pub fn integer(&self, number: usize) -> Result<Option<u64>> {
        self.field(number).map(Field::integer).transpose()
    }

    /// Returns a boolean, which is false if the field is absent.
    pub fn flag(&self, number: usize) -> Result<bool> {
        Ok(self.integer(number)?.is_some_and(|integer| integer != 0))
    }

    pub fn bytes(&self, number: usize) -> Result<Option<&'a [u8]>> {
        self.field(number).map(Field::bytes).transpose()
    }

    pub fn message(&self, number: usize) -> Result<Option<Self>> {
        self.field(number).map(|it| self.nested(it)).transpose()
    }

    /// Parses the value of one of this message's fields.
    pub fn nested(&self, field: Field<'a>) -> Result<Self> {
        Self::at_depth(field.bytes()?, self.depth + 1)
    }

    /// Returns all values of a repeated field.
    pub fn repeated(&self, number: usize) -> impl Iterator<Item = Field<'a>> {
        let mut rest = self.encoded;
        let fields = iter::from_fn(move || take_field(&mut rest).ok());
        fields.filter_map(move |(other, field)| (other == number).then_some(field))
    }

    /// Returns all values of a repeated field of messages.
    pub fn messages(&self, number: usize) -> impl Iterator<Item = Result<Self>> {
        self.repeated(number).map(|field| self.nested(field))
    }

    /// Visits all values of a repeated field of integers, which an encoder may have packed.
    pub fn for_each_integer(&self, number: usize, mut visit: impl FnMut(u64)) -> Result {
        for field in self.repeated(number) {
            if let Field::Bytes(mut packed) = field {
                while !packed.is_empty() {
                    visit(take_varint(&mut packed)?);
                }
            } else {
                visit(field.integer()?);
            }
        }
        Ok(())
    }
}

/// Removes the next field, and returns its number and value.
fn take_field<'a>(rest: &mut &'a [u8]) -> Result<(usize, Field<'a>)> {
    const INVALID_TAG: Error = Error::Malformed("it is not in the format of Protocol Buffers");
    let tag = u32::try_from(take_varint(rest)?).map_err(|_| INVALID_TAG)?;
    let number = (tag >> 3) as usize;
    let field = match (number, tag & 7) {
        (1.., 0) => Field::Integer(take_varint(rest)?),
        (1.., 1) => Field::Double(f64::from_le_bytes(take_array(rest)?)),
        (1.., 2) => {
            let length = usize::try_from(take_varint(rest)?).map_err(|_| TRUNCATED)?;
            Field::Bytes(rest.split_off(..length).ok_or(TRUNCATED)?)
        }
        (1.., 5) => Field::Float(f32::from_le_bytes(take_array(rest)?)),
        _ => return Err(INVALID_TAG),
    };
    Ok((number, field))
}

fn take_varint(rest: &mut &[u8]) -> Result<u64> {
    let mut integer = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let [byte] = take_array(rest)?;
        integer |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(integer);
        }
    }
    Err(Error::Malformed("an integer is longer than 10 bytes"))
}

/// Removes and returns the next `N` bytes.
pub fn take_array<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N]> {
    let (array, after) = rest.split_first_chunk().ok_or(TRUNCATED)?;
    *rest = after;
    Ok(*array)
}
