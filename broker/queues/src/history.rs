//! Reads the stored messages of a stream for an operator. Partitions are merged by time.

use std::collections::VecDeque;

use dunlin_journal::Cursor;
use tokio::time::timeout;

use crate::annotation::accepted_ms;
use crate::commands::COMMAND_TIMEOUT;
use crate::definition::FeedId;
use crate::feeds::Feeds;
use crate::link::{Answer, Consumer, FrameToConsumer, Item, Link, Request};
use crate::management::ManageError;
use crate::stream::MAX_PREFETCHED_BATCHES;

/// Reads the stored messages of a stream, without those that arrive meanwhile.
pub struct HistoryReader(Vec<PartitionReader>);

struct PartitionReader {
    index: Option<u16>,
    link: Link,
    /// Messages of the last batch that weren't returned yet.
    unread: VecDeque<Item>,
    /// Offset at which the next batch begins.
    next: u64,
    end: u64,
    /// Reading also ends at the first message that was accepted at this time or later.
    end_ms: u64,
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
                link,
                unread: VecDeque::new(),
                next: opened.from,
                end,
                end_ms,
            });
        }
        Ok(HistoryReader(partitions))
    }

    /// Returns the index of each partition, and the offset at which the search for its further messages continues.
    pub fn positions(&self) -> impl Iterator<Item = (Option<u16>, u64)> {
        self.0.iter().map(|partition| {
            (
                partition.index,
                partition
                    .unread
                    .front()
                    .map_or(partition.next, |item| item.number),
            )
        })
    }

    /// Returns whether a further message is known to exist.
    pub fn has_unread(&self) -> bool {
        self.0.iter().any(|partition| !partition.unread.is_empty())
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
        Ok(std::iter::from_fn(|| self.take_oldest())
            .take(limit)
            .collect())
    }

    fn take_oldest(&mut self) -> Option<(Option<u16>, Item)> {
        if self.0.iter().any(PartitionReader::needs_batch) {
            return None;
        }
        let with_messages = self
            .0
            .iter_mut()
            .filter(|partition| !partition.unread.is_empty());
        let oldest =
            with_messages.min_by_key(|partition| accepted_ms(&partition.unread[0].message))?;
        Some((oldest.index, oldest.unread.pop_front()?))
    }
}

impl PartitionReader {
    fn needs_batch(&self) -> bool {
        self.unread.is_empty() && self.next < self.end
    }

    async fn receive_batch(&mut self) -> Result<(), ManageError> {
        let (mut items, next) = match timeout(COMMAND_TIMEOUT, self.link.receive_frame()).await {
            Ok(Some(FrameToConsumer::Messages { items, next })) => (items, next),
            Ok(Some(FrameToConsumer::Recall)) => {
                self.link.answer(Answer::Rewind(self.next));
                for _ in 0..MAX_PREFETCHED_BATCHES {
                    self.link.answer(Answer::Next);
                }
                return Ok(());
            }
            _ => return Err(ManageError::Unavailable),
        };
        self.link.answer(Answer::Next);
        self.next = next;
        let is_beyond_end =
            |item: &Item| item.number >= self.end || accepted_ms(&item.message) >= self.end_ms;
        if let Some(count) = items.iter().position(is_beyond_end) {
            self.end = items[count].number;
            self.next = self.end;
            items.truncate(count);
        }
        self.unread = items.into();
        Ok(())
    }
}
