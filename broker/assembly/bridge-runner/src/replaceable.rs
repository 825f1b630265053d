//! A mapper for bridged messages that a reload of the configuration can replace while the bridge is running.

use std::sync::Arc;

use arc_swap::ArcSwap;
use dunlin_bridge::{IdentityMapper, Mapper, MapperError, TransitMessage};

/// A message mapper that passes all messages to another mapper, which can be replaced.
pub struct ReplaceableMapper(ArcSwap<Arc<dyn Mapper>>);

impl ReplaceableMapper {
    /// Creates a replaceable mapper. If `map` is `None`, messages are not changed.
    pub fn new(map: Option<Arc<dyn Mapper>>) -> Self {
        let map = map.unwrap_or_else(|| Arc::new(IdentityMapper));
        ReplaceableMapper(ArcSwap::from_pointee(map))
    }

    /// Replaces the current mapper by the one that `other` uses.
    pub fn replace(&self, other: &ReplaceableMapper) {
        self.0.store(other.0.load_full());
    }
}

impl Mapper for ReplaceableMapper {
    fn egress(&self, batch: &mut Vec<TransitMessage>) -> Result<(), MapperError> {
        self.0.load_full().egress(batch)
    }

    fn ingress(&self, batch: &mut Vec<TransitMessage>) -> Result<(), MapperError> {
        self.0.load_full().ingress(batch)
    }

    fn check(&self, message: &TransitMessage) -> Result<(), MapperError> {
        self.0.load().check(message)
    }

    fn is_identity(&self) -> bool {
        self.0.load().is_identity()
    }
}
