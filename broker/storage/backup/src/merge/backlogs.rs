//! Reads the messages that a source has in the files of its backlogs, and copies these files page by page.

use std::borrow::Cow;
use std::collections::HashMap;

use dunlin_journal::{
    Change, LoadedPage, Page, PageEntry, PageFileWriter, SessionRecord, StoreState,
};
use dunlin_log::OpenError;
use dunlin_session::Message;
use dunlin_store::PageReader;

use super::output::Output;
use crate::error::MergeError;
use crate::source::Source;

/// The files of one source's backlogs.
pub(super) struct PageFiles<'a> {
    source: &'a Source,
    reader: PageReader,
    /// Number of messages that are left out because they are damaged.
    pub damaged: usize,
}

/// Result of copying the pages of one source.
#[derive(Default)]
pub(super) struct CopiedPages {
    /// Maps each page of the source store to its copy in the new store. Pages in which all messages are damaged have no
    /// entry.
    copies: HashMap<Page, Page>,
    /// Positions of the damaged messages in each page that has any, in ascending order.
    damaged: HashMap<Page, Vec<u64>>,
}

impl CopiedPages {
    /// Replaces the pages of a session by their copies. Damaged messages leave gaps in a stream.
    pub fn replace_pages(&self, record: &mut SessionRecord) {
        let Some(backlog) = &mut record.backlog else {
            return;
        };
        if let Some(progress) = &mut record.progress
            && let Some(stored) = progress.offsets
        {
            let mut page_start = stored.end - backlog.tail.len() as u64;
            // Pages are processed newest first, because removing a message changes the numbers of later messages.
            for page in backlog.pages.iter().rev() {
                page_start -= u64::from(page.messages);
                for position in self.damaged.get(page).into_iter().flatten().rev() {
                    progress.gaps.remove_message(page_start + position);
                }
            }
            debug_assert_eq!(page_start, stored.first + record.queue.len() as u64);
        }
        debug_assert!(
            backlog
                .pages
                .iter()
                .all(|page| self.copies.contains_key(page) || self.damaged.contains_key(page)),
            "an intact page was not copied"
        );
        let copy = |page| self.copies.get(page).cloned();
        backlog.pages = backlog.pages.iter().filter_map(copy).collect();
    }
}

impl<'a> PageFiles<'a> {
    pub fn new(source: &'a Source) -> Self {
        PageFiles {
            source,
            reader: PageReader::default(),
            damaged: 0,
        }
    }

    /// Reads the queued messages whose content is only in backlog page files, not in the log, and adds them to `state`.
    /// Each message is first passed through `outline`, which can strip its payload to save memory. Returns the pages
    /// that were read.
    pub fn fill(
        &mut self,
        state: &mut StoreState,
        outline: impl Fn(&Message) -> Message,
    ) -> Result<Vec<LoadedPage>, MergeError> {
        let unread = state.pages_to_read_for_recovery();
        for loaded in &unread {
            let content = self.read(&loaded.page)?.into_iter();
            self.damaged += state
                .restore_messages_from_page(loaded, content.map(|it| Some(outline(&it?.message))));
        }
        Ok(unread)
    }

    /// Reads the messages of backlog `pages`, and passes each one to `visit` as a [`Change::MessageSnapshot`], so that
    /// the caller can handle them like the messages that it reads from the log.
    pub fn replay(
        &mut self,
        pages: &[LoadedPage],
        visit: &mut dyn FnMut(Change<'_>) -> Result<(), MergeError>,
    ) -> Result<(), MergeError> {
        for loaded in pages {
            for (id, content) in loaded.ids().zip(self.read(&loaded.page)?) {
                if let Some(PageEntry { message, .. }) = content {
                    message.set_id(id);
                    let (message, retained) = (Cow::Owned(message), false);
                    visit(Change::MessageSnapshot { message, retained })?;
                }
            }
        }
        Ok(())
    }

    /// Copies backlog pages to the new store. Each page comes with the index of its session in the list of restored
    /// sessions. `convert` gets that index and a message of the page, and returns the message to write.
    pub fn copy(
        &mut self,
        mut pages: Vec<(usize, Page)>,
        output: &Output,
        mut convert: impl FnMut(usize, &PageEntry) -> Message,
    ) -> Result<CopiedPages, MergeError> {
        // The pages of a file stay together, so that they still share their messages.
        pages.sort_unstable_by_key(|(_, page)| (page.file, page.offset));
        let mut copied = CopiedPages::default();
        for pages in pages.chunk_by(|(_, one), (_, other)| one.file == other.file) {
            let (mut writer, mut originals) = (PageFileWriter::default(), Vec::new());
            for (position, page) in pages.iter().cloned() {
                let mut intact = Vec::new();
                for (index, entry) in (0..).zip(self.read(&page)?) {
                    match entry {
                        Some(entry) => intact.push(entry),
                        None => copied.damaged.entry(page.clone()).or_default().push(index),
                    }
                }
                self.damaged += page.messages as usize - intact.len();
                for entry in &mut intact {
                    entry.message = convert(position, entry);
                }
                if !intact.is_empty() {
                    writer.add(&intact);
                    originals.push(page);
                }
            }
            let copies = output.add_file(writer)?;
            debug_assert_eq!(copies.len(), originals.len(), "each page has one copy");
            copied.copies.extend(originals.into_iter().zip(copies));
        }
        Ok(copied)
    }

    /// Returns the messages of a page, with `None` for each damaged one.
    pub fn read(&mut self, page: &Page) -> Result<Vec<Option<PageEntry>>, MergeError> {
        self.reader
            .read(&*self.source.log, page)
            .map_err(OpenError::during("reading a backlog"))
            .map_err(|error| MergeError::Read(self.source.name.clone(), error))
    }
}
