//! Reads stored messages by offset, without blocking the thread of the hosts.

use std::io;
use std::ops::Range;
use std::time::Duration;

use dunlin_router::FeedSession;
use dunlin_session::Message;
use tokio::task::yield_now;
use tokio::time::sleep;

/// Limits for the growing pause before a page is read again that was being written, moved or repaired.
const MIN_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// Reads a session whose messages have offsets.
#[derive(Clone)]
pub(crate) struct Reader {
    pub session: FeedSession,
}

impl Reader {
    /// Returns the next messages in a range with their offsets, and advances the range. Messages that are gone or beyond repair are
    /// left out. Fails if the session has ended, because its messages may continue on another node.
    pub async fn next(&self, range: &mut Range<u64>) -> io::Result<Vec<(u64, Message)>> {
        let mut pause = MIN_PAUSE;
        let mut excerpt = self.session.read_from_memory(range.start);
        // A long scan in memory must not delay other feeds.
        yield_now().await;
        let excerpt = loop {
            if let Some(excerpt) = excerpt {
                break excerpt;
            }
            let session = self.session.clone();
            let offset = range.start;
            let read = move || session.read_blocking(offset);
            excerpt = self.session.router().read_files(read).await?;
            if excerpt.is_none() {
                sleep(pause).await;
                pause = MAX_PAUSE.min(2 * pause);
            }
        };
        if excerpt.messages.is_empty() && (excerpt.first < range.start || self.session.has_ended())
        {
            return Err(io::ErrorKind::NotFound.into());
        }
        let end = match excerpt.messages.len() as u64 {
            0 => range.end,
            count => range.end.min(excerpt.first + count),
        };
        let numbered = (excerpt.first..).zip(excerpt.messages);
        let wanted = numbered.filter(|(offset, _)| range.contains(offset));
        let messages = wanted
            .filter_map(|(offset, it)| Some((offset, it?)))
            .collect();
        debug_assert!(
            range.start <= end,
            "an excerpt ends before the wanted offset"
        );
        range.start = end;
        Ok(messages)
    }
}
