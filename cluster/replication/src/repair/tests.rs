//! Repairs between copies in memory.

mod current;
mod outdated;

use std::num::NonZeroU64;
use std::sync::Arc;

use dunlin_log::{
    FaultyDisk, FileDamage, Log, LogSalvage, MemoryDisk, Options, RepairedLogRank, Salvaged, Scrub,
    Urgency, inspect, segment_name, segment_numbers,
};
use dunlin_meta::StoreId;

use super::*;

fn open(disk: &MemoryDisk) -> Log {
    let options = Options {
        segment_bytes: 4096,
        low_space_bytes: 0,
        ..Options::default()
    };
    Log::open(
        Arc::new(disk.clone()),
        options,
        &mut |_, _| Ok(()),
        &mut |_| (),
    )
    .expect("a whole log")
}

fn append(disk: &MemoryDisk, records: std::ops::Range<u8>) {
    let log = open(disk);
    for record in records {
        log.append(&[record; 600], Urgency::Now);
        log.commit_all().expect("it is written");
    }
}

/// Returns a log with records in the segments 1, 2 and 4, and an attachment in 3.
fn filled() -> MemoryDisk {
    let disk = MemoryDisk::default();
    append(&disk, 1..10);
    let log = open(&disk);
    assert_eq!(log.append_attachment(&[7; 5000]), 3);
    log.commit_all().expect("it is written");
    append(&disk, 10..14);
    // Opening the log removes its preallocated space.
    open(&disk);
    disk
}

fn change(disk: &MemoryDisk, segment: u64, change: impl FnOnce(&mut Vec<u8>)) {
    let mut file = disk.read(&segment_name(segment)).expect("the file");
    change(&mut file);
    disk.put(&segment_name(segment), file);
}

fn records(disk: &dyn Disk) -> Vec<u8> {
    let mut records = Vec::new();
    let mut replay = |_, record: &[u8]| {
        records.extend(record.first());
        Ok(())
    };
    inspect(disk, &mut replay, &mut |_| ()).expect("a whole log");
    records
}

fn damaged(disk: &(impl Disk + Clone)) -> Vec<u64> {
    let checked = Scrub::new(Arc::new(disk.clone())).expect("a list");
    let checked = checked.map(|file| file.expect("it is readable"));
    checked
        .filter(|file| !file.is_intact)
        .map(|file| file.segment)
        .collect()
}

/// Repairs `own` from `other`, and returns whether it is intact and complete.
async fn repair(own: &(impl Disk + Clone), other: &MemoryDisk, is_other_current: bool) -> bool {
    let (near, far) = tokio::io::duplex(1 << 16);
    let repaired = async {
        let store = StoreId::new(1).expect("not 0");
        let mut repair = Repair::new(own, true);
        let source = RemoteCopy::open(near, store, is_other_current).await?;
        repair.sources.insert(NodeId(NonZeroU64::MIN), source);
        repair.fetch_end().await?;
        repair.fetch_end_from_outdated_copies(true).await?;
        for segment in damaged(own) {
            repair.repair_segment(segment, u64::MAX).await?;
        }
        repair.mark_log_complete_if_confirmed(&mut damaged(own))?;
        LogEnd::examine(own)
    };
    let other: Arc<dyn Disk> = Arc::new(other.clone());
    let (end, served) = tokio::join!(repaired, serve_copy(far, async |_| Ok(Some(other))));
    served.expect("it is readable");
    end.expect("it is written").state == EndState::Complete && damaged(own).is_empty()
}
