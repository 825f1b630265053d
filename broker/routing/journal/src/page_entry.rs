//! Content of a page.

use dunlin_session::{Message, MessageId};

use crate::QueueEntry;

/// A message that is written to a page, or was read from one.
#[derive(Clone, Debug)]
pub struct PageEntry {
    pub message: Message,
    /// Options of the delivery.
    pub entry: QueueEntry,
    pub source: MessageSource,
}

impl PageEntry {
    /// Returns the memory that the delivery of this message needs, like
    /// [`Delivery::memory_bytes`](dunlin_session::Delivery::memory_bytes).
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
