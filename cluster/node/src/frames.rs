//! Frames between nodes and their encoding, as used since version 1 of the link protocol.

pub(crate) mod clients;
pub(crate) mod control;
pub(crate) mod messages;
pub(crate) mod moves;

use bytes::Bytes;
use dunlin_meta::wire::Wire;
pub(crate) use dunlin_meta::wire::decode;

/// Encodes a frame for another node.
pub(crate) fn encode(frame: &impl Wire) -> Bytes {
    let mut out = Vec::new();
    frame.put(&mut out);
    out.into()
}
