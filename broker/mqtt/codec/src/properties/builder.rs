//! Creation of properties for a packet.

use super::list::Properties;
use super::property::Property;
use crate::EncodeError;

/// Builder for [`Properties`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PropertiesBuf(Vec<u8>);

impl From<Properties<'_>> for PropertiesBuf {
    fn from(properties: Properties<'_>) -> Self {
        Self(properties.0.to_vec())
    }
}

impl PropertiesBuf {
    /// Creates an empty list of properties.
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Appends a property. The caller must ensure that the packet allows it, and allows it several times if it is
    /// repeated.
    ///
    /// # Errors
    /// [`EncodeError::FieldOutOfRange`] if the value can't be encoded. The list of properties stays unchanged.
    pub fn push(&mut self, property: Property<'_>) -> Result<(), EncodeError> {
        property.raw().write(&mut self.0)
    }

    /// Returns the properties for use in a packet.
    pub fn as_properties(&self) -> Properties<'_> {
        Properties(&self.0)
    }

    /// Removes all properties but keeps the allocated memory.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}
