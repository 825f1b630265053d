//! Copies the messages of a declared queue or stream to another node, part by part, so that its size doesn't matter.
//!
//! The copy collects new messages in its backlog from the start. The parts therefore go from newest to oldest, and each is
//! written in front of all others.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dunlin_journal::{Change, Page, ProgressChange, QueuePart, QueueSnapshot};
use dunlin_session::{Delivery, Message};

use crate::feed_session::delivery;
use crate::ports::Urgency;
use crate::router::Router;
use crate::sessions::session::Session;

/// Size at which a part is complete. Each becomes one file.
const PART_BYTES: usize = 4 << 20;

/// Interval between attempts to read a file that is being written or repaired.
const READ_INTERVAL: Duration = Duration::from_millis(20);

/// Successive messages of a queue or stream.
pub struct FeedPart {
    /// The messages, oldest first.
    pub deliveries: Vec<Delivery>,
    /// Offset that the oldest message of the whole copy must get, as far as it is known up to this part.
    pub first_offset: u64,
}

/// Reads the messages that a session had at one moment, without removing them.
pub struct FeedExport {
    router: Arc<Router>,
    unread: QueueSnapshot,
    damaged: u64,
}

/// Adds the parts of the original to its copy.
pub struct FeedImport {
    router: Arc<Router>,
    session: Arc<Session>,
    /// Provenance of the messages that the copy has got from their publishers, and that the original may have too.
    collected: HashSet<Box<[u8]>>,
}

impl FeedExport {
    /// Takes the current messages of a session without consumers. Commit the store before reading them.
    pub async fn new(router: &Arc<Router>, session: &Arc<Session>) -> Self {
        loop {
            if let Some(unread) = router.store.snapshot_queue(session.id) {
                return FeedExport {
                    router: router.clone(),
                    unread,
                    damaged: 0,
                };
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Returns the number of messages that were left out because they are damaged.
    pub fn damaged(&self) -> u64 {
        self.damaged
    }

    /// Returns the newest messages that were not read yet, or `None` if there are none. Waits while a file is being
    /// written or repaired, so the caller must limit the time.
    ///
    /// # Errors
    /// The disk has failed.
    pub async fn previous(&mut self) -> io::Result<Option<FeedPart>> {
        if self.unread.parts.is_empty() {
            return Ok(None);
        }
        let (mut deliveries, mut bytes) = (Vec::new(), 0);
        while let Some(part) = self.unread.parts.pop_if(|_| bytes < PART_BYTES) {
            let messages = match part {
                QueuePart::Memory(message) => vec![message],
                QueuePart::Page(page) => self.read(page).await?,
            };
            self.damaged += messages.iter().filter(|it| it.is_none()).count() as u64;
            for message in messages.into_iter().rev().flatten() {
                bytes += message.memory_bytes();
                deliveries.push(delivery(message, true));
            }
        }
        deliveries.reverse();
        // Older messages get higher offsets in place of damaged ones, so that readers may repeat messages but skip none.
        let first_offset = self.unread.first_offset + self.damaged;
        Ok(Some(FeedPart {
            deliveries,
            first_offset,
        }))
    }

    async fn read(&self, page: Page) -> io::Result<Vec<Option<Message>>> {
        loop {
            let store = self.router.store.clone();
            let read = move || store.read_page(page);
            if let Some(messages) = self.router.read_files(read).await? {
                return Ok(messages);
            }
            tokio::time::sleep(READ_INTERVAL).await;
        }
    }
}

impl FeedImport {
    /// Begins to fill a copy. Call it when no message of the [`FeedExport`] can arrive from its publisher any more.
    ///
    /// # Errors
    /// The messages of the copy cannot be read.
    pub async fn new(router: &Arc<Router>, session: &Arc<Session>) -> io::Result<Self> {
        let (mut own, mut collected) = (FeedExport::new(router, session).await, HashSet::new());
        router.commit_now(router.last_recorded()).await;
        while let Some(part) = own.previous().await? {
            let ids = part.deliveries.iter().map(|it| it.message.provenance());
            collected.extend(ids.filter(|it| !it.is_empty()).map(Box::from));
        }
        Ok(FeedImport {
            router: router.clone(),
            session: session.clone(),
            collected,
        })
    }

    /// Stores the next older part.
    ///
    /// # Errors
    /// The disk budget is used up.
    pub fn prepend(&self, mut part: FeedPart) -> io::Result<()> {
        let (router, session) = (&self.router, &self.session);
        if router.queues.capacity.backlogs.max_bytes() < usize::MAX {
            return Err(io::Error::other("the disk budget is used up (limits.disk)"));
        }
        // No reader has seen the messages that both have, so it doesn't matter if their offsets change.
        (part.deliveries).retain(|it| !self.collected.contains(it.message.provenance()));
        if !part.deliveries.is_empty() {
            session.restore_deferred(router.store.prepend(session.id, part.deliveries));
        }
        if let Some(offsets) = router.progress(session).offsets {
            let (session, epoch, first) = (session.id, offsets.epoch, part.first_offset);
            let change = ProgressChange::Numbered { epoch, first };
            router.record(&[Change::Progressed { session, change }], Urgency::Later);
        }
        Ok(())
    }
}
