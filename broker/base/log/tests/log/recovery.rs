//! Tests of opening a log.

use std::sync::Arc;

use dunlin_log::{
    Log, MemoryDisk, Options, Position, RecoveryProgress, TornWrite, Urgency, inspect,
};

use super::{open, options, written_log};

const FIRST: &str = "0000000000000001.log";

#[test]
fn a_log_is_created_in_an_empty_directory() {
    let disk = MemoryDisk::default();
    let (log, records) = open(disk.clone(), options()).unwrap();
    assert_eq!(records, []);
    assert_eq!(
        (log.segment_range(), log.committed(), log.bytes()),
        ((1, 1), Position(0), 48)
    );
    assert_eq!(log.recovery_report().records, 0);
}

#[test]
fn records_are_replayed_in_order() {
    let (disk, expected) = written_log(20, 500);
    let (log, records) = open(disk.clone(), options()).unwrap();
    assert_eq!(records, expected);
    assert_eq!(log.committed(), Position(20));
    assert_eq!(log.appended(), Position(20));
    assert!(log.segment_range().1 > 3, "{:?}", log.segment_range());
    let on_disk: usize = crate::segments(&disk)
        .iter()
        .map(|(_, bytes)| bytes.len())
        .sum();
    assert_eq!(log.bytes(), on_disk as u64);
}

#[test]
fn records_appended_together_are_in_one_segment() {
    // For some of these lengths, the segment has only space for the first of the two records that are appended
    // together.
    for length in 300..400 {
        let disk = MemoryDisk::default();
        let options = || Options {
            segment_bytes: 500,
            ..options()
        };
        let (log, _) = open(disk.clone(), options()).unwrap();
        log.append(&vec![0; length], Urgency::Later);
        log.append_together(&[&[1; 4], &[2; 60]], Urgency::Later);
        while log.commit().unwrap() {}
        let (_, records) = open(disk, options()).unwrap();
        assert_eq!(records[1].0, records[2].0, "{length} bytes before them");
    }
}

#[test]
fn a_reopened_log_accepts_records() {
    let (disk, mut expected) = written_log(3, 1000);
    for round in 0..10 {
        let (log, records) = open(disk.clone(), options()).unwrap();
        assert_eq!(records, expected);
        let appended = log.append(&[round; 30], Urgency::Now);
        assert_eq!(appended.position, Position(u64::from(round) + 4));
        assert!(log.commit().unwrap());
        expected.push((appended.segment, vec![round; 30]));
    }
}

#[test]
fn torn_writes_are_removed() {
    let (disk, records) = written_log(3, 1 << 20);
    let whole = disk.read(FIRST).unwrap();
    let start = written_log(2, 1 << 20).0.read(FIRST).unwrap().len();
    assert!(start < whole.len());
    for length in start..whole.len() {
        let disk = MemoryDisk::default();
        disk.put(FIRST, whole[..length].to_vec());
        let (log, found) = open(disk.clone(), options()).unwrap();
        assert_eq!(found, records[..6], "{length} bytes");
        let torn = (length > start).then(|| TornWrite {
            file: FIRST.into(),
            offset: start as u64,
            bytes: (length - start) as u64,
        });
        assert_eq!(log.recovery_report().torn_write, torn);
        assert_eq!(disk.read(FIRST).unwrap().len(), start);
        let appended = log.append(b"next", Urgency::Now);
        assert_eq!(appended.position, Position(3));
        log.commit().unwrap();
        let (_, found) = open(disk, options()).unwrap();
        assert_eq!(found.last().unwrap().1, b"next");
    }
}

/// Preallocated space remains at the end of a file after a crash.
#[test]
fn preallocated_space_is_not_damage() {
    let (disk, expected) = written_log(20, 500);
    for (name, mut bytes) in crate::segments(&disk) {
        bytes.resize(bytes.len() + 3000, 0);
        disk.put(&name, bytes);
    }
    let (log, found) = open(disk, options()).unwrap();
    assert_eq!(found, expected);
    assert_eq!(log.recovery_report().torn_write, None);
}

/// A client may send a message that contains the bytes of a valid batch. They must not be read as a batch.
#[test]
fn records_are_never_mistaken_for_batches() {
    let foreign_segment = written_log(9, 1 << 20).0.read(FIRST).unwrap();
    let (disk, records) = written_log(2, 1 << 20);
    let options = dunlin_log::Options {
        seed: 8,
        ..options()
    };
    let ours = MemoryDisk::default();
    let (log, _) = open(ours.clone(), options.clone()).unwrap();
    log.append(b"first", Urgency::Now);
    log.commit().unwrap();
    let start = ours.read(FIRST).unwrap().len();
    log.append(&foreign_segment, Urgency::Now);
    log.commit().unwrap();
    // Simulates a torn write: the batch's header is missing, but its body was written.
    let mut torn = ours.read(FIRST).unwrap();
    torn[start..start + 48].fill(0);
    ours.put(FIRST, torn);
    let (log, found) = open(ours, options).unwrap();
    assert_eq!(found, [(1, b"first".to_vec())]);
    assert!(log.recovery_report().torn_write.is_some());
    // The batches inside the record are valid in the log from which they were copied.
    assert_eq!(open(disk, super::options()).unwrap().1, records);
}

