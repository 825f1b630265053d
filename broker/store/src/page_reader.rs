//! Reads pages of backlogs from their files.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use dunlin_journal::{Page, PageEntry};
use dunlin_log::{Attachment, Disk, Log};

/// Maximum number of files that are kept open.
const MAX_OPEN_FILES: usize = 32;

/// Reads pages, and keeps their files open. A removed file takes up disk space until [`PageReader::close_files`].
#[derive(Default)]
pub struct PageReader {
    open: BTreeMap<u64, Attachment>,
}

impl PageReader {
    /// Like [`PageReader::read`] for an open log. Returns `None` while the file waits in the log's buffer, which lasts as long
    /// as the disk is full or stalled.
    pub(crate) fn read_written(
        &mut self,
        log: &Log,
        page: &Page,
    ) -> io::Result<Option<Vec<Option<PageEntry>>>> {
        if !is_written(log, page) {
            log.commit_now();
            return Ok(None);
        }
        self.read(&**log.disk(), page).map(Some)
    }

    /// Returns the messages of a page, with `None` for each one that is damaged or missing. The page must be from a record
    /// that was read from this disk, because only then its file is known to be written.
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

/// Returns whether the log has written the file of a page.
pub(crate) fn is_written(log: &Log, page: &Page) -> bool {
    page.file < log.end().segment
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof)
}
