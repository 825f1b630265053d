//! A message that the store has in memory.

use dunlin_session::Message;

/// A message, stored once for all queues that contain it.
#[derive(Debug, Default)]
pub struct StoredMessage {
    /// `None` while the log is read, if a queue refers to the message but its content is in a later record.
    pub message: Option<Message>,
    /// Number of queue entries that refer to the message, plus one if it is retained.
    pub(crate) references: u32,
    /// Number of entries that refer to the message in the tails of backlogs, which are the parts that aren't written to
    /// page files yet.
    pub(super) in_tails: u32,
    /// Number of the log segment that contains the message. For a message that was loaded from a page file, the segment
    /// that contains the `PageLoaded` change.
    pub(crate) segment: u64,
}
