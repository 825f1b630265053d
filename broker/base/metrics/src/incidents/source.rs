//! Client, address or other party that an incident is attributed to.

use std::hash::Hash;

/// Party that an incident is attributed to. Any hashable value is a source.
pub trait Source {
    /// Whether this party is the intended recipient of a dropped message, as opposed to the sender of a refused
    /// request.
    const IS_RECIPIENT_OF_DROPPED_MESSAGE: bool;

    /// Returns the value that distinguishes this source from others.
    fn identity(&self) -> impl Hash;
}

/// Wrapper that attributes an incident to the intended recipient of a dropped message. One message can affect thousands
/// of recipients, so the history keeps their incidents apart from refusals.
#[derive(Clone, Copy)]
pub struct Recipient<T>(pub T);

impl<T: Hash> Source for T {
    const IS_RECIPIENT_OF_DROPPED_MESSAGE: bool = false;

    fn identity(&self) -> impl Hash {
        self
    }
}

impl<T: Hash> Source for Recipient<T> {
    const IS_RECIPIENT_OF_DROPPED_MESSAGE: bool = true;

    fn identity(&self) -> impl Hash {
        &self.0
    }
}
