//! Writes that consist of several frames.

use std::collections::BTreeSet;

use dunlin_log::{EndState, FaultyDisk, Log, LogEnd, LogSalvage, MemoryDisk, Salvaged, Urgency};

use super::{open, options};

const FIRST: &str = "0000000000000001.log";
const RECORDS: u8 = 200;
const RECORD_BYTES: usize = 300;

/// Appends records in atomic pairs, and returns them.
fn append_pairs(log: &Log) -> Vec<Vec<u8>> {
    let records = Vec::from_iter((1..=RECORDS).map(|number| vec![number; RECORD_BYTES]));
    for pair in records.chunks(2) {
        log.append_together(&[&pair[0][..], &pair[1][..]], Urgency::Now);
    }
    records
}

#[test]
fn a_large_write_needs_no_more_operations_than_a_small_one() {
    let disk = FaultyDisk::new(0);
    let (log, _) = open(disk.clone(), options()).unwrap();
    let commit = || {
        let before = disk.operations();
        log.append(b"small", Urgency::Now);
        assert!(log.commit().unwrap());
        assert_eq!(log.committed(), log.appended());
        disk.operations() - before
    };
    commit();
    let small = commit();
    append_pairs(&log);
    assert_eq!(commit(), small);
    assert_eq!(log.buffered_bytes(), 0);
}

#[test]
fn damage_only_costs_the_records_next_to_it() {
    let disk = MemoryDisk::default();
    let (log, _) = open(disk.clone(), options()).unwrap();
    let records = append_pairs(&log);
    log.commit_all().unwrap();
    let whole = disk.read(FIRST).unwrap();
    for (length, max_lost_bytes) in [(1, 4096), (4096, 3 * 4096)] {
        for at in (48..log.bytes() as usize - length).step_by(997) {
            let mut bytes = whole.clone();
            for byte in &mut bytes[at..at + length] {
                *byte ^= 1;
            }
            disk.put(FIRST, bytes);
            let mut kept = Vec::new();
            let mut has_gap = false;
            let salvage = LogSalvage::scan(&disk, &mut |_| ()).unwrap();
            let damaged = salvage.replay(&BTreeSet::new(), &mut |part| {
                match part {
                    Salvaged::Record(record) => kept.push(record.to_vec()),
                    Salvaged::Gap => has_gap = true,
                }
                Ok(())
            });
            assert!(damaged.unwrap().contains_key(&1) && has_gap, "byte {at}");
            assert!(kept.is_sorted() && kept.iter().all(|record| records.contains(record)));
            let lost_bytes = (records.len() - kept.len()) * RECORD_BYTES;
            assert!(lost_bytes <= max_lost_bytes, "byte {at}: {lost_bytes}");
        }
    }
}

#[test]
fn a_missing_block_in_an_unsynced_write_is_no_damage() {
    let disk = MemoryDisk::default();
    let (log, _) = open(disk.clone(), options()).unwrap();
    let before = disk.copy();
    let records = append_pairs(&log);
    log.commit_all().unwrap();
    for block in 1..14 {
        let mut bytes = disk.read(FIRST).unwrap();
        bytes[block * 4096..][..4096].fill(0);
        let torn = before.copy();
        torn.put(FIRST, bytes);
        assert_ne!(LogEnd::examine(&torn).unwrap().state, EndState::Lost);
        let (log, found) = open(torn, options()).unwrap();
        assert!(log.recovery_report().torn_write.is_some());
        let found = Vec::from_iter(found.into_iter().map(|(_, record)| record));
        assert!(!found.is_empty() && records.starts_with(&found));
        assert_eq!(found.len() % 2, 0, "a pair is split");
    }
}
