//! Copies the backlog of a session, declared queue or stream to another node, part by part, so that its size doesn't matter.
//!
//! From its creation, the copy collects new messages in its backlog. The parts are therefore sent from newest to oldest,
//! and each part is written in front of the messages that the copy already has.

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dunlin_journal::{Amount, Change, Page, ProgressChange, QueuePart, QueueSnapshot};
use dunlin_session::{Delivery, SessionId};

use super::moved_entry::deduplication_key;
use crate::ports::Urgency;
use crate::router::Router;
use crate::sessions::session::Session;
use crate::subscriptions::delivery_group::group_of;
use crate::subscriptions::groups::Group;

/// Size at which a part is complete. Each becomes one file.
pub(super) const PART_BYTES: usize = 4 << 20;

/// Maximum number of precopied pages in a part. They share one record of the log.
const MAX_PRECOPIED_PAGES: usize = 512;

/// Interval between attempts to read a file that is being written or repaired.
const READ_INTERVAL: Duration = Duration::from_millis(20);

/// Successive messages of a backlog.
pub struct BacklogPart {
    /// The messages, oldest first.
    pub deliveries: Vec<Delivery>,
    /// Offset that the oldest message of the whole copy must get.
    pub first_offset: u64,
    /// Sequence numbers of the messages that were left out because they are damaged, newest first. Each leaves a gap in
    /// the offsets of a stream.
    pub damaged: Vec<u64>,
    /// Numbers of the [precopied](crate::PrecopyReader) pages that directly follow `deliveries`, oldest first.
    pub precopied: Vec<u64>,
}

/// Reads the messages that a backlog had at one moment, without removing them.
pub struct BacklogExport {
    router: Arc<Router>,
    session: SessionId,
    unread: QueueSnapshot,
    /// Number of the newest unread message, plus one.
    unread_end: u64,
    /// Shared subscriptions whose messages are left out.
    skipped_groups: Vec<Arc<Group>>,
    /// Pages that the other node already has, with their numbers there.
    precopied: HashMap<Page, u64>,
    damaged: u64,
}

/// Writer that adds the parts of a backlog to the copy of its session on this node.
pub struct BacklogImport {
    router: Arc<Router>,
    session: Arc<Session>,
    /// Identities (encoded provenance) of the messages that publishers have sent directly to this node during the move.
    /// The backlog from the session's old node may contain the same messages, which are then skipped as duplicates.
    collected: HashSet<Box<[u8]>>,
}

impl BacklogExport {
    /// Takes a snapshot of a session's backlog, without removing any message. No client or consumer may be reading from
    /// the session. For a declared queue or stream, the snapshot includes the messages in memory. Commit the store
    /// before reading the messages.
    pub async fn new(router: &Arc<Router>, session: &Arc<Session>) -> Self {
        let mut unread = snapshot(router, session).await;
        if !session.owner().is_feed() {
            unread.parts.drain(..unread.backlog_start);
        }
        let end = unread.first_offset + unread.parts.iter().map(message_count).sum::<u64>();
        BacklogExport {
            router: router.clone(),
            session: session.id,
            unread,
            unread_end: end,
            skipped_groups: Vec::new(),
            precopied: HashMap::new(),
            damaged: 0,
        }
    }

    /// Leaves out the messages of these shared subscriptions.
    pub(super) fn without_groups(mut self, groups: Vec<Arc<Group>>) -> Self {
        self.skipped_groups = groups;
        self
    }

    pub(super) fn set_precopied(&mut self, pages: HashMap<Page, u64>) {
        self.precopied = pages;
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
        let precopied = self.skip_precopied_pages();
        let is_precopied = |part: &QueuePart| matches!(part, QueuePart::Page(page) if self.precopied.contains_key(page));
        while let Some(part) = self
            .unread
            .parts
            .pop_if(|part| bytes < PART_BYTES && !is_precopied(part))
        {
            let content = match part {
                QueuePart::Memory(delivery) => vec![delivery],
                QueuePart::Page(page) => read_page(&self.router, page).await?,
            };
            for delivery in content.into_iter().rev() {
                self.unread_end -= 1;
                let Some(mut delivery) = delivery else {
                    damaged.push(self.unread_end);
                    continue;
                };
                // Skipped messages count too, which limits the time for one part.
                bytes += delivery.memory_bytes();
                if group_of(&delivery, &self.skipped_groups).is_none() {
                    self.router
                        .subtract_downtime(&mut delivery.message, Some(self.session));
                    deliveries.push(delivery);
                }
            }
        }
        deliveries.reverse();
        self.damaged += damaged.len() as u64;
        let first_offset = self.unread.first_offset;
        debug_assert!(
            first_offset <= self.unread_end,
            "more messages were read than counted"
        );
        Ok(Some(BacklogPart {
            deliveries,
            first_offset,
            damaged,
            precopied,
        }))
    }

