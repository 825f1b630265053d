//! Reads pages from files that may be damaged, and writes new ones.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;

use dunlin_journal::{Page, PageEntry, PageFileWriter};
use dunlin_log::{Attachment, Disk, MemoryDisk, ReplacementLog, SegmentImage, segment_name};

/// Maximum number of files that are kept in memory.
const MAX_CACHED_FILES: usize = 4;
/// Size in bytes at which the repair finishes the backlog file that it is filling, and starts the next one.
const FILE_BYTES: usize = 4 << 20;

/// Reads whole files, so that an unreadable block only costs the messages in it.
pub(super) struct PageSource<'a> {
    disk: &'a dyn Disk,
    /// The most recently loaded backlog files, newest first: each file's number and a reader for its copy in memory, or
    /// `None` if the file has no readable content.
    cached: VecDeque<(u64, Option<Attachment>)>,
}

impl<'a> PageSource<'a> {
    pub fn new(disk: &'a dyn Disk) -> Self {
        let cached = VecDeque::new();
        PageSource { disk, cached }
    }

    /// Returns the messages of a page, with `None` for each one that is lost.
    pub fn read(&mut self, page: &Page) -> io::Result<Vec<Option<PageEntry>>> {
        let index = self.cached.iter().position(|(file, _)| *file == page.file);
        if index.is_none() {
            let image = SegmentImage::read_for_salvage(self.disk, page.file)?;
            let memory = MemoryDisk::default();
            memory.put(&segment_name(page.file), image.bytes().to_vec());
            self.cached.truncate(MAX_CACHED_FILES - 1);
            self.cached
                .push_front((page.file, Attachment::open(&memory, page.file).ok()));
        }
        let (_, file) = &self.cached[index.unwrap_or(0)];
        let Ok(content) = page.read(|offset, into| {
            if let Some(file) = file {
                // The error is ignored, because reading only fails if the file is too short. The checksums show which
                // messages are affected.
                let _ = file.read(offset, into);
            }
            Ok::<_, Infallible>(())
        });
        Ok(content)
    }
}

/// Destination to which a repair writes the new log and backlog files. `Output::default()` is a dry run that writes
/// nothing and only counts the bytes.
#[derive(Default)]
pub(super) struct Output<'s, 'a> {
    log: Option<&'s mut ReplacementLog<'a>>,
    file: PageFileWriter,
    /// New pages whose file is written.
    pub pages: Vec<Page>,
    pub bytes: u64,
}

impl<'s, 'a> Output<'s, 'a> {
    pub fn writing_to_new_log(log: &'s mut ReplacementLog<'a>) -> Self {
        Output {
            log: Some(log),
            ..Output::default()
        }
    }

    /// Adds a page, and returns the index that it has in `pages` after [`Output::finish_file`].
    pub fn add_page(&mut self, entries: &[PageEntry]) -> io::Result<usize> {
        if self.file.bytes() >= FILE_BYTES {
            self.finish_file()?;
        }
        Ok(self.pages.len() + self.file.add(entries))
    }

    pub fn finish_file(&mut self) -> io::Result<()> {
        let file = std::mem::take(&mut self.file);
        if file.bytes() == 0 {
            return Ok(());
        }
        self.bytes += file.bytes() as u64;
        let mut written = Ok(0);
        let pages = file.finish(|content| {
            if let Some(log) = &mut self.log {
                written = log.append_attachment(content);
            }
            *written.as_ref().unwrap_or(&0)
        });
        self.pages.extend(pages);
        written.map(drop)
    }

    pub fn append(&mut self, record: &[u8]) -> io::Result<()> {
        self.bytes += record.len() as u64;
        match &mut self.log {
            Some(log) => log.append(record),
            None => Ok(()),
        }
    }
}
