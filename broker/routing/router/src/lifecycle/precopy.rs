//! Copies the pages of a backlog to another node before its session moves, while consumers are still served.
//!
//! Pages never change: the store replaces them. So the move itself can name each page that is still in the backlog by
//! its number, and only has to transfer the others.
//!
//! Until then, the files belong to no backlog. After a failure, they are unused and get deleted.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use dunlin_journal::{Amount, FilePin, Page, QueuePart, QueueSnapshot};
use dunlin_session::Delivery;

use super::backlog_copy::{BacklogExport, PART_BYTES, read_page, snapshot};
use crate::router::Router;
use crate::sessions::session::Session;

/// Maximum number of passes over a backlog. A backlog can change faster than it is copied.
const MAX_PASSES: u32 = 16;

/// Maximum number of pages that are read at once.
const MAX_PAGES_PER_READ: usize = 256;

/// Reads the pages of a backlog that is in use, each one once.
pub struct PrecopyReader {
    router: Arc<Router>,
    session: Arc<Session>,
    /// Pages that the current pass has yet to read.
    unread: QueueSnapshot,
    passes: u32,
    /// Pages that were read, numbered in that order.
    copied: HashMap<Page, u64>,
}

/// Stores the pages from a [`PrecopyReader`]. Those that no backlog has taken are deleted after it is dropped.
pub struct PrecopyWriter {
    router: Arc<Router>,
    /// Written pages by their numbers. `None` once a page is in a backlog.
    pages: Vec<Option<Page>>,
    file_bytes: u64,
    /// Set when the first page enters a backlog, from when the store would consider the other files unused.
    pin: Option<FilePin>,
}

impl PrecopyReader {
    pub fn new(router: Arc<Router>, session: Arc<Session>) -> Self {
        PrecopyReader {
            router,
            session,
            unread: QueueSnapshot::default(),
            passes: 0,
            copied: HashMap::new(),
        }
    }

    /// Returns the messages of further pages, or no pages once the rest of the backlog is short. Waits while a file is
    /// being written or repaired, so the caller must limit the time.
    ///
    /// # Errors
    /// The disk has failed.
    pub async fn read(&mut self) -> io::Result<Vec<Vec<Delivery>>> {
        if self.unread.parts.is_empty() && self.passes < MAX_PASSES {
            self.begin_pass().await;
        }
        let mut pages = Vec::new();
        let mut bytes = 0;
        while bytes < PART_BYTES
            && pages.len() < MAX_PAGES_PER_READ
            && let Some(QueuePart::Page(page)) = self.unread.parts.pop()
        {
            let content = read_page(&self.router, page.clone()).await?;
            // A page with damaged messages is left to the move, which reports them.
            if let Some(mut deliveries) = content.into_iter().collect::<Option<Vec<_>>>() {
                for delivery in &mut deliveries {
                    self.router
                        .subtract_downtime(&mut delivery.message, Some(self.session.id));
                }
                bytes += page.memory_bytes as usize;
                pages.push(deliveries);
                self.copied.insert(page, self.copied.len() as u64);
            }
        }
        Ok(pages)
    }

    /// Makes `export` name the pages that were read, instead of reading them again.
    pub fn finish(self, export: &mut BacklogExport) {
        export.set_precopied(self.copied);
    }

    async fn begin_pass(&mut self) {
        self.unread = snapshot(&self.router, &self.session).await;
        let mut bytes = 0;
        self.unread.parts.retain(|part| match part {
            QueuePart::Page(page) if !self.copied.contains_key(page) => {
                bytes += u64::from(page.memory_bytes);
                true
            }
            _ => false,
        });
        self.passes = if bytes < PART_BYTES as u64 {
            MAX_PASSES
        } else {
            self.passes + 1
        };
        self.router
            .commit_now(self.router.last_recorded_log_position())
            .await;
    }
}

impl PrecopyWriter {
    pub fn new(router: Arc<Router>) -> Self {
        PrecopyWriter {
            router,
            pages: Vec::new(),
            file_bytes: 0,
            pin: None,
        }
    }

    /// Writes the result of [`PrecopyReader::read`] to a file.
    ///
    /// # Errors
    /// A page is empty, or the disk budget has no room for the pages.
    pub fn write(&mut self, pages: Vec<Vec<Delivery>>) -> io::Result<()> {
        debug_assert!(self.pin.is_none(), "all pages are written before the move");
        if pages.is_empty() || pages.iter().any(Vec::is_empty) {
            return Err(io::Error::other("another node has sent an empty page"));
        }
        for page in self.router.store.write_loose_pages(pages) {
            self.file_bytes += u64::from(page.file_bytes);
            self.pages.push(Some(page));
        }
        if self.file_bytes > self.router.remaining_backlog_budget_bytes() {
            return Err(io::Error::other("the disk budget is used up (limits.disk)"));
        }
        Ok(())
    }

    /// Puts the pages with these numbers in front of the backlog of a session that moves here. The session has subscribed
    /// after they were read, so it has none of their messages.
    ///
    /// # Errors
    /// A page is unknown, or was already used.
    pub fn prepend(&mut self, session: &Session, numbers: &[u64]) -> io::Result<()> {
        if numbers.is_empty() {
            return Ok(());
        }
        self.pass_files_to_store();
        let take = |&number: &u64| self.pages.get_mut(usize::try_from(number).ok()?)?.take();
        let pages: Option<Vec<_>> = numbers.iter().map(take).collect();
        let pages = pages.ok_or_else(|| {
            io::Error::other("another node has named a page that it has not sent")
        })?;
        // The messages are counted first, because the store may drop expired ones as soon as it has them.
        for page in &pages {
            session.restore_deferred(Amount::from(page));
        }
        self.router.store.prepend_pages(session.id, &pages);
        Ok(())
    }

    fn pass_files_to_store(&mut self) {
        if self.pin.is_none() && !self.pages.is_empty() {
            let files = self.pages.iter().flatten().map(|page| page.file);
            self.pin = Some(self.router.store.adopt_files(files.collect()));
        }
    }
}

impl Drop for PrecopyWriter {
    fn drop(&mut self) {
        self.pass_files_to_store();
    }
}
