//! Writes a file with pages of any number of backlogs, and replaces their earlier copies.

use dunlin_journal::{Change, Page, PageEntry, PageFileWriter};
use dunlin_log::Log;
use dunlin_router::ports::Urgency;
use dunlin_session::{MessageId, SessionId};

use super::{Pager, ids_of};

/// Maximum number of places by which a page may have shifted in its backlog's list of pages while it was being copied
/// to a new file. If the page isn't found within this distance, the backlog keeps the old page and ignores the copy.
const MAX_SHIFT: usize = 2048;

/// A file that is being assembled in memory.
#[derive(Default)]
pub(super) struct NewFile {
    writer: PageFileWriter,
    replacements: Vec<Replacement>,
}

/// Describes what a page in the new file replaces in a session's backlog: old pages, messages that were only in memory,
/// or both.
struct Replacement {
    session: SessionId,
    /// Consecutive old pages of the backlog that the new page replaces. Their messages were copied into the new page,
    /// ahead of those in `from_tail`.
    pages: Vec<Page>,
    /// Index in the backlog's list of pages at which to start looking for the old pages to replace. They were at this
    /// index when they were read, but may have shifted since.
    hint: usize,
    from_tail: Vec<MessageId>,
    /// Index of the new page in the file.
    index: usize,
}

impl NewFile {
    /// Adds a page with these messages, which replaces the one at the index `at` of a backlog.
    pub(super) fn add_replacement_page(
        &mut self,
        session: SessionId,
        at: usize,
        page: Page,
        entries: &[PageEntry],
    ) {
        self.replacements.push(Replacement {
            session,
            pages: vec![page],
            hint: at,
            from_tail: Vec::new(),
            index: self.writer.add(entries),
        });
    }
}

impl Pager {
    /// Returns whether a new file is large enough that no further backlog should be added to it. The threshold is 1.5
    /// times `file_bytes`, the most that one backlog adds. So a file always has room for further backlogs with the same
    /// messages, which it then stores only once.
    pub(super) fn is_full(&self, file: &NewFile) -> bool {
        file.writer.bytes() >= self.options.file_bytes / 2 * 3
    }

    /// Adds one page with the messages of `pages` and `tail`. Returns `false`, and adds nothing, if a page can't be
    /// read completely. `hint` is the index that the first of `pages` had in its backlog.
    pub(super) fn add_page(
        &mut self,
        file: &mut NewFile,
        session: SessionId,
        hint: usize,
        pages: &[Page],
        tail: &[PageEntry],
    ) -> bool {
        let mut entries = Vec::new();
        for page in pages {
            let Some(content) = self.read(page) else {
                return false;
            };
            // A damaged page stays, so that a stream keeps its offsets, and a later repair can still restore the
            // messages.
            if content.iter().any(Option::is_none) {
                return false;
            }
            entries.extend(content.into_iter().flatten());
        }
        let all = if entries.is_empty() {
            tail
        } else {
            entries.extend_from_slice(tail);
            &entries
        };
        file.replacements.push(Replacement {
            session,
            pages: pages.into(),
            hint,
            from_tail: ids_of(tail),
            index: file.writer.add(all),
        });
        true
    }

    /// Returns whether the next commit can't write all files with rewritten pages, so that no more should be added.
    /// Even small files need a sync each and a round trip to the replica per commit, and all later records wait for them.
    pub(super) fn must_delay_rewrite(&self) -> bool {
        let written = self.store.log.end().segment;
        self.last_rewritten_file >= written + u64::from(Log::MAX_SEGMENTS_PER_COMMIT)
    }

    /// Like [`Pager::write_file`], for a file of rewritten pages, which counts for [`Pager::must_delay_rewrite`].
    pub(super) fn write_rewritten_file(&mut self, file: NewFile) {
        if let Some(number) = self.write_file(file) {
            self.last_rewritten_file = number;
        }
    }

    /// Appends a file to the log, followed by the records that make backlogs use its pages. Returns the number of the
    /// file, unless it is empty.
    pub(super) fn write_file(&self, file: NewFile) -> Option<u64> {
        let mut written = Vec::new();
        if file.writer.bytes() > 0 {
            written = file
                .writer
                .finish(|content| self.store.log.append_attachment(content));
        }
        for new in file.replacements {
            let page = Some(written[new.index].clone());
            self.replace_pages(new.session, new.hint, &new.pages, new.from_tail, page);
        }
        let number = written.first()?.file;
        self.store.journal.lock().state.files.add_file(number);
        self.store.log.commit_now();
        Some(number)
    }

    /// Records that `page` replaces the consecutive pages `old` in a session's backlog, or is appended if `old` is
    /// empty. Returns `false` if the backlog no longer has the old pages. The search for them starts at index `hint`
    /// and tries lower indices first, because pages shift forward as earlier ones are delivered.
    pub(super) fn replace_pages(
        &self,
        session: SessionId,
        hint: usize,
        old: &[Page],
        from_tail: Vec<MessageId>,
        mut page: Option<Page>,
    ) -> bool {
        let mut journal = self.store.journal.lock();
        let Some(backlog) = journal.state.backlog(session) else {
            return false;
        };
        let start = match old.first() {
            Some(first) => {
                let after = hint.saturating_add(1).min(backlog.pages.len());
                let earlier = (0..after).rev().take(MAX_SHIFT);
                let later = (after..backlog.pages.len()).take(MAX_SHIFT);
                let mut indices = earlier.chain(later);
                indices.find(|at| backlog.pages[*at] == *first)
            }
            None => Some(backlog.pages.len()),
        };
        let Some(start) = start else {
            return false;
        };
        debug_assert!(
            backlog.pages.range(start..start + old.len()).eq(old),
            "the replaced pages don't follow each other"
        );
        let state = &journal.state;
        let has_many_tenants =
            state.feeds.get(session).is_some() || state.node_queues.get(session).is_some();
        if !has_many_tenants && let Some(page) = &mut page {
            // Other backlogs need no sizes per tenant, because their client ID identifies their tenant.
            page.details = None;
        }
        let stored = Change::PageStored {
            session,
            replaced: start..start + old.len(),
            from_tail,
            page,
        };
        self.store
            .append(&mut journal, &[stored], None, Urgency::Later);
        true
    }
}
