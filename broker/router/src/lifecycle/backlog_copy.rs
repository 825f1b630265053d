//! Copies the messages of a declared queue or stream to another node, part by part, so that its size doesn't matter.
//!
//! From its creation, the copy collects new messages in its backlog. The parts are therefore sent from newest to oldest,
//! and each part is written in front of the messages that the copy already has.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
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
pub struct BacklogPart {
    /// The messages, oldest first.
    pub deliveries: Vec<Delivery>,
    /// Offset that the oldest message of the whole copy must get, based on the parts that were read so far.
    pub first_offset: u64,
    /// Numbers of the damaged messages that leave gaps in the offsets, newest first.
    pub damaged: Vec<u64>,
}

/// Reads the messages that a session had at one moment, without removing them.
pub struct BacklogExport {
    router: Arc<Router>,
    unread: QueueSnapshot,
    /// Number of the newest message, plus one.
    end: u64,
    /// Number of the newest unread message, plus one.
    unread_end: u64,
    /// Whether all nodes can record gaps.
    has_gaps: bool,
    damaged: u64,
}

/// Writer that adds the parts of a queue or stream to its copy on this node.
pub struct BacklogImport {
    router: Arc<Router>,
    session: Arc<Session>,
    /// Provenance of the messages that the copy has got from their publishers, and that the original may have too.
    collected: HashSet<Box<[u8]>>,
}

impl BacklogExport {
    /// Takes the current messages of a session without consumers. Commit the store before reading them.
    pub async fn new(router: &Arc<Router>, session: &Arc<Session>) -> Self {
        loop {
            if let Some(unread) = router.store.snapshot_queue(session.id) {
                let end = unread.first_offset + unread.parts.iter().map(message_count).sum::<u64>();
                return BacklogExport {
                    end,
                    unread_end: end,
                    has_gaps: router.record_format().has_gaps(),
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
    pub async fn previous(&mut self) -> io::Result<Option<BacklogPart>> {
        if self.unread.parts.is_empty() {
            return Ok(None);
        }
        let mut deliveries = Vec::new();
        let mut bytes = 0;
        let mut damaged = Vec::new();
        while let Some(part) = self.unread.parts.pop_if(|_| bytes < PART_BYTES) {
            let messages = match part {
                QueuePart::Memory(message) => vec![message],
                QueuePart::Page(page) => self.read(page).await?,
            };
            for message in messages.into_iter().rev() {
                self.unread_end -= 1;
                let Some(message) = message else {
                    damaged.push(self.unread_end);
                    continue;
                };
                bytes += message.memory_bytes();
                deliveries.push(delivery(message, true));
            }
        }
        deliveries.reverse();
        self.damaged += damaged.len() as u64;
        let mut first_offset = self.unread.first_offset;
        debug_assert!(
            first_offset <= self.unread_end,
            "more messages were read than counted"
        );
        if self.damaged > 0 && !self.has_gaps {
            // Gaps can't be recorded, so all messages get new, unused offsets instead. Readers then get messages twice,
            // but skip none.
            first_offset = self.end;
            damaged.clear();
        }
        Ok(Some(BacklogPart {
            deliveries,
            first_offset,
            damaged,
        }))
    }

    async fn read(&self, page: Page) -> io::Result<Vec<Option<Message>>> {
        loop {
            let store = self.router.store.clone();
            let page = page.clone();
            let read = move || store.read_page(&page);
            if let Some(messages) = self.router.read_files(read).await? {
                return Ok(messages);
            }
            tokio::time::sleep(READ_INTERVAL).await;
        }
    }
}

impl BacklogImport {
    /// Begins to fill a copy. Call it when no message of the [`BacklogExport`] can arrive from its publisher any more.
    ///
    /// # Errors
    /// The messages of the copy cannot be read.
    pub async fn new(router: &Arc<Router>, session: &Arc<Session>) -> io::Result<Self> {
        let mut own = BacklogExport::new(router, session).await;
        let mut collected = HashSet::new();
        router.commit_now(router.last_recorded()).await;
        while let Some(part) = own.previous().await? {
            let ids = part
                .deliveries
                .iter()
                .map(|delivery| delivery.message.provenance());
            collected.extend(ids.filter(|id| !id.is_empty()).map(Box::from));
        }
        Ok(BacklogImport {
            router: router.clone(),
            session: session.clone(),
            collected,
        })
    }

    /// Stores the next older part.
    ///
    /// # Errors
    /// The disk budget is used up, or the gaps can't be recorded.
    pub fn prepend(&self, mut part: BacklogPart) -> io::Result<()> {
        let router = &self.router;
        let session = &self.session;
        if router
            .queues
            .capacity
            .backlogs
            .is_budget_full
            .load(Ordering::Relaxed)
        {
            return Err(io::Error::other("the disk budget is used up (limits.disk)"));
        }
        self.add_gaps(&part.damaged)?;
        // Messages that the copy has already collected are left out. No reader has seen them, so it doesn't matter if
        // their offsets change.
        part.deliveries
            .retain(|delivery| !self.collected.contains(delivery.message.provenance()));
        if !part.deliveries.is_empty() {
            session.restore_deferred(router.store.prepend(session.id, part.deliveries));
        }
        if let Some(offsets) = router.progress(session).offsets {
            let session = session.id;
            let epoch = offsets.epoch;
            let first = part.first_offset;
            let change = ProgressChange::Numbered { epoch, first };
            router.record(&[Change::Progressed { session, change }], Urgency::Later);
        }
        Ok(())
    }

    /// Leaves out the offsets of damaged messages, so that the others keep theirs.
    fn add_gaps(&self, damaged: &[u64]) -> io::Result<()> {
        let mut progress = self.router.progress(&self.session);
        if damaged.is_empty() || progress.offsets.is_none() {
            return Ok(());
        }
        if !self.router.record_format().has_gaps() {
            return Err(io::Error::other(
                "this node has not applied the new cluster version yet",
            ));
        }
        for &number in damaged {
            progress.gaps.remove_message(number);
        }
        let session = self.session.id;
        let change = ProgressChange::GapsSet(progress.gaps);
        self.router
            .record(&[Change::Progressed { session, change }], Urgency::Later);
        Ok(())
    }
}

fn message_count(part: &QueuePart) -> u64 {
    match part {
        QueuePart::Memory(_) => 1,
        QueuePart::Page(page) => page.messages.into(),
    }
}
