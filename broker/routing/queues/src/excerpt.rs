//! Reads stored messages by offset, without blocking the thread of the hosts.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use dunlin_journal::Excerpt;
use dunlin_router::FeedSession;
use dunlin_session::Message;
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::memory::FeedMemory;

/// First pause before retrying to read a page that was being written, moved or repaired. It grows up to `MAX_PAUSE`.
const MIN_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// Reads the stored messages of a stream or a list of dead letters by their offsets.
#[derive(Clone)]
pub(crate) struct Reader {
    pub session: FeedSession,
    pub memory: Arc<FeedMemory>,
}

/// Consecutive messages, which other readers may share. This value keeps them in memory, so drop it before waiting.
pub(crate) struct MessageRun {
    excerpt: Excerpt,
    /// Offsets that this part covers, including those of deleted messages.
    pub range: Range<u64>,
}

impl Reader {
    /// Returns the first part of a range. For newer messages that aren't in a page yet, the part is limited by `max_bytes`.
    ///
    /// # Errors
    /// The disk has failed, or the session has ended. Its messages may then continue on another node.
    pub async fn read_consecutive_messages(
        &self,
        range: Range<u64>,
        max_bytes: usize,
    ) -> io::Result<MessageRun> {
        self.read_part_with_permit(range, max_bytes, &self.memory.reads)
            .await
    }

    /// Reads consecutive messages from the start of a range of offsets, up to the end of one stored page, to build the
    /// index of each topic's last message. Has its own permit for disk reads, so it doesn't wait for the reads of
    /// clients.
    pub async fn read_messages_for_last_value_index(
        &self,
        range: Range<u64>,
    ) -> io::Result<MessageRun> {
        self.read_part_with_permit(range, usize::MAX, &self.memory.index_reads)
            .await
    }

    async fn read_part_with_permit(
        &self,
        range: Range<u64>,
        max_bytes: usize,
        turns: &Semaphore,
    ) -> io::Result<MessageRun> {
        // A long scan in memory must not delay other feeds.
        yield_now().await;
        let mut pause = MIN_PAUSE;
        let excerpt = loop {
            if let Some(excerpt) = self.try_read(range.start, max_bytes, turns).await? {
                break excerpt;
            }
            sleep(pause).await;
            pause = MAX_PAUSE.min(2 * pause);
        };
        if excerpt.messages.is_empty() && (excerpt.first < range.start || self.session.has_ended())
        {
            return Err(io::ErrorKind::NotFound.into());
        }
        let end = match excerpt.messages.len() as u64 {
            0 => range.end,
            count => range.end.min(excerpt.first + count),
        };
        debug_assert!(
            range.start <= end,
            "an excerpt ends before the wanted offset"
        );
        let range = range.start..end;
        Ok(MessageRun { excerpt, range })
    }

    /// Returns the next messages in a range with their offsets, and advances the range. Fails like
    /// [`Reader::read_consecutive_messages`].
    pub async fn next(&self, range: &mut Range<u64>) -> io::Result<Vec<(u64, Message)>> {
        let part = self
            .read_consecutive_messages(range.clone(), usize::MAX)
            .await?;
        range.start = part.range.end;
        Ok(Vec::from_iter(
            part.messages()
                .map(|(offset, message)| (offset, message.clone())),
        ))
    }

    async fn try_read(
        &self,
        offset: u64,
        max_bytes: usize,
        turns: &Semaphore,
    ) -> io::Result<Option<Excerpt>> {
        if let Some(excerpt) = self.session.read_from_memory(offset, max_bytes) {
            return Ok(Some(excerpt));
        }
        let _turn = turns.acquire().await;
        // Another reader may have brought the page into the cache meanwhile.
        if let Some(excerpt) = self.session.read_from_memory(offset, max_bytes) {
            return Ok(Some(excerpt));
        }
        let session = self.session.clone();
        self.session
            .router()
            .read_files(move || session.read_blocking(offset))
            .await
    }
}

impl MessageRun {
    /// Returns the messages with their offsets. Those that are gone or beyond repair are left out.
    pub fn messages(&self) -> impl Iterator<Item = (u64, &Message)> {
        let first = self.range.start.max(self.excerpt.first);
        let skipped = (first - self.excerpt.first) as usize;
        let numbered = (first..self.range.end).zip(self.excerpt.messages.iter().skip(skipped));
        numbered.filter_map(|(offset, message)| Some((offset, message.as_ref()?)))
    }
}
