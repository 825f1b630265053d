//! `sessions.copy`, from which a repair takes the sessions whose records are lost.
//!
//! The file consists of checksummed [`Records`]: the version of Dunlin, and then those of a [`SessionCopy`].
//!
//! Each start replaces the file, so that its session numbers never name another client.

use std::fs;
use std::io::{self, BufWriter, ErrorKind, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};
use std::task::{Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use dunlin_backup::SESSIONS_FILE;
use dunlin_log::{Records, is_unreadable, write_record};
use dunlin_process::version;
use dunlin_router::Ticks;
use dunlin_store::{DiskStore, SessionCopy};

/// Shortest pause between two comparisons of the sessions with the file. It grows by a second for each megabyte.
const MIN_PAUSE: Duration = Duration::from_millis(250);
/// Longest pause of an idle process whose log hasn't changed.
const IDLE_PAUSE: Duration = Duration::from_secs(5);
/// Limits for the bytes written to the file, which reduce the wear of SD cards. The budget starts at `BURST_BYTES`, and is
/// refilled by `WRITE_BUDGET_REFILL_BYTES_PER_SECOND`, and by one byte for every `LOG_BYTES_PER_WRITE_BUDGET_BYTE`
/// bytes written to the log.
const BURST_BYTES: i64 = 2 << 20;
const WRITE_BUDGET_REFILL_BYTES_PER_SECOND: f64 = 128.0;
const LOG_BYTES_PER_WRITE_BUDGET_BYTE: u64 = 16;
/// Approximate number of bytes that a file system writes to replace a file, besides its content.
const REPLACEMENT_BYTES: u64 = 16 << 10;

/// Keeps `sessions.copy` up to date, until the sender of `keep_running` is dropped and the thread is unparked.
pub fn keep_updated(
    store: &DiskStore,
    ticks: &Ticks,
    data_dir: &Path,
    keep_running: &Receiver<()>,
) {
    let mut budget = BURST_BYTES;
    let mut pause = MIN_PAUSE;
    let mut log_bytes = 0;
    let mut compared_at = None;
    // A store without sessions needs no file.
    let mut written = (0, 0);
    let mut is_stopping = false;
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    loop {
        let position = Some(store.log().committed());
        if budget > 0 && position != compared_at && store.log().low_space_reason().is_none() {
            compared_at = position;
            let current @ (bytes, _) = size_and_checksum(store);
            pause = MIN_PAUSE.max(Duration::from_micros(bytes));
            if current != written {
                budget -= (bytes + REPLACEMENT_BYTES) as i64;
                match write(data_dir, SessionCopy::records(store)) {
                    Ok(()) => written = current,
                    Err(error) => {
                        tracing::warn!(
                            %error,
                            file = SESSIONS_FILE,
                            "cannot update the redundant copy of the sessions in data_dir, retrying; the sessions are \
                             still stored, and the copy is only needed to repair the store"
                        )
                    }
                }
            }
        }
        if is_stopping {
            return;
        }
        let paused_at = Instant::now();
        let is_current = compared_at == Some(store.log().committed());
        // `recv_timeout` may have consumed the token of `unpark`, so the channel is checked again.
        if is_current && keep_running.try_recv() == Err(TryRecvError::Empty) {
            ticks.block_if_idle(&waker, || thread::park_timeout(IDLE_PAUSE));
        }
        is_stopping = keep_running.recv_timeout(pause) != Err(RecvTimeoutError::Timeout);
        // Skip the final update if the file is large, because it would delay the shutdown.
        if is_stopping && pause > MIN_PAUSE {
            return;
        }
        let before = std::mem::replace(&mut log_bytes, store.log().stats().bytes);
        budget += ((log_bytes - before) / LOG_BYTES_PER_WRITE_BUDGET_BYTE) as i64;
        budget += (paused_at.elapsed().as_secs_f64() * WRITE_BUDGET_REFILL_BYTES_PER_SECOND) as i64;
        budget = budget.min(BURST_BYTES);
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Removes the file of an earlier run, because this run may give the session IDs in that file to other clients.
pub fn remove(data_dir: &Path) -> io::Result<()> {
    match fs::remove_file(data_dir.join(SESSIONS_FILE)) {
        Ok(()) => dunlin_os::directory::sync(data_dir),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Returns the sessions in the intact records of the file.
pub fn read(data_dir: &Path) -> io::Result<SessionCopy> {
    let bytes = match fs::read(data_dir.join(SESSIONS_FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound || is_unreadable(&error) => Vec::new(),
        bytes => bytes?,
    };
    let mut copy = SessionCopy::default();
    // The first record is the version.
    for record in Records::new(&bytes[..], bytes.len()).skip(1) {
        if let Some(content) = record?.content {
            copy.read(&content).map_err(io::Error::other)?;
        }
    }
    Ok(copy)
}

/// Returns the size and the checksum of the current sessions.
fn size_and_checksum(store: &DiskStore) -> (u64, u32) {
    let mut bytes = 0;
    let mut checksum = crc32fast::Hasher::new();
    for record in SessionCopy::records(store) {
        bytes += record.len() as u64;
        checksum.update(&record);
    }
    (bytes, checksum.finalize())
}

/// Replaces `sessions.copy`. It needs no sync, because the sessions are also in the store's log, and each start of the
/// broker writes the file again from there.
fn write(data_dir: &Path, records: impl Iterator<Item = Vec<u8>>) -> io::Result<()> {
    let new = data_dir.join(format!("{SESSIONS_FILE}.new"));
    let file = dunlin_os::private::open_or_create(&new)?;
    file.set_len(0)?;
    let mut file = BufWriter::new(file);
    write_record(&mut file, version::TEXT.as_bytes())?;
    for record in records {
        write_record(&mut file, &record)?;
    }
    file.flush()?;
    fs::rename(new, data_dir.join(SESSIONS_FILE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_have_fixed_bytes_and_their_own_checksums() {
        let directory = tempfile::tempdir().unwrap();
        write(directory.path(), [b"a".to_vec()].into_iter()).unwrap();
        let bytes = fs::read(directory.path().join(SESSIONS_FILE)).unwrap();
        assert!(bytes.ends_with(b"\n\te8b7be43 a\n"));
    }
}
