//! JSON for scalars, arrays and binary data.

use serde::Serialize;

use super::{
    error::{Error, MAX_JSON_BYTES, Result},
    schema::DataType,
    wire::{Field, Message, WRONG_TYPE, take_array},
    writer::Writer,
};
use crate::encoding;

/// Writes a scalar value, or `null` if there is none. `first` is the lowest of six consecutive
/// field numbers, one for each scalar type.
pub fn scalar(
    json: &mut Writer,
    message: &Message<'_>,
    first: usize,
    data_type: Option<DataType>,
) -> Result {
    // Uses whichever field is present instead of the one for the declared type, because encoders
    // disagree on the field for UInt32.
    match (0..6).find_map(|offset| Some((offset, message.field(first + offset)?))) {
        None => json.value(()),
        Some((0, Field::Integer(bits))) => integer(json, u64::from(bits as u32), data_type),
        Some((1, Field::Integer(bits))) => integer(json, bits, data_type),
        Some((2, Field::Float(number))) => json.value(number),
        Some((3, Field::Double(number))) => json.value(number),
        Some((4, Field::Integer(bits))) => json.value(bits != 0),
        Some((5, Field::Bytes(text))) => json.text(text),
        Some(_) => Err(WRONG_TYPE),
    }
}

/// Writes bytes as a JSON array if `data_type` is an array type, and otherwise as Base64.
pub fn bytes(json: &mut Writer, bytes: &[u8], data_type: Option<DataType>) -> Result {
    use DataType::*;
    match data_type {
        Some(Int8Array) => numbers(json, bytes, i8::from_le_bytes),
        Some(Int16Array) => numbers(json, bytes, i16::from_le_bytes),
        Some(Int32Array) => numbers(json, bytes, i32::from_le_bytes),
        Some(Int64Array | DateTimeArray) => numbers(json, bytes, i64::from_le_bytes),
        Some(UInt8Array) => numbers(json, bytes, u8::from_le_bytes),
        Some(UInt16Array) => numbers(json, bytes, u16::from_le_bytes),
        Some(UInt32Array) => numbers(json, bytes, u32::from_le_bytes),
        Some(UInt64Array) => numbers(json, bytes, u64::from_le_bytes),
        Some(FloatArray) => numbers(json, bytes, f32::from_le_bytes),
        Some(DoubleArray) => numbers(json, bytes, f64::from_le_bytes),
        Some(BooleanArray) => booleans(json, bytes),
        Some(StringArray) => json.array(bytes.split_inclusive(|byte| *byte == 0), |json, text| {
            json.text(text.trim_suffix(b"\0"))
        }),
        _ if bytes.len() > MAX_JSON_BYTES => Err(Error::TooLong),
        _ => json.value(encoding::base64(bytes)),
    }
}

/// Writes an integer in two's complement. Only some encoders extend the sign to the whole field.
fn integer(json: &mut Writer, bits: u64, data_type: Option<DataType>) -> Result {
    match data_type {
        Some(DataType::Int8) => json.value(bits as i8),
        Some(DataType::Int16) => json.value(bits as i16),
        Some(DataType::Int32) => json.value(bits as i32),
        Some(DataType::Int64 | DataType::DateTime) => json.value(bits as i64),
        _ => json.value(bits),
    }
}

fn numbers<const N: usize, T: Serialize>(
    json: &mut Writer,
    bytes: &[u8],
    convert: fn([u8; N]) -> T,
) -> Result {
    json.array(bytes.chunks(N), |json, mut chunk| {
        json.value(convert(take_array(&mut chunk)?))
    })
}

/// Writes a boolean array. Its encoding is the number of elements, followed by one bit for each,
/// starting with the most significant bit.
fn booleans(json: &mut Writer, mut bytes: &[u8]) -> Result {
    let count = u32::from_le_bytes(take_array(&mut bytes)?) as usize;
    if count.div_ceil(8) > bytes.len() {
        return Err(Error::Malformed("an array of booleans is incomplete"));
    }
    json.array(0..count, |json, index| {
        json.value(bytes[index / 8] & (0x80 >> (index % 8)) != 0)
    })
}
