//! The file that a log writes to is deleted.

use dunlin_log::{
    Directory, Disk, FaultyDisk, FileDamage, Log, Options, Urgency, is_segment_intact, segment_name,
};

use super::{open, options};

const FIRST: &str = "0000000000000001.log";

fn commit(log: &Log, record: &[u8]) {
    log.append(record, Urgency::Now);
    log.commit_all().unwrap();
}

/// Returns a log with the record `before`, whose only segment is deleted.
fn deleted_log() -> (FaultyDisk, Log) {
    let disk = FaultyDisk::new(1);
    let options = Options {
        segment_bytes: 4096,
        ..options()
    };
    let (log, _) = open(disk.clone(), options).unwrap();
    commit(&log, b"before");
    disk.damage(FIRST, &FileDamage::Missing);
    (disk, log)
}

fn records(disk: impl Disk) -> Vec<Vec<u8>> {
    let (_, replayed) = open(disk, options()).unwrap();
    let records = replayed.into_iter().map(|(_, record)| record);
    records.filter(|record| !record.is_empty()).collect()
}

#[test]
fn the_next_commit_restores_the_file() {
    for starts_segment in [false, true] {
        let (disk, log) = deleted_log();
        if starts_segment {
            log.start_segment();
        }
        commit(&log, b"after");
        assert_eq!(records(disk.after_power_loss()), [&b"before"[..], b"after"]);
        assert_eq!(log.restored_segment_count(), 1);
    }
}

#[test]
fn an_idle_log_restores_the_file_on_request() {
    let (disk, log) = deleted_log();
    log.restore_newest_segment().unwrap();
    assert_eq!(records(disk.after_power_loss()), [b"before"]);
}

#[test]
fn commits_wait_for_space_to_restore_the_file() {
    let (disk, log) = deleted_log();
    disk.set_capacity(disk.used_bytes() + 10);
    log.append(b"after", Urgency::Now);
    assert!(!log.commit().unwrap());
    assert!(log.out_of_space_reason().is_some());
    disk.set_capacity(u64::MAX);
    log.commit_all().unwrap();
    assert_eq!(records(disk.after_power_loss()), [&b"before"[..], b"after"]);
}

#[test]
fn a_bad_sector_is_still_damage_after_the_restore() {
    let disk = FaultyDisk::new(1);
    let (log, _) = open(disk.clone(), options()).unwrap();
    commit(&log, &[7; 2000]);
    disk.damage(FIRST, &FileDamage::Unreadable(512..1024));
    disk.damage(FIRST, &FileDamage::Missing);
    commit(&log, b"after");
    assert_eq!(disk.content(FIRST).unwrap()[512..1024], [0xff; 512]);
    assert!(!is_segment_intact(&disk, 1).unwrap());
}

#[test]
fn a_real_file_is_restored_after_it_was_deleted_moved_or_replaced() {
    for change in ["deleted", "moved", "replaced"] {
        let directory = tempfile::tempdir().unwrap();
        let disk = || Directory::open(directory.path()).unwrap();
        let path = directory.path().join(segment_name(1));
        let other = directory.path().join("other");
        let (log, _) = open(disk(), options()).unwrap();
        std::fs::copy(&path, &other).unwrap();
        commit(&log, b"before");
        match change {
            "deleted" => std::fs::remove_file(&path).unwrap(),
            "moved" => std::fs::rename(&path, &other).unwrap(),
            _ => std::fs::rename(&other, &path).unwrap(),
        }
        commit(&log, b"after");
        commit(&log, b"last");
        assert_eq!(log.restored_segment_count(), 1, "{change}");
        drop(log);
        let expected = [&b"before"[..], b"after", b"last"];
        assert_eq!(records(disk()), expected, "{change}");
    }
}

#[test]
fn nothing_is_committed_after_the_directory_was_deleted() {
    for is_replaced in [false, true] {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("data");
        let (log, _) = open(Directory::open(&path).unwrap(), options()).unwrap();
        commit(&log, b"before");
        std::fs::remove_dir_all(&path).unwrap();
        if is_replaced {
            std::fs::create_dir(&path).unwrap();
        }
        log.append(b"after", Urgency::Now);
        assert!(log.commit().is_err());
        assert!(!path.join(FIRST).exists());
    }
}

#[test]
fn the_log_stays_in_a_directory_that_has_moved() {
    for is_replaced in [false, true] {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("data");
        let moved = parent.path().join("moved");
        let (log, _) = open(Directory::open(&path).unwrap(), options()).unwrap();
        commit(&log, b"before");
        std::fs::rename(&path, &moved).unwrap();
        if is_replaced {
            std::fs::create_dir(&path).unwrap();
        }
        commit(&log, b"after");
        drop(log);
        assert!(!path.join(FIRST).exists());
        let found = records(Directory::open(&moved).unwrap());
        assert_eq!(found, [&b"before"[..], b"after"]);
    }
}
