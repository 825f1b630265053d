//! Tests of the simulated disk.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

use dunlin_log::{
    Disk, DiskFile, FaultyDisk, FileDamage, MemoryDisk, SyncPoint, Urgency, is_simulated_fault,
};

use super::{open, options};

const ONE: [u8; 1024] = [1; 1024];
const TWO: [u8; 1024] = [2; 1024];

/// Creates a synced file of two sectors and overwrites it without a sync.
fn half_synced(seed: u64) -> FaultyDisk {
    let disk = FaultyDisk::new(seed);
    let file = disk.create("file").unwrap();
    file.write_at(0, &ONE).unwrap();
    file.sync(SyncPoint::Batch).unwrap();
    disk.sync_names(SyncPoint::Created).unwrap();
    file.write_at(0, &TWO).unwrap();
    disk
}

#[test]
fn simulated_faults_are_recognized_in_errors_of_the_log() {
    for operation in 0..5 {
        let disk = FaultyDisk::new(1);
        disk.crash_at(operation);
        let error = open(disk, options()).err().expect("the disk crashed");
        assert!(is_simulated_fault(&error), "operation {operation}: {error}");
    }
    let disk = FaultyDisk::new(1);
    let (log, _) = open(disk.clone(), options()).unwrap();
    disk.fail_sync(disk.syncs());
    log.append(b"record", Urgency::Now);
    let error = io::Error::other(log.commit().unwrap_err());
    assert!(is_simulated_fault(&error), "{error}");
    assert!(!is_simulated_fault(&io::Error::other("(simulated)")));
    assert!(!is_simulated_fault(&io::Error::from(ErrorKind::NotFound)));
}

#[test]
fn any_part_of_unsynced_data_may_survive() {
    let disk = half_synced(1);
    let mut seen = BTreeSet::new();
    for _ in 0..1000 {
        let content = disk.after_power_loss().read("file").unwrap();
        assert_eq!(content.len(), 1024);
        for sector in content.chunks(512) {
            // A torn sector has new bytes, followed by old ones.
            assert!(sector.is_sorted_by(|a, b| a >= b));
        }
        let new = |sector: &[u8]| sector.iter().filter(|&&byte| byte == 2).count();
        let kind = |sector: &[u8]| match new(sector) {
            0 => "old",
            512 => "new",
            _ => "torn",
        };
        seen.insert((kind(&content[..512]), kind(&content[512..])));
    }
    assert_eq!(seen.len(), 9, "{seen:?}");
}

#[test]
fn unsynced_names_lengths_and_removals_may_survive() {
    let disk = half_synced(2);
    let file = disk.open("file").unwrap();
    file.sync(SyncPoint::Batch).unwrap();
    file.write_at(2048, &TWO).unwrap();
    disk.create("other").unwrap();
    let lengths: BTreeSet<_> = (0..500)
        .map(|_| disk.after_power_loss().read("file").unwrap().len())
        .collect();
    assert!(
        lengths.contains(&1024) && lengths.contains(&3072),
        "{lengths:?}"
    );
    let names: BTreeSet<_> = (0..50)
        .map(|_| disk.after_power_loss().list().unwrap())
        .collect();
    assert_eq!(names.len(), 2, "{names:?}");
    disk.remove("file").unwrap();
    let kept: BTreeSet<_> = (0..50)
        .map(|_| disk.after_power_loss().read("file").is_some())
        .collect();
    assert_eq!(kept.len(), 2);
}

#[test]
fn faults_are_reproducible() {
    let survivors = |seed| half_synced(seed).after_power_loss().files();
    assert_eq!(survivors(5), survivors(5));
    let differing = (0..50).map(survivors).collect::<BTreeSet<_>>();
    assert!(differing.len() > 4);
}

#[test]
fn all_operations_fail_between_crash_and_restart() {
    let disk = half_synced(1);
    let file = disk.open("file").unwrap();
    disk.crash_at(disk.operations());
    for _ in 0..3 {
        assert!(
            file.write_at(0, &ONE)
                .unwrap_err()
                .to_string()
                .contains("the disk crashed (simulated)")
        );
        assert!(disk.create("other").is_err() && disk.list().is_err());
        assert!(file.sync(SyncPoint::Batch).is_err() && file.len().is_err());
    }
    disk.restart();
    assert_eq!(disk.list().unwrap(), ["file"]);
}

