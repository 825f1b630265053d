//! Birth certificate that is looked up on first use.

use std::sync::{Arc, LazyLock};

use super::birth::Birth;

type Lookup = Box<dyn FnOnce() -> Option<Arc<Birth>> + Send>;

/// Birth certificate for one message, which the broker only looks up if a template needs it. Clones
/// share the result, so that a message is rendered alike in every attempt.
#[derive(Clone, Debug)]
pub struct LazyBirth(Arc<LazyLock<Option<Arc<Birth>>, Lookup>>);

impl LazyBirth {
    /// Wraps a function that looks up the publisher's Sparkplug birth certificate (its NBIRTH or
    /// DBIRTH message). The function is called on first use.
    pub fn new(lookup: impl FnOnce() -> Option<Arc<Birth>> + Send + 'static) -> Self {
        LazyBirth(Arc::new(LazyLock::new(Box::new(lookup))))
    }

    /// Returns the certificate, for [`to_json_with_latest`](super::to_json_with_latest).
    pub fn get(&self) -> Option<&Birth> {
        self.0.as_deref()
    }

    /// Returns the certificate, unless it is missing or [newer](Birth::is_newer_than) than the payload.
    pub fn for_payload(&self, payload: &[u8]) -> Option<&Birth> {
        self.get().filter(|birth| !birth.is_newer_than(payload))
    }
}
