//! Properties of a message together with those that its [provenance stands for](crate::packed_source).

use std::borrow::Cow;

use dunlin_codec::{PacketType, Properties, PropertyContext};

use super::MessageParts;
use crate::packed_source::{SOURCE_PROPERTY, expand, values};
use crate::provenance::split_mark;

impl<'a> MessageParts<'a> {
    /// Returns all encoded properties, and the provenance without a mark, as they are stored and sent to other nodes.
    /// Allocates only if the provenance stands for source properties.
    #[inline]
    pub fn expanded(&self) -> (Cow<'a, [u8]>, &'a [u8]) {
        let properties = expand(self.forwarded, self.provenance);
        (properties, split_mark(self.provenance).0)
    }

    /// Returns the value of the first User Property with this name among the [expanded](Self::expanded) properties.
    pub fn user_property(&self, name: &str) -> Option<&'a str> {
        if name == SOURCE_PROPERTY
            && let Some([client_id, ..]) = values(self.provenance)
        {
            return Some(client_id);
        }
        let context = PropertyContext::Packet(PacketType::Publish);
        let mut properties = Properties::parse(self.forwarded, context)
            .ok()?
            .user_properties();
        properties.find_map(|(other, value)| (other == name).then_some(value))
    }
}
