//! Hides retained messages from new subscribers, for example because their publisher has lost write access.
//!
//! A new check takes effect at once, without a visit to all messages: each message is checked when a subscription first
//! matches it.

use std::cell::Cell;

use dunlin_session::Message;

/// Returns whether a retained message must be hidden from new subscribers. Runs under the lock of the retained
/// messages, so it must return within microseconds.
pub type WithholdCheck = Box<dyn Fn(&Message) -> bool + Send>;

/// Current check that decides which retained messages are hidden from new subscribers.
#[derive(Default)]
pub(super) struct Withholding {
    check: Option<WithholdCheck>,
    /// Number of times that the check was replaced.
    generation: u32,
}

/// Retained message or tombstone, with the result of its last check.
#[derive(Clone)]
pub(super) struct RetainedEntry {
    pub message: Message,
    pub verdict: Cell<Verdict>,
}

/// Cached result of a [`WithholdCheck`] for one message. It is valid while `generation` matches the current check.
#[derive(Clone, Copy)]
pub(super) struct Verdict {
    generation: u32,
    is_withheld: bool,
}

impl Withholding {
    /// Replaces the check, which invalidates all verdicts. Returns the previous check.
    pub fn replace(&mut self, check: Option<WithholdCheck>) -> Option<WithholdCheck> {
        self.generation = self.generation.wrapping_add(1);
        std::mem::replace(&mut self.check, check)
    }

    /// Creates the entry of a new message, which is visible until the check is replaced.
    pub fn entry(&self, message: Message) -> RetainedEntry {
        let verdict = Cell::new(Verdict {
            generation: self.generation,
            is_withheld: false,
        });
        RetainedEntry { message, verdict }
    }

    /// Returns whether a message is hidden. If there is no cached result for the current check, runs the check and
    /// passes its result to `remember`.
    pub fn hides(&self, entry: &RetainedEntry, remember: impl FnOnce(Verdict)) -> bool {
        let Some(check) = &self.check else {
            return false;
        };
        let mut verdict = entry.verdict.get();
        if verdict.generation != self.generation {
            verdict = Verdict {
                generation: self.generation,
                is_withheld: check(&entry.message),
            };
            remember(verdict);
        }
        verdict.is_withheld
    }
}
