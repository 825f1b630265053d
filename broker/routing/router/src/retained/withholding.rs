//! Hides retained messages from new subscribers, for example because their publisher has lost write access.
//!
//! A new check takes effect at once, without a visit to all messages: each message is checked when a subscription first
//! matches it.

use std::cell::Cell;

use dunlin_session::Message;
use dunlin_topic::Named;

use super::storage::Storage;

/// Returns whether a retained message must be hidden from new subscribers. Runs under the lock of the retained
/// messages, so it must return within microseconds.
pub type WithholdCheck = Box<dyn Fn(&Message) -> bool + Send>;

/// Holder of the callback that hides retained messages from new subscribers, for example because their publisher has
/// lost write access.
#[derive(Default)]
pub(super) struct RetainedVisibilityFilter {
    check: Option<WithholdCheck>,
    /// Twice the number of times that the check was replaced, which leaves the lowest bit for a [`Verdict`].
    generation: u32,
}

/// Retained message or tombstone, with the result of its last check.
#[derive(Clone)]
pub(super) struct RetainedEntry {
    pub message: Message,
    pub storage: Storage,
    pub verdict: Cell<Verdict>,
}

impl Named for RetainedEntry {
    fn name(&self) -> &str {
        self.message.topic()
    }

    fn name_bytes(&self) -> &[u8] {
        self.message.topic_bytes()
    }
}

/// Cached result of a [`WithholdCheck`] for one message, in the lowest bit. It is valid while the other bits match the
/// generation of the current check.
#[derive(Clone, Copy)]
pub(super) struct Verdict(u32);

impl Verdict {
    fn new(generation: u32, is_withheld: bool) -> Self {
        Verdict(generation | u32::from(is_withheld))
    }

    fn generation(self) -> u32 {
        self.0 & !1
    }

    fn is_withheld(self) -> bool {
        self.0 & 1 != 0
    }
}

impl RetainedVisibilityFilter {
    /// Replaces the check, which invalidates all verdicts. Returns the previous check.
    pub fn replace(&mut self, check: Option<WithholdCheck>) -> Option<WithholdCheck> {
        self.generation = self.generation.wrapping_add(2);
        std::mem::replace(&mut self.check, check)
    }

    /// Returns the verdict for a message that was just allowed to be published. Only a later check can hide it.
    pub fn visible(&self) -> Verdict {
        Verdict::new(self.generation, false)
    }

    /// Returns the verdict for a message that the current check has yet to see.
    pub fn unchecked(&self) -> Verdict {
        Verdict::new(self.generation.wrapping_sub(2), false)
    }

    /// Returns whether a retained message must be hidden from new subscribers, according to the current
    /// [`WithholdCheck`] callback. If the entry has no cached result of that callback, calls it and passes the result
    /// to `remember` for caching.
    pub fn is_hidden_from_new_subscribers(
        &self,
        entry: &RetainedEntry,
        remember: impl FnOnce(Verdict),
    ) -> bool {
        let Some(check) = &self.check else {
            return false;
        };
        let mut verdict = entry.verdict.get();
        if verdict.generation() != self.generation {
            verdict = Verdict::new(self.generation, check(&entry.message));
            remember(verdict);
        }
        verdict.is_withheld()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_adds_eight_bytes_to_its_message() {
        assert_eq!(size_of::<RetainedEntry>(), size_of::<Message>() + 8);
    }
}
