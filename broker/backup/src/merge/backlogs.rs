//! Reads the messages that a source has in the files of its backlogs, and copies these files page by page.

use std::borrow::Cow;
use std::collections::HashMap;

use dunlin_journal::{Change, LoadedPage, Page, PageEntry, PageFileWriter, StoreState};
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

impl<'a> PageFiles<'a> {
    pub fn new(source: &'a Source) -> Self {
        PageFiles {
            source,
            reader: PageReader::default(),
            damaged: 0,
        }
    }

    /// Adds the messages that queues have loaded from pages to `state`, in the form that `outline` returns. Returns these
    /// pages.
    pub fn fill(
        &mut self,
        state: &mut StoreState,
        outline: impl Fn(&Message) -> Message,
    ) -> Result<Vec<LoadedPage>, MergeError> {
        let unread = state.unread_pages();
        for &loaded in &unread {
            let content = self.read(&loaded.page)?.into_iter();
            self.damaged += state.fill_page(loaded, content.map(|it| Some(outline(&it?.message))));
        }
        Ok(unread)
    }

    /// Passes the messages of loaded pages to `visit`, as if they were in the log.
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

    /// Writes pages to the new store, and returns the copy of each page that has intact messages. Each page comes with the
    /// position of its session, which `convert` gets together with each message.
    pub fn copy(
        &mut self,
        mut pages: Vec<(usize, Page)>,
        output: &Output,
        mut convert: impl FnMut(usize, &PageEntry) -> Message,
    ) -> Result<HashMap<Page, Page>, MergeError> {
        // The pages of a file stay together, so that they still share their messages.
        pages.sort_unstable_by_key(|(_, page)| (page.file, page.offset));
        let mut copies = HashMap::new();
        for pages in pages.chunk_by(|(_, one), (_, other)| one.file == other.file) {
            let (mut writer, mut originals) = (PageFileWriter::default(), Vec::new());
            for &(position, page) in pages {
                let mut intact: Vec<_> = self.read(&page)?.into_iter().flatten().collect();
                self.damaged += page.messages as usize - intact.len();
                for entry in &mut intact {
                    entry.message = convert(position, entry);
                }
                if !intact.is_empty() {
                    writer.add(&intact);
                    originals.push(page);
                }
            }
            copies.extend(originals.into_iter().zip(output.add_file(writer)?));
        }
        Ok(copies)
    }

    /// Returns the messages of a page, with `None` for each damaged one.
    pub fn read(&mut self, page: &Page) -> Result<Vec<Option<PageEntry>>, MergeError> {
        self.reader.read(&*self.source.log, page).map_err(|error| {
            let operation = "reading a backlog".into();
            MergeError::Read(
                self.source.name.clone(),
                OpenError::Disk { operation, error },
            )
        })
    }
}
