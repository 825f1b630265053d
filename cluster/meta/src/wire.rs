//! The encoding of `dunlin-wire`, and its implementation for IDs.

use std::num::NonZeroU64;

pub use dunlin_wire::*;

use crate::ids::{
    ClientHash, Epoch, Generation, Incarnation, NodeId, StoreId, TokenHash, UnixTime,
};

/// `None` is encoded as 0, which is not a valid node ID.
impl Wire for NodeId {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.get().put(out);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Self::read_optional(input)?.ok_or(DecodeError("node ID is 0"))
    }

    fn put_optional(node: Option<&Self>, out: &mut Vec<u8>) {
        node.map_or(0, |node| node.0.get()).put(out);
    }

    fn read_optional(input: &mut Reader<'_>) -> Result<Option<Self>, DecodeError> {
        Ok(NonZeroU64::new(input.read()?).map(NodeId))
    }
}

impl Wire for StoreId {
    fn put(&self, out: &mut Vec<u8>) {
        self.get().put(out);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        StoreId::new(input.read()?).ok_or(DecodeError("invalid store ID"))
    }
}

macro_rules! newtypes {
    ($($name:ident)*) => {$(
        impl Wire for $name {
            fn put(&self, out: &mut Vec<u8>) {
                self.0.put(out);
            }

            fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
                input.read().map($name)
            }
        }
    )*};
}

newtypes!(Epoch Incarnation Generation ClientHash TokenHash UnixTime);