    /// Skips the newest unread pages as far as they were precopied. Returns their numbers, oldest first.
    fn skip_precopied_pages(&mut self) -> Vec<u64> {
        let mut numbers = Vec::new();
        while numbers.len() < MAX_PRECOPIED_PAGES
            && let Some(QueuePart::Page(page)) = self.unread.parts.last()
            && let Some(&number) = self.precopied.get(page)
        {
            self.unread_end -= u64::from(page.messages);
            self.unread.parts.pop();
            numbers.push(number);
        }
        numbers.reverse();
        numbers
    }
}

impl BacklogImport {
    /// Begins to import the backlog of a session that moves to this node. Recent messages can be both in the old
    /// node's [`BacklogExport`] and on their way from their publishers to the copy. Call it only after those from the
    /// publishers have arrived, so that the duplicates are recognized.
    ///
    /// # Errors
    /// The messages that the session already has on this node cannot be read.
    pub async fn new(router: &Arc<Router>, session: &Arc<Session>) -> io::Result<Self> {
        let mut own = BacklogExport::new(router, session).await;
        let mut collected = HashSet::new();
        router.commit_now(router.last_recorded_log_position()).await;
        while let Some(part) = own.previous().await? {
            let ids = part.deliveries.iter().filter_map(deduplication_key);
            collected.extend(ids.map(Box::from));
        }
        Ok(BacklogImport {
            router: router.clone(),
            session: session.clone(),
            collected,
        })
    }

    /// Writes a part of the backlog from the session's old node in front of the session's backlog on this node. Parts
    /// must be passed from newest to oldest, each after its [precopied pages](crate::PrecopyWriter::prepend).
    ///
    /// # Errors
    /// The disk budget is used up.
    pub fn prepend_to_local_backlog(&self, mut part: BacklogPart) -> io::Result<()> {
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
        self.add_gaps(&part.damaged);
        // Messages that this node already has directly from their publishers are removed from the imported part. No
        // consumer has read them, so it doesn't matter if their stream offsets change.
        let is_collected = |id: &[u8]| self.collected.contains(id);
        part.deliveries
            .retain(|delivery| !deduplication_key(delivery).is_some_and(is_collected));
        // The original keeps these messages if the move is cancelled, so the copy must not pass them on to other members.
        for delivery in &mut part.deliveries {
            delivery.group = None;
        }
        if !part.deliveries.is_empty() {
            let sizes = part.deliveries.iter().map(Delivery::memory_bytes);
            let amount: Amount = sizes.map(Amount::one).sum();
            // The messages are counted first, because the store may drop expired ones as soon as it has them.
            session.restore_deferred(amount);
            let stored = router.store.prepend(session.id, part.deliveries);
            debug_assert_eq!(stored, amount, "pages count the memory of their deliveries");
        }
        if let Some(offsets) = router.stored_read_state(session).offsets {
            let session = session.id;
            let epoch = offsets.epoch;
            let first = part.first_offset;
            let change = ProgressChange::Numbered { epoch, first };
            router.record(&[Change::Progressed { session, change }], Urgency::Later);
        }
        Ok(())
    }

    /// Records the stream offsets of damaged messages as unused (gaps), so that the intact messages keep their offsets.
    fn add_gaps(&self, damaged: &[u64]) {
        let mut progress = self.router.stored_read_state(&self.session);
        if damaged.is_empty() || progress.offsets.is_none() {
            return;
        }
        for &number in damaged {
            progress.gaps.remove_message(number);
        }
        let session = self.session.id;
        let change = ProgressChange::GapsSet(progress.gaps);
        self.router
            .record(&[Change::Progressed { session, change }], Urgency::Later);
    }
}

/// Returns the places of the messages that a session has now.
pub(super) async fn snapshot(router: &Router, session: &Session) -> QueueSnapshot {
    loop {
        if let Some(snapshot) = router.store.snapshot_queue(session.id) {
            return snapshot;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Returns the messages of a page, with `None` for damaged ones. Waits while its file is being written or repaired.
pub(super) async fn read_page(router: &Router, page: Page) -> io::Result<Vec<Option<Delivery>>> {
    loop {
        let store = router.store.clone();
        let page = page.clone();
        let read = move || store.read_page(&page);
        if let Some(messages) = router.read_files(read).await? {
            return Ok(messages);
        }
        tokio::time::sleep(READ_INTERVAL).await;
    }
}

fn message_count(part: &QueuePart) -> u64 {
    match part {
        QueuePart::Memory(_) => 1,
        QueuePart::Page(page) => page.messages.into(),
    }
}
