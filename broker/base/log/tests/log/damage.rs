//! Damage to synced data is reported with its location and with advice.

use dunlin_log::{
    Disk, Durability, EndState, FaultyDisk, FileDamage, LogEnd, LogOffset, LogPatcher, MemoryDisk,
    OpenError, Options, SegmentImage, Urgency, inspect, read_zeroing_unreadable_sectors,
};
use proptest::prelude::*;

use super::{open, options, written_log};

const FIRST: &str = "0000000000000001.log";

#[test]
fn a_repair_from_a_shorter_copy_keeps_the_neighbours_of_a_bad_sector() {
    let (intact, expected) = written_log(40, 8192);
    let shorter = SegmentImage::read_until(&intact, 1, 1500).unwrap();
    for sector in [0..512, 512..1024] {
        let disk = FaultyDisk::with_content(&intact, 1);
        disk.damage(FIRST, &FileDamage::Unreadable(sector));
        let patched = LogPatcher(&disk).patch(&shorter, false, u64::MAX, LogOffset::default());
        assert!(patched.unwrap());
        assert_eq!(open(disk, options()).unwrap().1, expected);
    }
}

#[test]
fn a_repair_from_a_shorter_copy_does_not_hide_an_unreadable_end() {
    let (intact, expected) = written_log(20, 8192);
    let marked = LogEnd::examine(&written_log(2, 8192).0).unwrap().valid;
    let disk = FaultyDisk::with_content(&intact, 1);
    LogEnd::expect(&disk, marked).unwrap();
    let disk = disk.rebooted(1);
    assert_eq!(LogEnd::examine(&disk).unwrap().state, EndState::Complete);
    disk.damage(FIRST, &FileDamage::Unreadable(512..2048));
    for bytes in [1000, 1500, u64::MAX] {
        assert_eq!(LogEnd::examine(&disk).unwrap().state, EndState::Unknown);
        let other = SegmentImage::read_until(&intact, 1, bytes).unwrap();
        let patched = LogPatcher(&disk).patch(&other, true, u64::MAX, LogOffset::default());
        assert!(patched.unwrap());
    }
    assert_eq!(open(disk, options()).unwrap().1, expected);
}

#[test]
fn an_unreadable_block_is_restored_from_copies_that_each_have_a_part_of_it() {
    let (intact, expected) = written_log(40, 8192);
    let shorter = SegmentImage::read_until(&intact, 1, 1500).unwrap();
    let mut bytes = SegmentImage::read(&intact, 1).unwrap().bytes().to_vec();
    bytes[512..1024].fill(0);
    let with_gap = SegmentImage::new(1, bytes);
    let kept_until = LogEnd::examine(&intact).unwrap().valid;
    let (outdated, current) = ((&shorter, false), (&with_gap, true));
    for copies in [[outdated, current], [current, outdated]] {
        let disk = FaultyDisk::with_content(&intact, 1);
        disk.damage(FIRST, &FileDamage::Unreadable(0..2048));
        let patcher = LogPatcher(&disk);
        for (other, is_same_history) in copies {
            patcher
                .patch(other, is_same_history, u64::MAX, kept_until)
                .unwrap();
            assert!(!SegmentImage::read(&disk, 1).unwrap().has_header());
        }
        assert!(
            patcher
                .patch_from_all(1, &copies, u64::MAX, kept_until)
                .unwrap()
        );
        assert_eq!(open(disk, options()).unwrap().1, expected);
    }
}

#[test]
fn an_unaligned_read_loses_only_the_bad_sector() {
    let disk = FaultyDisk::new(1);
    let file = disk.create(FIRST).unwrap();
    let mut content = [1; 9000];
    file.write_at(0, &content).unwrap();
    disk.damage(FIRST, &FileDamage::Unreadable(4608..5120));
    content[4608..5120].fill(0);
    let mut found = [2; 8900];
    let sectors = read_zeroing_unreadable_sectors(&*file, 100, &mut found).unwrap();
    assert_eq!(Vec::from_iter(sectors), [4608]);
    assert_eq!(found, content[100..]);
}