#[test]
fn ignored_syncs_report_success() {
    let disk = half_synced(1);
    disk.ignore_sync(SyncPoint::Header);
    let file = disk.open("file").unwrap();
    file.sync(SyncPoint::Header).unwrap();
    let all_new = |disk: &FaultyDisk| disk.after_power_loss().read("file").unwrap() == TWO;
    assert!((0..100).any(|_| !all_new(&disk)));
    file.sync(SyncPoint::Batch).unwrap();
    assert!((0..100).all(|_| all_new(&disk)));
}

#[test]
fn data_of_a_failed_sync_must_be_rewritten() {
    let disks = (0..20).map(|seed| {
        let disk = half_synced(seed);
        let file = disk.open("file").unwrap();
        disk.fail_sync(disk.syncs());
        file.sync(SyncPoint::Batch).unwrap_err();
        (disk, file)
    });
    let disks: Vec<_> = disks.collect();
    let are_new = || {
        let has_survived = |(disk, file): &(FaultyDisk, Box<dyn DiskFile>)| {
            file.sync(SyncPoint::Batch).unwrap();
            disk.after_power_loss().read("file").unwrap() == TWO
        };
        disks.iter().filter(|disk| has_survived(disk)).count()
    };
    let count = are_new();
    assert!(0 < count && count < disks.len(), "{count}");
    for (_, file) in &disks {
        let mut seen = [0; 1024];
        file.read_at(0, &mut seen).unwrap();
        assert_eq!(seen, TWO);
        file.write_at(0, &TWO).unwrap();
    }
    assert_eq!(are_new(), disks.len());
}

#[test]
fn a_full_disk_accepts_partial_writes() {
    let content = MemoryDisk::default();
    content.put("file", vec![1; 1000]);
    let disk = FaultyDisk::with_content(&content, 1);
    disk.set_capacity(1500);
    assert_eq!(disk.free_bytes().unwrap(), 500);
    let file = disk.open("file").unwrap();
    assert_eq!(
        file.write_at(1000, &ONE).unwrap_err().kind(),
        ErrorKind::StorageFull
    );
    assert_eq!(file.len().unwrap(), 1500);
    assert_eq!(
        file.reserve(1501).unwrap_err().kind(),
        ErrorKind::StorageFull
    );
    file.write_at(0, &ONE).unwrap();
    disk.remove("file").unwrap();
    assert_eq!(disk.free_bytes().unwrap(), 1500);
}

#[test]
fn damage_is_visible_at_once_and_after_a_power_loss() {
    let misplaced = FileDamage::Misplaced {
        offset: 2,
        bytes: vec![7, 8, 9],
    };
    for (damage, expected) in [
        (
            FileDamage::FlippedBit { offset: 1, bit: 2 },
            Some(vec![1, 5, 1, 1]),
        ),
        (FileDamage::Zeroed(1..3), Some(vec![1, 0, 0, 1])),
        (misplaced, Some(vec![1, 1, 7, 8])),
        (FileDamage::Truncated(1), Some(vec![1])),
        (FileDamage::Missing, None),
    ] {
        let disk = FaultyDisk::new(1);
        let file = disk.create("file").unwrap();
        disk.sync_names(SyncPoint::Created).unwrap();
        file.write_at(0, &[1; 4]).unwrap();
        disk.damage("file", &damage);
        file.sync(SyncPoint::Batch).unwrap();
        assert_eq!(disk.content("file"), expected, "{damage:?}");
        assert_eq!(disk.rebooted(2).content("file"), expected, "{damage:?}");
    }
}

#[test]
fn unreadable_bytes_stay_so_until_they_are_written() {
    let disk = half_synced(1);
    disk.damage("file", &FileDamage::Unreadable(512..1024));
    let file = disk.rebooted(2).open("file").unwrap();
    assert_eq!(file.read_at(0, &mut [0; 512]).unwrap(), 512);
    for offset in [512, 768] {
        assert!(file.read_at(0, &mut [0; 1024]).is_err());
        file.write_at(offset, &[3; 256]).unwrap();
    }
    assert_eq!(file.read_at(0, &mut [0; 1024]).unwrap(), 1024);
}

#[test]
fn an_append_replaces_only_its_own_bad_sector() {
    let disk = half_synced(1);
    disk.damage("file", &FileDamage::Unreadable(0..700));
    let file = disk.open("file").unwrap();
    file.write_at(700, &[3; 100]).unwrap();
    assert_eq!(file.read_at(512, &mut [0; 512]).unwrap(), 512);
    assert!(file.read_at(511, &mut [0; 1]).is_err());
}
