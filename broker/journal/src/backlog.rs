//! The later part of a long queue, which is kept on disk.

use std::collections::VecDeque;

use dunlin_session::{Message, MessageId};
use dunlin_time::WallTime;

use crate::QueueEntry;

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
    /// The older messages, oldest first.
    pub pages: VecDeque<Page>,
    /// The newer messages, which are not in a page yet.
    pub tail: VecDeque<QueueEntry>,
}

/// Successive messages of one backlog in a file. The list of pages is the sparse index of a backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Page {
    /// Number of the file, which is an attachment of the log.
    pub file: u64,
    /// Position and length of the page's list of messages in the file.
    pub offset: u32,
    pub length: u32,
    /// Number of messages.
    pub messages: u32,
    /// Memory that the deliveries of these messages need, which counts towards the limit of the queue.
    pub memory_bytes: u32,
    /// Share of the file. A message that several pages contain counts for each in equal parts.
    pub file_bytes: u32,
    /// Time at which the first message was accepted, in milliseconds since 1970, or 0 if it is unknown.
    pub accepted_ms: u64,
    /// Time at which the last message expires, or [`Page::NEVER`].
    pub expires: WallTime,
}

impl Page {
    /// Value of [`Page::expires`] if some message doesn't expire.
    pub const NEVER: WallTime = WallTime(u64::MAX);
    /// Limit for [`Page::length`], far above that of any written page. It bounds the work for an invalid record.
    pub(crate) const MAX_LIST_BYTES: u32 = 64 << 20;
    /// Approximate size of the reference to a page in the log.
    pub(crate) const RECORD_BYTES: u64 = 32;
}

/// A page that was loaded into a queue. Its file has the content of the messages until compaction writes them to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoadedPage {
    pub page: Page,
    /// ID that the first message of the page has got. The others have the following IDs.
    pub first: MessageId,
}

impl LoadedPage {
    /// Returns the IDs of the page's messages, in their order.
    pub fn ids(&self) -> impl Iterator<Item = MessageId> + use<> {
        let first = self.first.get();
        (first..first.saturating_add(self.page.messages.into())).filter_map(MessageId::from_u64)
    }
}

/// A message that is written to a page, or was read from one.
#[derive(Clone, Debug)]
pub struct PageEntry {
    pub message: Message,
    /// Options of the delivery.
    pub entry: QueueEntry,
    pub source: MessageSource,
}

impl PageEntry {
    /// Returns the same as [`Delivery::memory_bytes`](dunlin_session::Delivery::memory_bytes).
    pub fn memory_bytes(&self) -> usize {
        self.message.memory_bytes() + self.entry.identifiers.memory_bytes()
    }
}

/// Place at which a message is stored. Entries with the same source share their message in a new file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MessageSource {
    Log(MessageId),
    File { file: u64, offset: u32 },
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
        self.pages.iter().map(Amount::from).sum::<Amount>().messages + self.tail.len()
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
