//! The later part of a long queue, which is kept on disk.

use std::collections::VecDeque;

use crate::{Page, PageList, QueueEntry};

/// Messages of a session that follow those in its [`queue`](crate::SessionRecord::queue).
///
/// ```text
///  client ◀── queue ◀── pages ◀── tail ◀── publishers
///             memory    files     memory
/// ```
///
/// Only the store has a backlog. The router counts its messages, and gets them when they move into the queue.
#[derive(Clone, Debug, Default)]
pub struct Backlog {
    /// The messages that were already written to files, oldest first. All of them are older than the messages in
    /// `tail`.
    pub pages: PageList,
    /// The newer messages, which are not in a page yet.
    pub tail: VecDeque<QueueEntry>,
}

/// Number of messages, and the memory that their deliveries need.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    pub messages: usize,
    pub bytes: usize,
}

impl Amount {
    /// Returns the amount of one message.
    pub fn one(bytes: usize) -> Self {
        Amount { messages: 1, bytes }
    }

    /// Returns the part of this amount that exceeds `other`.
    #[must_use]
    pub fn without(self, other: Amount) -> Self {
        Amount {
            messages: self.messages.saturating_sub(other.messages),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }
}

impl From<&Page> for Amount {
    fn from(page: &Page) -> Self {
        Amount {
            messages: page.messages as usize,
            bytes: page.memory_bytes as usize,
        }
    }
}

impl std::ops::Add for Amount {
    type Output = Amount;

    fn add(self, other: Amount) -> Amount {
        Amount {
            messages: self.messages.saturating_add(other.messages),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

impl std::iter::Sum for Amount {
    fn sum<I: Iterator<Item = Amount>>(amounts: I) -> Amount {
        amounts.fold(Amount::default(), |sum, amount| sum + amount)
    }
}

impl Backlog {
    /// Returns the number of messages.
    pub fn len(&self) -> usize {
        self.pages.messages() as usize + self.tail.len()
    }

    pub fn is_empty(&self) -> bool {
        self.pages.is_empty() && self.tail.is_empty()
    }

    /// Approximate size of the backlog in the log, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        let tail: u64 = self.tail.iter().map(QueueEntry::bytes).sum();
        tail + self.pages.len() as u64 * Page::RECORD_BYTES
    }
}
