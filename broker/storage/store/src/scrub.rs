//! Verifies the files of an open store.

use std::io::{self, ErrorKind};

use dunlin_log::{
    CheckedSegment, Log, LogEnd, evict_synced_data_from_page_cache, is_segment_intact,
};

use crate::DiskStore;

/// Reads a file from the device, and reports the result to [`DiskStore::damage`]. Returns `None` if the store no longer
/// has the file. Unlike a [`Scrub`](dunlin_log::Scrub), an open store knows which files of backlogs must exist, and
/// their lengths.
///
/// # Errors
/// The read has failed for a reason that may pass, such as too many open files.
pub fn scrub_file(store: &DiskStore, segment: u64) -> io::Result<Option<CheckedSegment>> {
    let log = &store.log;
    let Some(bytes) = log.segment_bytes(segment) else {
        return Ok(None);
    };
    let is_intact = verify(log, segment, bytes)?;
    if is_intact {
        store.damage.report_intact(segment);
        if segment == log.end().segment {
            restore_end_mark(log)?;
        }
    } else {
        // Waits for a running removal. Compaction holds this lock from deleting a file until the log no longer lists
        // it.
        drop(store.pins.lock());
        if log.segment_bytes(segment).is_none() {
            return Ok(None);
        }
        store.damage.report(segment);
    }
    Ok(Some(CheckedSegment {
        segment,
        bytes,
        is_intact,
    }))
}

/// Starts a new segment if the end mark is missing or unreadable, because each new segment rewrites the mark.
fn restore_end_mark(log: &Log) -> io::Result<()> {
    // The end mark is a file that records where the log ends. A new log has none until its first commit, so a
    // missing mark only means damage after a commit.
    if log.stats().batches > 0 && !LogEnd::has_end_mark_file(&**log.disk())? {
        log.start_segment();
        log.commit_now();
    }
    Ok(())
}

fn verify(log: &Log, segment: u64, bytes: u64) -> io::Result<bool> {
    let file = match log.open_segment(segment) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        file => file?,
    };
    let evict = || evict_synced_data_from_page_cache(&**log.disk(), segment, &*file, bytes);
    evict()?;
    let is_intact = file.len()? >= bytes && is_segment_intact(&**log.disk(), segment)?;
    // The file is evicted again, because a scrub would otherwise displace cached data that clients need.
    evict()?;
    Ok(is_intact)
}
