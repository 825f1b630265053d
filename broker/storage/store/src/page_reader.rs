//! Reads pages of backlogs from their files.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use dunlin_journal::{Page, PageEntry};
use dunlin_log::{Attachment, Disk, Log, RepairState, is_unreadable};

use crate::damage::Damage;
use crate::shared_payloads::SharedPayloads;

/// Maximum number of files that are kept open.
const MAX_OPEN_FILES: usize = 32;

/// Reads pages, and keeps their files open. A removed file takes up disk space until [`PageReader::close_files`].
#[derive(Default)]
pub struct PageReader {
    open: BTreeMap<u64, Attachment>,
    payloads: SharedPayloads,
}

impl PageReader {
    /// Like [`PageReader::read`], for an open store. A message is only missing from the result if it can't be restored
    /// from any copy. Returns `None` while the file waits for its repair or is still in the log's buffer. It stays in
    /// the buffer as long as the disk is full or stalled.
    ///
    /// The pager can replace a page and remove its file at any time, which is not damage. `is_current` must return
    /// whether the page is still in use.
    pub(crate) fn read_or_repair(
        &mut self,
        damage: &Damage,
        page: &Page,
        is_current: impl Fn() -> bool,
    ) -> io::Result<Option<Vec<Option<PageEntry>>>> {
        let log = damage.log();
        if !is_written(log, page) {
            log.commit_now();
            return Ok(None);
        }
        if damage.waits_for_repair(page) {
            return Ok(None);
        }
        let entries = self.read(&**log.disk(), page)?;
        if entries.iter().all(Option::is_some) {
            return Ok(Some(entries));
        }
        // Close the file, because the repair may replace it, or change where its content starts.
        self.open.remove(&page.file);
        if !is_current() {
            return Ok(None);
        }
        let repair = damage.report_page(page);
        if repair != RepairState::Failed {
            return Ok(None);
        }
        // A failed repair may still have restored some messages.
        let entries = self.read(&**log.disk(), page)?;
        Ok(is_current().then_some(entries))
    }

    /// Returns the messages of a page, with `None` for each one that is damaged, unreadable or missing. The page must
    /// be from a record that was read from this disk, because only then its file is known to be written.
    ///
    /// # Errors
    /// The read has failed for a reason that may pass, such as too many open files.
    pub fn read(&mut self, disk: &dyn Disk, page: &Page) -> io::Result<Vec<Option<PageEntry>>> {
        let mut entries = page.read(|offset, into| {
            let read = self.file(disk, page.file);
            match read.and_then(|file| file.read(offset, into)) {
                // The checksums show which messages are affected.
                Err(error) if error.kind() == ErrorKind::NotFound || is_unreadable(&error) => {
                    Ok(())
                }
                read => read,
            }
        })?;
        for entry in entries.iter_mut().flatten() {
            self.payloads.share(&mut entry.message);
        }
        Ok(entries)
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
