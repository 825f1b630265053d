//! Tracks which files contain pages of backlogs, and which can be removed.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};

use dunlin_time::WallTime;

use crate::{Page, PageList};

/// Maximum number of pages that one call of [`BacklogFiles::continue_removal`] removes.
const MAX_REMOVED_PAGES: usize = 4096;

/// The pages in each file. A file without pages can be removed, once no record of the log refers to its messages.
#[derive(Debug, Default)]
pub struct BacklogFiles {
    by_number: BTreeMap<u64, FileUse>,
    /// Files without pages.
    unused: BTreeSet<u64>,
    /// Sum of [`Page::file_bytes`] of all pages.
    used_bytes: u64,
    /// Number of pages that expire in each second.
    expiries: BTreeMap<u64, u64>,
    /// Files of each [`FilePin`]. Bounded by the number of queues and streams that are moving.
    pins: Vec<Weak<OnceLock<BTreeSet<u64>>>>,
    /// Pages of ended sessions that have yet to be subtracted from the usage of their files. A long backlog is
    /// subtracted in steps by [`BacklogFiles::continue_removal`], and its files can't be deleted before then.
    ended: Vec<PageList>,
}

/// Guard that keeps backlog files from being deleted until it is dropped, even if no backlog uses them any more. It
/// protects all files at first, and only the given ones after [`FilePin::protect_only_these_files`].
#[derive(Debug, Default)]
pub struct FilePin(Arc<OnceLock<BTreeSet<u64>>>);

impl FilePin {
    /// Makes this guard protect only `files` from deletion, instead of all backlog files. They must be files that had
    /// pages when the guard was created.
    pub fn protect_only_these_files(&self, files: BTreeSet<u64>) {
        self.0.get_or_init(|| files);
    }
}

#[derive(Debug, Default)]
struct FileUse {
    pages: u64,
    /// Sum of [`Page::file_bytes`].
    bytes: u64,
    /// Newest log segment with a [`Change::PageLoaded`](crate::Change::PageLoaded) for this file.
    loaded_in: u64,
}

impl BacklogFiles {
    /// Notes that a file exists, so that it is removed if it has no pages.
    pub fn add_file(&mut self, file: u64) {
        let usage = self.by_number.entry(file).or_default();
        if usage.pages == 0 {
            self.unused.insert(file);
        }
    }

    /// Forgets a file that was removed.
    pub fn forget_file(&mut self, file: u64) {
        debug_assert!(self.unused.contains(&file), "a removed file has no pages");
        self.unused.remove(&file);
        self.by_number.remove(&file);
    }

    /// Returns the files with pages, and the number of bytes that these pages use.
    pub fn bytes_per_used_file(&self) -> impl Iterator<Item = (u64, u64)> {
        self.bytes_per_used_file_from(0)
    }

    /// Returns the number of each file that contains pages, with the bytes that its pages use. Starts at the file
    /// number `first`.
    pub fn bytes_per_used_file_from(&self, first: u64) -> impl Iterator<Item = (u64, u64)> {
        let used = self
            .by_number
            .range(first..)
            .filter(|(_, usage)| usage.pages > 0);
        used.map(|(file, usage)| (*file, usage.bytes))
    }

    /// Returns whether a backlog has a page in this file.
    pub fn is_used(&self, file: u64) -> bool {
        self.by_number.get(&file).is_some_and(|used| used.pages > 0)
    }

    /// Returns the number of bytes that all pages use.
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    /// Returns the numbers of the files that contain no page of any backlog, and that no `FilePin` guard protects from
    /// deletion.
    pub fn unused(&self) -> impl Iterator<Item = u64> {
        let pins = Vec::from_iter(self.pins.iter().filter_map(Weak::upgrade));
        let is_free = move |file: &u64| {
            let mut pinned = pins.iter().map(|pin| pin.get());
            pinned.all(|files| files.is_some_and(|files| !files.contains(file)))
        };
        self.unused.iter().copied().filter(is_free)
    }

    /// Returns whether all messages of some page have expired.
    pub fn has_expired(&self, now: WallTime) -> bool {
        let first = self.expiries.first_key_value();
        first.is_some_and(|(second, _)| *second <= now.0 / 1000)
    }

    /// Returns the files that can be removed once the log segments up to and including `segment` are dropped.
    pub fn removable_after(&self, segment: u64) -> Vec<u64> {
        let older = self.unused().take_while(|file| *file <= segment);
        let is_free = |file: &u64| self.by_number[file].loaded_in <= segment;
        older.filter(is_free).collect()
    }

    /// Returns whether [`BacklogFiles::continue_removal`] has work left: pages of ended sessions that have yet to be
    /// subtracted from the usage of their files.
    pub fn is_removing(&self) -> bool {
        !self.ended.is_empty()
    }

    /// Removes some pages of the long backlogs of ended sessions. Returns whether there were any.
    pub fn continue_removal(&mut self) -> bool {
        let Some(mut pages) = self.ended.pop() else {
            return false;
        };
        for _ in 0..MAX_REMOVED_PAGES {
            let Some(page) = pages.remove(0) else {
                break;
            };
            self.remove_page(&page);
        }
        if !pages.is_empty() {
            self.ended.push(pages);
        }
        true
    }

    /// Leaves the removal of pages to [`BacklogFiles::continue_removal`].
    pub(crate) fn remove_later(&mut self, pages: PageList) {
        self.ended.push(pages);
    }

    /// Returns a guard that protects all backlog files from deletion. [`FilePin::protect_only_these_files`] can later
    /// limit it to the files that are needed. A file that is already unused may still be deleted.
    pub(crate) fn pin(&mut self) -> FilePin {
        let pin = FilePin::default();
        self.pins.retain(|pin| pin.strong_count() > 0);
        self.pins.push(Arc::downgrade(&pin.0));
        pin
    }

    /// Notes that files exist, and keeps them until the guard is dropped, even if they have no pages.
    pub fn add_pinned_files(&mut self, files: BTreeSet<u64>) -> FilePin {
        for &file in &files {
            self.add_file(file);
        }
        let pin = self.pin();
        pin.protect_only_these_files(files);
        pin
    }

    pub(crate) fn add_page(&mut self, page: &Page) {
        let file = self.by_number.entry(page.file).or_default();
        file.pages += 1;
        file.bytes += u64::from(page.file_bytes);
        self.used_bytes += u64::from(page.file_bytes);
        self.unused.remove(&page.file);
        *self.expiries.entry(expiry_second(page)).or_default() += 1;
    }

    pub(crate) fn remove_page(&mut self, page: &Page) {
        debug_assert!(
            self.by_number.contains_key(&page.file)
                && self.expiries.contains_key(&expiry_second(page)),
            "{page:?} is removed, but was never added"
        );
        if let Some(file) = self.by_number.get_mut(&page.file) {
            file.pages -= 1;
            file.bytes -= u64::from(page.file_bytes);
            self.used_bytes -= u64::from(page.file_bytes);
        }
        self.add_file(page.file);
        if let Entry::Occupied(mut pages) = self.expiries.entry(expiry_second(page)) {
            *pages.get_mut() -= 1;
            if *pages.get() == 0 {
                pages.remove();
            }
        }
    }

    /// Keeps a file until a log segment is dropped, because a record in this segment refers to its messages.
    pub(crate) fn keep_file_until_log_segment_is_dropped(&mut self, file: u64, segment: u64) {
        self.by_number.entry(file).or_default().loaded_in = segment;
        self.add_file(file);
    }
}

fn expiry_second(page: &Page) -> u64 {
    page.expires.0.div_ceil(1000)
}
