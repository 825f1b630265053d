//! Reads pages of backlogs from their files.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use dunlin_journal::{Page, PageEntry};
use dunlin_log::{Attachment, Disk};

/// Maximum number of files that are kept open.
const MAX_OPEN_FILES: usize = 32;

/// Reads pages, and keeps their files open. A removed file takes up disk space until [`PageReader::close_files`].
#[derive(Default)]
pub struct PageReader {
    open: BTreeMap<u64, Attachment>,
}

impl PageReader {
    /// Returns the messages of a page, with `None` for each one that is damaged or missing.
    ///
    /// # Errors
    /// The disk has failed. The messages may still be there.
    pub fn read(&mut self, disk: &dyn Disk, page: &Page) -> io::Result<Vec<Option<PageEntry>>> {
        page.read(|offset, into| {
            let read = self.file(disk, page.file);
            match read.and_then(|file| file.read(offset, into)) {
                // The checksums show which messages are affected.
                Err(error) if is_missing(&error) => Ok(()),
                read => read,
            }
        })
    }

    pub fn close_files(&mut self) {
        self.open.clear();
    }

    fn file(&mut self, disk: &dyn Disk, number: u64) -> io::Result<&Attachment> {
        if !self.open.contains_key(&number) {
            if self.open.len() == MAX_OPEN_FILES {
                self.open.pop_first();
            }
            self.open.insert(number, Attachment::open(disk, number)?);
        }
        Ok(&self.open[&number])
    }
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof)
}
