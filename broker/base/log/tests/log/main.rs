//! Tests of the log on working and on faulty disks.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod committing;
mod crashes;
mod damage;
mod deleted;
mod directory;
mod faulty;
mod golden;
mod large_writes;
mod recovery;
mod space;

use std::sync::Arc;

use dunlin_log::{Disk, Log, MemoryDisk, OpenError, Options, Urgency};

/// Segment number and content of a replayed record.
type Replayed = (u64, Vec<u8>);

/// Options with a fixed seed, so that the files are reproducible.
fn options() -> Options {
    Options {
        low_space_bytes: 0,
        seed: 7,
        ..Options::default()
    }
}

/// Opens a log. Also returns the replayed records.
fn open(disk: impl Disk, options: Options) -> Result<(Log, Vec<Replayed>), OpenError> {
    let mut records = Vec::new();
    let mut replay = |segment, record: &[u8]| {
        records.push((segment, record.to_vec()));
        Ok(())
    };
    let log = Log::open(Arc::new(disk), options, &mut replay, &mut |_| ())?;
    Ok((log, records))
}

/// Creates a log of `batches` batches with three records each. Also returns the records.
fn written_log(batches: u8, segment_bytes: u64) -> (MemoryDisk, Vec<Replayed>) {
    let disk = MemoryDisk::default();
    let options = Options {
        segment_bytes,
        ..options()
    };
    let (log, _) = open(disk.clone(), options).unwrap();
    let mut records = Vec::new();
    for batch in 0..batches {
        for length in [0, 5, 20] {
            let record = vec![batch; length];
            let segment = log.append(&record, Urgency::Now).segment;
            records.push((segment, record));
        }
        while log.commit().unwrap() {}
    }
    (disk, records)
}

/// Returns the name and content of each segment.
fn segments(disk: &MemoryDisk) -> Vec<(String, Vec<u8>)> {
    let mut files = disk.files();
    files.retain(|(name, _)| dunlin_log::is_segment(name));
    files
}
