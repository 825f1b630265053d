//! Reads the stored messages of a stream for an operator. Partitions are merged by time.

mod batches;

use dunlin_journal::Cursor;
use tokio::time::timeout;

use self::batches::{Front, ReceivedBatches};
use crate::commands::COMMAND_TIMEOUT;
use crate::definition::FeedId;
use crate::feeds::Feeds;
use crate::link::{Consumer, FrameToConsumer, Item, Request};
use crate::management::ManageError;

/// Reads the stored messages of a stream, without those that arrive meanwhile.
pub struct HistoryReader(Vec<PartitionReader>);

struct PartitionReader {
    index: Option<u16>,
    batches: ReceivedBatches,
    /// Time of the next message, if that is known to exist. It stays known when the host recalls the message.
    next_ms: Option<u64>,
    /// Offset at which the search for further messages continues.
    next: u64,
    end: u64,
    /// Reading also ends at the first message that was accepted at this time or later.
    end_ms: u64,
    has_expired: bool,
}

impl HistoryReader {
    /// Starts to read the messages that a stream has now. `range` returns the start and the end for the index of a
    /// partition. No access rules apply.
    ///
    /// # Errors
    /// The stream doesn't exist, or a partition is unavailable.
    pub async fn open(
        feeds: &Feeds,
        id: &FeedId,
        consumer: Consumer,
        range: impl Fn(Option<u16>) -> (Cursor, Cursor),
    ) -> Result<Self, ManageError> {
        let mut partitions = Vec::new();
        for status in feeds.statuses(id).await? {
            let index = status.id.partition_index();
            let (start, end) = range(index);
            let mut link = feeds.link(&status.id, Request::Read(consumer.clone(), start));
            let Ok(Some(FrameToConsumer::Opened(opened))) =
                timeout(COMMAND_TIMEOUT, link.receive_frame()).await
            else {
                return Err(ManageError::Unavailable);
            };
            let (end, end_ms) = match end {
                Cursor::Time(end_ms) => (opened.end, end_ms),
                Cursor::Offset { offset, .. } | Cursor::LastValues { offset, .. } => {
                    (opened.end.min(offset), u64::MAX)
                }
            };
            partitions.push(PartitionReader {
                index,
                batches: ReceivedBatches::new(link),
                next_ms: None,
                next: opened.from,
                end,
                end_ms,
                has_expired: opened.has_expired,
            });
        }
        Ok(HistoryReader(partitions))
    }

    /// Returns the index of each partition, and the offset at which the search for its further messages continues.
    pub fn positions(&self) -> impl Iterator<Item = (Option<u16>, u64)> {
        self.0
            .iter()
            .map(|partition| (partition.index, partition.next))
    }

    /// Returns whether all partitions send their [expired](Item::is_expired) messages.
    pub fn includes_expired(&self) -> bool {
        self.0.iter().all(|partition| partition.has_expired)
    }

    /// Returns whether a further message is known to exist.
    pub fn has_unread(&self) -> bool {
        self.0.iter().any(|partition| partition.next_ms.is_some())
    }

    pub fn has_ended(&self) -> bool {
        !self.has_unread() && !self.0.iter().any(PartitionReader::needs_batch)
    }

    /// Returns up to `limit` messages with the indices of their partitions. There may be none although more follow.
    ///
    /// # Errors
    /// The node with a partition has failed.
    pub async fn next(&mut self, limit: usize) -> Result<Vec<(Option<u16>, Item)>, ManageError> {
        for partition in self
            .0
            .iter_mut()
            .filter(|partition| partition.needs_batch())
        {
            partition.receive_batch().await?;
        }
        // The oldest message may have been recalled in the meantime.
        if let Some(oldest) = self.oldest() {
            oldest.receive_batch().await?;
        }
        Ok(std::iter::from_fn(|| self.oldest()?.take())
            .take(limit)
            .collect())
    }

    /// Returns the partition with the oldest message, if the next messages of all partitions are known.
    fn oldest(&mut self) -> Option<&mut PartitionReader> {
        if self.0.iter().any(PartitionReader::needs_batch) {
            return None;
        }
        let with_messages = self
            .0
            .iter_mut()
            .filter(|partition| partition.next_ms.is_some());
        with_messages.min_by_key(|partition| partition.next_ms)
    }
}

impl PartitionReader {
    fn needs_batch(&self) -> bool {
        self.next_ms.is_none() && self.next < self.end
    }

    async fn receive_batch(&mut self) -> Result<(), ManageError> {
        let Ok(Some(front)) =
            timeout(COMMAND_TIMEOUT, self.batches.wait_for_front(self.next)).await
        else {
            return Err(ManageError::Unavailable);
        };
        self.advance_to(front);
        Ok(())
    }

    fn take(&mut self) -> Option<(Option<u16>, Item)> {
        let (item, front) = self.batches.pop()?;
        self.advance_to(front);
        Some((self.index, item))
    }

    fn advance_to(&mut self, front: Front) {
        self.next = front.offset;
        if front.accepted_ms.is_some_and(|time| time >= self.end_ms) {
            self.end = self.next;
        }
        self.next_ms = front.accepted_ms.filter(|_| self.next < self.end);
    }
}
