//! Writes a backup to a file, without filling its disk.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::Path;

use bytes::{Buf, Bytes};
use dunlin_backup::verify;
use dunlin_os::directory::{self, OpenDirectory};
use dunlin_os::private;
use dunlin_text::display::format_bytes;
use tokio::sync::mpsc::Receiver;

/// Bytes between two syncs and checks of the free space. One large sync would delay those of the store.
const SYNC_BYTES: usize = 4 << 20;

/// Verifies a backup of about `bytes` while it writes it to `path`, and syncs the file. Blocks until `chunks` ends.
///
/// # Errors
/// The backup is not intact, cannot be written, or would leave less than `min_free_bytes`. The file is then removed.
pub fn write_verified(
    path: &Path,
    chunks: Receiver<Bytes>,
    bytes: u64,
    min_free_bytes: u64,
) -> io::Result<()> {
    // A crash may have left the file. If it cannot be removed, creating it fails.
    let _ = fs::remove_file(path);
    let output = Output {
        directory: OpenDirectory::open(directory::parent(path))?,
        file: private::create_new(path)?,
        remaining_bytes: bytes,
        unsynced_bytes: 0,
        min_free_bytes,
    };
    let input = Input {
        chunks,
        current: Bytes::new(),
    };
    output.copy_from(input).inspect_err(|_| {
        let _ = fs::remove_file(path);
    })
}

struct Input {
    chunks: Receiver<Bytes>,
    current: Bytes,
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            match self.chunks.blocking_recv() {
                Some(chunk) => self.current = chunk,
                None => return Ok(0),
            }
        }
        (&mut self.current).reader().read(buffer)
    }
}

struct Output {
    directory: OpenDirectory,
    file: File,
    remaining_bytes: u64,
    unsynced_bytes: usize,
    min_free_bytes: u64,
}

impl Output {
    fn copy_from(mut self, input: Input) -> io::Result<()> {
        self.check_space()?;
        verify(input, &mut self, &mut |_, _| {}).map_err(io::Error::other)?;
        self.file.sync_all()
    }

    fn check_space(&self) -> io::Result<()> {
        let space = self.directory.space()?;
        let free = space.free_bytes;
        // Some network file systems report no size.
        if space.total_bytes == 0
            || free >= self.remaining_bytes.saturating_add(self.min_free_bytes)
        {
            return Ok(());
        }
        let text = format!(
            "the backup needs {} and must leave {} free, but the disk has only {}; lower `backup.keep`, or set \
             `backup.directory` to another disk",
            format_bytes(self.remaining_bytes),
            format_bytes(self.min_free_bytes),
            format_bytes(free)
        );
        Err(io::Error::new(ErrorKind::StorageFull, text))
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced_bytes >= SYNC_BYTES {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
            self.check_space()?;
        }
        let written = self.file.write(bytes)?;
        self.unsynced_bytes += written;
        self.remaining_bytes = self.remaining_bytes.saturating_sub(written as u64);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
