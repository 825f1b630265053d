//! Frames between nodes and their encoding, as used since version 1 of the link protocol.

pub(crate) mod clients;
pub(crate) mod control;
pub(crate) mod messages;
pub(crate) mod moves;

use bytes::Bytes;
use dunlin_meta::wire::{DecodeError, Reader, Wire};

/// Encodes a frame for another node.
pub(crate) fn encode(frame: &impl Wire) -> Bytes {
    let mut out = Vec::new();
    frame.put(&mut out);
    out.into()
}

/// Decodes a frame from another node.
pub(crate) fn decode<T: Wire>(bytes: &[u8]) -> Result<T, DecodeError> {
    let mut input = Reader(bytes);
    let frame = input.read()?;
    if input.is_empty() {
        Ok(frame)
    } else {
        Err(DecodeError("unexpected data after a frame"))
    }
}
