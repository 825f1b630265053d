//! Limit of the memory that all sessions use besides messages: client IDs, topic filters and wills. This memory is used
//! as long as the session exists.

use std::sync::atomic::{AtomicUsize, Ordering};

use dunlin_session::Will;
use dunlin_topic::SubscriptionBuf;

use super::session::Session;

pub(crate) struct SessionMemory {
    // Changed only during startup, if the restored sessions need more memory.
    limit: AtomicUsize,
    bytes: AtomicUsize,
}

impl SessionMemory {
    pub fn new(limit: usize) -> Self {
        SessionMemory {
            limit: AtomicUsize::new(limit),
            bytes: AtomicUsize::new(0),
        }
    }

    /// Returns whether client IDs, topic filters and wills may use `additional` more bytes.
    pub fn has_room(&self, additional: usize) -> bool {
        let bytes = self.bytes.load(Ordering::Relaxed);
        additional == 0 || bytes.saturating_add(additional) <= self.limit.load(Ordering::Relaxed)
    }

    /// Raises the memory limit to the current memory use, if that is greater.
    pub fn raise_limit_to_used(&self) {
        let bytes = self.bytes.load(Ordering::Relaxed);
        self.limit.fetch_max(bytes, Ordering::Relaxed);
    }

    pub fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn remove(&self, bytes: usize) {
        let before = self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        debug_assert!(
            before >= bytes,
            "the memory use of sessions never underflows"
        );
    }

    /// Updates the memory use of a session after its will was set, changed or removed.
    pub fn set_will(&self, session: &Session, will: Option<&Will>) {
        let bytes = will_bytes(will);
        // A will is part of a packet, which has at most 256 MiB.
        let previous = session.will_bytes.swap(bytes as u32, Ordering::Relaxed) as usize;
        if bytes != previous {
            self.add(bytes);
            self.remove(previous);
        }
    }
}

/// Returns the approximate memory use of a subscription. The session and the store share its text. The topic index has
/// a copy, and so can the sorted list for operators.
pub(crate) fn filter_bytes(filter: &SubscriptionBuf) -> usize {
    filter_text_bytes(filter.as_str())
}

/// Returns the [`filter_bytes`] of a subscription with this text.
pub(crate) fn filter_text_bytes(filter: &str) -> usize {
    128 + 3 * filter.len()
}

/// Returns the memory use of a will. The session and the store each have a copy.
pub(crate) fn will_bytes(will: Option<&Will>) -> usize {
    will.map_or(0, |will| {
        2 * (will.topic.len() + will.forwarded.len() + will.payload.len())
    })
}