/// Changes every byte except those of the last batch, because damage there looks like a torn write.
#[test]
fn every_changed_byte_is_detected() {
    let (disk, expected) = written_log(8, 500);
    let names: Vec<_> = crate::segments(&disk)
        .into_iter()
        .map(|(name, _)| name)
        .collect();
    assert!(names.len() >= 2, "{names:?}");
    let other_segments_end = written_log(7, 500).0;
    for name in &names {
        let whole = disk.read(name).unwrap();
        let last = name == names.last().unwrap();
        let last_batch = if last {
            other_segments_end.read(name).unwrap().len()
        } else {
            whole.len()
        };
        for at in 0..last_batch {
            for flip in [1, 0x80, 0xff] {
                let disk = disk.copy();
                let mut bytes = whole.clone();
                bytes[at] ^= flip;
                disk.put(name, bytes);
                match open(disk, options()) {
                    Ok((_, found)) => assert_eq!(found, expected, "{name}, byte {at}"),
                    Err(OpenError::Damaged { file, offset, .. }) => {
                        assert_eq!(&file, name);
                        assert!(offset <= at as u64);
                    }
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }
}

#[test]
fn damage_is_reported_with_file_and_offset() {
    let (disk, _) = written_log(3, 1 << 20);
    let mut bytes = disk.read(FIRST).unwrap();
    let second = written_log(1, 1 << 20).0.read(FIRST).unwrap().len();
    bytes[second + 60] ^= 1;
    disk.put(FIRST, bytes);
    let error = open(disk, options()).err().unwrap().to_string();
    let place = format!("{FIRST} is damaged at byte {second}: the batch's checksum is wrong; ");
    assert!(
        error.starts_with(&place) && error.ends_with("may be lost"),
        "{error}"
    );
}

#[test]
fn a_truncated_segment_before_another_is_damage() {
    let (disk, _) = written_log(20, 500);
    let whole = disk.read(FIRST).unwrap();
    for length in 0..whole.len() {
        disk.put(FIRST, whole[..length].to_vec());
        let error = open(disk.copy(), options()).err().unwrap();
        assert!(
            matches!(error, OpenError::Damaged { .. }),
            "{length} bytes: {error}"
        );
    }
}

/// Unsynced data may be lost, so the log ends at a gap in unsynced data. The gap doesn't count as damage.
#[test]
fn a_gap_in_unsynced_data_ends_the_log() {
    let disk = MemoryDisk::default();
    let options = Options {
        durability: Durability::Os,
        ..options()
    };
    let (log, _) = open(disk.clone(), options.clone()).unwrap();
    let mut ends = Vec::new();
    for batch in 0..5u8 {
        log.append(&[batch; 30], Urgency::Now);
        log.commit().unwrap();
        ends.push(disk.read(FIRST).unwrap().len());
    }
    let mut bytes = disk.read(FIRST).unwrap();
    bytes[ends[1]..ends[2]].fill(0);
    disk.put(FIRST, bytes);
    let (log, found) = open(disk.clone(), options.clone()).unwrap();
    assert_eq!(found.len(), 2);
    assert_eq!(
        log.recovery_report().torn_write.as_ref().unwrap().offset,
        ends[1] as u64
    );
    drop(log);
    assert_eq!(open(disk, options).unwrap().1.len(), 2);
}

#[test]
fn missing_segments_are_reported() {
    let (disk, _) = written_log(20, 500);
    let names: Vec<_> = crate::segments(&disk)
        .into_iter()
        .map(|(name, _)| name)
        .collect();
    for missing in &names[..names.len() - 1] {
        let disk = MemoryDisk::default();
        for (name, bytes) in written_log(20, 500).0.files() {
            if name != *missing {
                disk.put(&name, bytes);
            }
        }
        let error = open(disk, options()).err().unwrap();
        assert!(
            matches!(&error, OpenError::Missing { file } if file == missing),
            "{error}"
        );
        assert!(
            error
                .to_string()
                .starts_with(&format!("{missing} is missing"))
        );
    }
}

#[test]
fn newer_formats_are_reported() {
    let (disk, _) = written_log(3, 1 << 20);
    let mut bytes = disk.read(FIRST).unwrap();
    bytes[8] = 3;
    // With the old checksum, the version would count as damaged.
    bytes[12] ^= 1;
    disk.put(FIRST, bytes);
    let error = open(disk, options()).err().unwrap();
    assert!(
        matches!(error, OpenError::Newer { version: 3, .. }),
        "{error}"
    );
    let text = "0000000000000001.log has format version 3, which this program doesn't know";
    assert!(error.to_string().starts_with(text), "{error}");
}

#[test]
fn renamed_segments_are_damage() {
    let (disk, _) = written_log(20, 500);
    disk.put(FIRST, disk.read("0000000000000002.log").unwrap());
    let error = open(disk, options()).err().unwrap();
    assert!(
        matches!(error, OpenError::Damaged { offset: 0, .. }),
        "{error}"
    );
}

#[test]
fn rejected_records_are_reported_with_their_location() {
    let (disk, _) = written_log(3, 1 << 20);
    let mut seen = 0;
    let mut replay = |_, _: &[u8]| {
        seen += 1;
        if seen == 4 {
            Err("record of kind 77".into())
        } else {
            Ok(())
        }
    };
    let error = inspect(&disk, &mut replay, &mut |_| ()).unwrap_err();
    let second = written_log(1, 1 << 20).0.read(FIRST).unwrap().len() as u64;
    assert!(
        matches!(error, OpenError::Refused { offset, .. } if offset == second),
        "{error}"
    );
}

#[test]
fn other_files_are_ignored() {
    let (disk, expected) = written_log(3, 1 << 20);
    for name in [
        "lock",
        "notes.txt",
        "1.log",
        "0000000000000000.log",
        "000000000000000G.log",
        "+000000000000002.log",
    ] {
        disk.put(name, vec![1, 2, 3]);
    }
    let (log, found) = open(disk.clone(), options()).unwrap();
    assert_eq!(found, expected);
    assert_eq!(log.segment_range(), (1, 1));
    assert_eq!(disk.files().len(), 8);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    /// Opening a directory with random content must end, and not allocate memory for data that doesn't exist.
    #[test]
    fn random_files_are_read_safely(
        files in prop::collection::vec((1u64..4, prop::collection::vec(any::<u8>(), 0..400)), 0..3),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..6),
        cut in any::<prop::sample::Index>(),
    ) {
        let (disk, _) = written_log(8, 500);
        let names: Vec<_> = crate::segments(&disk).into_iter().map(|(name, _)| name).collect();
        let name = cut.get(&names);
        let mut bytes = disk.read(name).unwrap();
        for (at, byte) in changes {
            *at.get_mut(&mut bytes) = byte;
        }
        bytes.truncate(cut.index(bytes.len()) + 1);
        disk.put(name, bytes);
        for (number, bytes) in files {
            disk.put(&format!("{number:016x}.log"), bytes);
        }
        if let Ok((log, found)) = open(disk.clone(), options()) {
            prop_assert_eq!(log.recovery_report().records, found.len() as u64);
            prop_assert_eq!(open(disk, options()).unwrap().1, found);
        }
    }
}