#[test]
fn progress_ends_with_the_total() {
    let disk = MemoryDisk::default();
    let (log, _) = open(disk.clone(), options()).unwrap();
    for _ in 0..10 {
        log.append(&vec![1; 1 << 20], Urgency::Now);
        log.commit().unwrap();
    }
    let mut progress_reports = Vec::new();
    let log = Log::open(Arc::new(disk), options(), &mut |_, _| Ok(()), &mut |now| {
        progress_reports.push(now)
    })
    .unwrap();
    assert!(progress_reports.len() >= 3, "{progress_reports:?}");
    assert!(progress_reports.is_sorted_by_key(|now| now.bytes));
    let total = log.bytes();
    assert_eq!(
        progress_reports.last(),
        Some(&RecoveryProgress {
            bytes: total,
            total_bytes: total,
            records: 10
        })
    );
}

#[test]
fn inspecting_changes_nothing() {
    let (disk, expected) = written_log(20, 500);
    let newest = crate::segments(&disk).last().unwrap().0.clone();
    let mut bytes = disk.read(&newest).unwrap();
    bytes.pop();
    disk.put(&newest, bytes);
    let before = disk.files();
    let mut records = Vec::new();
    let found = inspect(
        &disk,
        &mut |segment, record| {
            records.push((segment, record.to_vec()));
            Ok(())
        },
        &mut |_| (),
    );
    let found = found.unwrap();
    assert_eq!(records, expected[..57]);
    assert_eq!(found.records, 57);
    assert!(found.torn_write.is_some());
    assert_eq!(disk.files(), before);
}

#[test]
fn incomplete_new_segments_are_removed() {
    let (disk, expected) = written_log(4, 1 << 20);
    for length in [0, 1, 47, 48] {
        let disk = disk.copy();
        disk.put("0000000000000002.log", vec![0; length]);
        let (log, found) = open(disk.clone(), options()).unwrap();
        assert_eq!(found, expected);
        assert_eq!(log.recovery_report().leftovers, ["0000000000000002.log"]);
        assert_eq!(log.segment_range(), (1, 1));
        assert_eq!(crate::segments(&disk).len(), 1);
    }
    let first = MemoryDisk::default();
    first.put(FIRST, vec![0; 30]);
    assert_eq!(open(first, options()).unwrap().1, []);
}

#[test]
fn dropped_segments_stay_dropped() {
    let (disk, expected) = written_log(20, 500);
    let before = disk.copy();
    let (log, _) = open(disk.clone(), options()).unwrap();
    let bytes = log.bytes();
    log.drop_before(3).unwrap();
    assert_eq!(log.segment_range().0, 3);
    assert!(log.bytes() < bytes);
    let left: Vec<_> = expected
        .iter()
        .filter(|(segment, _)| *segment >= 3)
        .cloned()
        .collect();
    assert_eq!(open(disk.clone(), options()).unwrap().1, left);
    // Simulates that a power loss restored a removed file.
    disk.put(FIRST, before.read(FIRST).unwrap());
    let (log, found) = open(disk.clone(), options()).unwrap();
    assert_eq!(found, left);
    assert_eq!(log.recovery_report().leftovers, [FIRST]);
    assert_eq!(disk.read(FIRST), None);
}

#[test]
fn the_newest_segment_cannot_be_dropped() {
    let (disk, _) = written_log(20, 500);
    let (log, _) = open(disk, options()).unwrap();
    let (_, newest) = log.segment_range();
    let error = log.drop_before(newest + 1).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidInput);
    log.drop_before(newest).unwrap();
    assert_eq!(log.segment_range(), (newest, newest));
}

#[test]
fn large_records_get_their_own_segment() {
    let disk = MemoryDisk::default();
    let options = dunlin_log::Options {
        segment_bytes: 200,
        ..options()
    };
    let (log, _) = open(disk.clone(), options.clone()).unwrap();
    for (length, segment) in [(10, 1), (1000, 2), (10, 3), (10, 3)] {
        assert_eq!(log.append(&vec![1; length], Urgency::Now).segment, segment);
    }
    while log.commit().unwrap() {}
    let found = open(disk, options).unwrap().1;
    assert_eq!(
        found
            .iter()
            .map(|(segment, record)| (record.len(), *segment))
            .collect::<Vec<_>>(),
        [(10, 1), (1000, 2), (10, 3), (10, 3)]
    );
}
