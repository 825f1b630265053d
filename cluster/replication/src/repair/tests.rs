//! Repairs between copies in memory.

use std::num::NonZeroU64;
use std::sync::Arc;

use dunlin_log::{
    FaultyDisk, FileDamage, Log, LogSalvage, MemoryDisk, Options, RepairedLogRank, Salvaged, Scrub,
    Urgency, inspect, segment_name, segment_numbers,
};
use dunlin_meta::StoreId;

use super::*;

const CLUSTER_VERSION: u16 = 6;

const DAMAGES: [fn(&mut Vec<u8>, usize); 4] = [
    |file, at| file[at] ^= 1,
    |file, at| file.truncate(at),
    |file, at| {
        file.iter_mut()
            .skip(at)
            .take(700)
            .for_each(|byte| *byte = 0)
    },
    |file, at| {
        let bytes = 300.min(file.len() - at);
        file.copy_within(..bytes, at);
    },
];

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
        let source = RemoteCopy::open(near, store, is_other_current, CLUSTER_VERSION).await?;
        repair.sources.insert(NodeId(NonZeroU64::MIN), source);
        repair.fetch_end().await?;
        repair.fetch_end_from_outdated_copies().await?;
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

#[tokio::test]
async fn any_damage_is_found_and_repaired() {
    let intact = filled();
    for segment in segment_numbers(&intact).expect("a list") {
        let name = segment_name(segment);
        let original = intact.read(&name).expect("the file");
        let places = (0..original.len())
            .step_by(163)
            .chain([8, 48, 60, original.len() - 1]);
        for (at, damage) in places.flat_map(|at| DAMAGES.map(|damage| (at, damage))) {
            let own = intact.copy();
            change(&own, segment, |file| damage(file, at));
            if own.read(&name).as_ref() != Some(&original) {
                assert_eq!(damaged(&own), [segment], "byte {at}");
            }
            assert!(repair(&own, &intact, true).await, "{name}, byte {at}");
            assert!(
                own.read(&name).as_ref() == Some(&original),
                "{name}, byte {at}"
            );
        }
        let own = intact.copy();
        own.remove(&name).expect("the file");
        assert_eq!(damaged(&own), [segment]);
        assert!(repair(&own, &intact, true).await);
        assert_eq!(records(&own), records(&intact));
    }
}

#[tokio::test]
async fn two_copies_with_different_damage_repair_each_other() {
    let intact = filled();
    for (segment, damage) in (1..=4).flat_map(|segment| DAMAGES.map(|damage| (segment, damage))) {
        let [one, other] = [intact.copy(), intact.copy()];
        change(&one, segment, |file| damage(file, 1500));
        change(&other, segment, |file| file[200] ^= 1);
        assert!(repair(&one, &other, true).await, "segment {segment}");
        assert!(repair(&other, &one, true).await, "segment {segment}");
        assert_eq!(records(&one), records(&intact));
    }
}

#[tokio::test]
async fn copies_with_adjacent_damage_repair_each_other() {
    let intact = filled();
    // The borders are in the body of a batch, in a header, and in a body with many damaged sectors.
    for (segment, border) in [(1, 1024), (1, 2048), (3, 4096)] {
        let before = intact.copy();
        change(&before, segment, |file| file[512..border].fill(0xff));
        let after = intact.copy();
        change(&after, segment, |file| file[border..].fill(0xff));
        for (own, other) in [(before.copy(), &after), (after.copy(), &before)] {
            assert!(repair(&own, other, true).await, "byte {border}");
            assert_eq!(records(&own), records(&intact));
        }
    }
}

#[tokio::test]
async fn a_batch_that_no_copy_has_stays_lost() {
    let own = filled();
    change(&own, 4, |file| file.truncate(1000));
    assert!(!repair(&own, &own.copy(), true).await);
    assert_eq!(LogEnd::examine(&own).expect("a log").state, EndState::Lost);
}

#[tokio::test]
async fn a_rolled_back_copy_gets_the_longer_history() {
    // The uncommitted batch is in the middle of a segment, at its end, or in a new one.
    for (common, is_compacted) in (14..18).flat_map(|common| [(common, false), (common, true)]) {
        let newer = filled();
        append(&newer, 14..common);
        let older = newer.copy();
        append(&older, 99..100);
        append(&newer, common..40);
        if is_compacted {
            open(&newer).drop_before(7).expect("older segments");
        }
        let expected = records(&newer);
        assert!(repair(&newer, &older, true).await);
        assert!(repair(&older, &newer, true).await);
        assert_eq!([records(&older), records(&newer)], [&*expected; 2]);
    }
}

#[tokio::test]
async fn an_outdated_copy_is_used_only_for_the_common_history() {
    let own = filled();
    let outdated = own.copy();
    append(&own, 14..20);
    append(&outdated, 99..100);
    change(&own, 1, Vec::clear);
    change(&own, 4, |file| file[50] ^= 1);
    assert!(repair(&own, &outdated, false).await);
    // The other history has a valid batch of the same size at this offset.
    change(&own, 4, |file| file[48 + 4 * 652] ^= 1);
    assert!(!repair(&own, &outdated, false).await);
}

#[tokio::test]
async fn an_outdated_copy_with_a_damaged_header_is_recognized_by_its_batches() {
    let own = MemoryDisk::default();
    append(&own, 1..3);
    let forked = own.copy();
    append(&own, 3..10);
    append(&forked, 93..100);
    let outdated = own.copy();
    let expected = records(&own);
    change(&own, 1, Vec::clear);
    for other in [&forked, &outdated] {
        change(other, 2, |file| file[..512].fill(0xff));
    }
    assert!(!repair(&own, &forked, false).await);
    assert!(repair(&own, &outdated, false).await);
    assert_eq!(records(&own), expected);
}

#[tokio::test]
async fn an_outdated_copy_restores_an_attachment_after_all_common_headers_are_lost() {
    let own = filled();
    open(&own).drop_before(4).expect("older segments");
    let outdated = own.copy();
    let forked = own.copy();
    append(&own, 14..30);
    append(&forked, 90..100);
    let log = open(&own);
    log.drop_before(5).expect("older segments");
    drop(log);
    own.remove("headers").expect("the kept headers");
    let original = own.read(&segment_name(3));
    change(&own, 3, Vec::clear);
    assert!(!repair(&own, &forked, false).await);
    assert!(repair(&own, &outdated, false).await);
    assert!(own.read(&segment_name(3)) == original);
}

#[tokio::test]
async fn kept_headers_identify_the_newest_attachment_of_an_outdated_copy() {
    for is_lost_before_compaction in [false, true] {
        let own = filled();
        let forked = own.copy();
        for (disk, content) in [(&own, 8), (&forked, 9)] {
            let log = open(disk);
            assert_eq!(log.append_attachment(&[content; 5000]), 5);
            log.append(&[14; 600], Urgency::Now);
            log.commit_all().expect("it is written");
        }
        let outdated = own.copy();
        append(&own, 15..30);
        let original = own.read(&segment_name(5));
        let log = open(&own);
        if is_lost_before_compaction {
            change(&own, 5, Vec::clear);
        }
        log.drop_before(7).expect("older segments");
        drop(log);
        change(&own, 5, Vec::clear);
        assert!(!repair(&own, &forked, false).await);
        assert!(repair(&own, &outdated, false).await);
        assert!(own.read(&segment_name(5)) == original);
    }
}

#[tokio::test]
async fn the_next_header_identifies_a_lost_attachment_at_the_end_of_an_outdated_copy() {
    for is_compacted in [false, true] {
        let own = filled();
        let forked = own.copy();
        let [log, forked_log] = [(&own, 8), (&forked, 9)].map(|(disk, content)| {
            let log = open(disk);
            assert_eq!(log.append_attachment(&[content; 500]), 5);
            log.commit_all().expect("it is written");
            log
        });
        drop(forked_log);
        let outdated = own.copy();
        for record in 14..30 {
            log.append(&[record; 600], Urgency::Now);
            log.commit_all().expect("it is written");
        }
        let original = own.read(&segment_name(5)).expect("the file");
        change(&own, 5, |file| file[..512].fill(0xff));
        if is_compacted {
            log.drop_before(7).expect("older segments");
        }
        drop(log);
        assert!(!repair(&own, &forked, false).await);
        assert!(repair(&own, &outdated, false).await);
        assert!(own.read(&segment_name(5)) == Some(original));
    }
}

#[tokio::test]
async fn a_longer_outdated_copy_fills_no_gap_before_a_fork() {
    let own = filled();
    let forked = own.copy();
    append(&own, 14..17);
    append(&forked, 90..100);
    change(&own, 4, |file| file.truncate(48 + 4 * 652));
    let before = own.files();
    assert!(!repair(&own, &forked, false).await);
    assert!(own.files() == before);
}

#[tokio::test]
async fn the_last_batch_of_an_outdated_copy_is_recognized_by_its_remains() {
    const LAST: usize = 48 + 3 * 652;
    let intact = filled();
    let outdated = intact.copy();
    append(&intact, 14..20);
    for lost in [LAST..LAST + 48, LAST + 12..LAST + 652] {
        let own = intact.copy();
        change(&own, 4, |file| file[lost].fill(0));
        assert!(repair(&own, &outdated, false).await);
        assert_eq!(records(&own), records(&intact));
    }
}

#[tokio::test]
async fn the_last_batch_of_an_outdated_copy_needs_no_remains_unless_it_is_from_another_writer() {
    let write = |disk: &MemoryDisk, records: std::ops::Range<u8>| {
        let options = Options {
            segment_bytes: 4096,
            has_copies: true,
            ..Options::default()
        };
        let shared = Arc::new(disk.clone());
        let log = Log::open(shared, options, &mut |_, _| Ok(()), &mut |_| ()).expect("a log");
        log.end_new_segments_on_reopen();
        let copies = records.map(|record| {
            log.append(&[record; 600], Urgency::Now);
            log.commit_all().expect("it is written");
            disk.copy()
        });
        Vec::from_iter(copies)
    };
    let own = MemoryDisk::default();
    let copies = write(&own, 1..9);
    let outdated = &copies[2];
    let forked = copies[1].copy();
    write(&forked, 90..91);

    change(&own, 2, |file| file[48 + 2 * 652..][..652].fill(0));
    assert!(!repair(&own, &forked, false).await);
    assert!(repair(&own, outdated, false).await);
    assert_eq!(records(&own), Vec::from_iter(1..9));
}

#[tokio::test]
async fn damage_after_the_end_of_a_complete_copy_is_cut_off() {
    let own = filled();
    let follower = own.copy();
    append(&own, 14..16);
    change(&own, 4, |file| file[48 + 4 * 652] ^= 1);
    assert!(repair(&own, &follower, true).await);
    assert_eq!(records(&own), records(&follower));
    // The uncommitted batches continue in further segments.
    append(&own, 14..30);
    own.remove(&segment_name(4)).expect("the file");
    assert!(repair(&own, &follower, true).await);
    assert_eq!(records(&own), records(&follower));
}

/// Returns a copy with an end mark at `mark`, which is exact unless the machine was rebooted since.
fn with_mark(content: &MemoryDisk, mark: LogOffset, is_exact: bool) -> FaultyDisk {
    // In the first boot of a `FaultyDisk`, no mark is exact.
    let disk = FaultyDisk::with_content(content, 1).rebooted(1);
    LogEnd::expect(&disk, mark).expect("it is written");
    if is_exact { disk } else { disk.rebooted(1) }
}

#[tokio::test]
async fn an_unreadable_end_is_restored_up_to_the_mark_of_a_copy_with_earlier_damage() {
    let name = segment_name(4);
    let intact = filled();
    let end = LogEnd::examine(&intact).expect("a log").valid;
    let at = |offset| LogOffset { segment: 4, offset };
    let preallocated = intact.copy();
    change(&preallocated, 4, |file| file.resize(4096, 0));
    for (other, is_current, version, is_restored) in [
        (with_mark(&intact, end, true), true, 6, true),
        (with_mark(&intact, end, false), true, 6, false),
        // The other copy has lost its last batch too.
        (with_mark(&intact, at(3308), true), true, 6, false),
        (with_mark(&intact, end, true).copy(1), true, 6, false),
        (with_mark(&intact, end, true), false, 6, false),
        (with_mark(&intact, end, true), true, 5, false),
    ] {
        other.damage(&name, &FileDamage::Unreadable(512..1024));
        let own = with_mark(&preallocated, at(700), false);
        own.damage(&name, &FileDamage::Unreadable(2048..4096));
        let before = own.content(&name);
        let (near, far) = tokio::io::duplex(1 << 16);
        let repaired = async {
            let store = StoreId::new(1).expect("not 0");
            let mut repair = Repair::new(&own, true);
            let source = RemoteCopy::open(near, store, is_current, version).await?;
            repair.sources.insert(NodeId(NonZeroU64::MIN), source);
            repair.fetch_end().await?;
            repair.repair_segment(4, u64::MAX).await
        };
        let other: Arc<dyn Disk> = Arc::new(other);
        let served = serve_copy(far, async |_| Ok(Some(other)));
        let (is_intact, ()) = tokio::try_join!(repaired, served).expect("the disks work");
        assert_eq!(is_intact, is_restored);
        if is_restored {
            assert_eq!(records(&own), records(&intact));
        } else {
            assert!(own.content(&name) == before);
        }
    }
}

/// Repairs a copy whose segment 4 has an unreadable end, and returns whether that was overwritten.
async fn gives_up_end(own: &FaultyDisk, other: FaultyDisk, is_current: bool) -> bool {
    own.damage(&segment_name(4), &FileDamage::Unreadable(3072..3584));
    let before = own.content(&segment_name(4));
    let (near, far) = tokio::io::duplex(1 << 16);
    let mut remaining = vec![4];
    let repaired = async {
        let store = StoreId::new(1).expect("not 0");
        let mut repair = Repair::new(own, true);
        let source = RemoteCopy::open(near, store, is_current, CLUSTER_VERSION).await?;
        repair.sources.insert(NodeId(NonZeroU64::MIN), source);
        repair.fetch_end().await?;
        repair.repair_segment(4, u64::MAX).await?;
        repair.give_up_unreadable_end(&mut remaining).await
    };
    let other: Arc<dyn Disk> = Arc::new(other);
    let served = serve_copy(far, async |_| Ok(Some(other)));
    tokio::try_join!(repaired, served).expect("the disks work");
    let is_overwritten = own.content(&segment_name(4)) != before;
    assert_eq!(remaining.is_empty(), is_overwritten);
    is_overwritten
}

#[tokio::test]
async fn an_unreadable_end_is_given_up_only_behind_the_end_marks_of_two_current_copies() {
    let longer = filled();
    let early = LogEnd::examine(&longer).expect("a log").valid;
    append(&longer, 14..15);
    let late = LogEnd::examine(&longer).expect("a log").valid;
    let torn = longer.copy();
    change(&torn, 4, |file| file.truncate(3000));
    let rebooted = |content: &MemoryDisk, mark: LogOffset| {
        let disk = FaultyDisk::with_content(content, 1);
        LogEnd::expect(&disk, mark).expect("it is written");
        disk.rebooted(1)
    };
    let own = rebooted(&longer, early);
    assert!(!gives_up_end(&own, rebooted(&torn, early), false).await);
    assert!(!gives_up_end(&own, rebooted(&torn, late), true).await);
    assert!(gives_up_end(&own, rebooted(&torn, early), true).await);
    assert_eq!(records(&own), records(&torn));
    for mark in [early, late] {
        let own = rebooted(&longer, late);
        assert!(!gives_up_end(&own, rebooted(&torn, mark), true).await);
    }

    // A copy with earlier damage only counts if its mark is exact.
    change(&torn, 4, |file| file[200] ^= 1);
    let own = rebooted(&longer, early);
    assert!(!gives_up_end(&own, with_mark(&torn, early, false), true).await);
    assert!(!gives_up_end(&own, with_mark(&torn, late, true), true).await);
    assert!(gives_up_end(&own, with_mark(&torn, early, true), true).await);
}

#[tokio::test]
async fn a_damaged_segment_is_given_up_only_if_a_current_copy_has_never_begun_it() {
    let longer = filled();
    let torn = longer.copy();
    change(&torn, 4, |file| file.extend([1; 100]));
    let early = LogEnd::examine(&longer).expect("a log").valid;
    append(&longer, 14..18);
    let late = LogEnd::examine(&longer).expect("a log").valid;
    assert_eq!(late.segment, 5);
    change(&longer, 5, |file| file.fill(0));
    let rebooted = |content: &MemoryDisk, mark: LogOffset| {
        let disk = FaultyDisk::with_content(content, 1);
        LogEnd::expect(&disk, mark).expect("it is written");
        disk.rebooted(1)
    };
    let flipped = torn.copy();
    change(&flipped, 4, |file| file[200] ^= 1);
    for (other, is_current, is_given_up) in [
        (rebooted(&torn, early), true, true),
        (rebooted(&torn, early), false, false),
        (rebooted(&torn, late), true, false),
        (with_mark(&flipped, early, true), true, true),
        (with_mark(&flipped, early, false), true, false),
        (with_mark(&flipped, late, true), true, false),
    ] {
        let own = rebooted(&longer, late);
        let (near, far) = tokio::io::duplex(1 << 16);
        let mut remaining = vec![5];
        let repaired = async {
            let store = StoreId::new(1).expect("not 0");
            let mut repair = Repair::new(&own, true);
            let source = RemoteCopy::open(near, store, is_current, CLUSTER_VERSION).await?;
            repair.sources.insert(NodeId(NonZeroU64::MIN), source);
            repair
                .cut_off_unreplicated_damaged_segments(&mut remaining)
                .await
        };
        let other: Arc<dyn Disk> = Arc::new(other);
        let served = serve_copy(far, async |_| Ok(Some(other)));
        tokio::try_join!(repaired, served).expect("the disks work");
        assert_eq!(remaining.is_empty(), is_given_up);
        let state = LogEnd::examine(&own).expect("a log").state;
        assert_eq!(state == EndState::Complete, is_given_up);
    }
}

#[tokio::test]
async fn an_unreadable_block_is_kept_if_a_truncated_copy_has_only_a_part_of_it() {
    let intact = filled();
    // The block is followed by valid batches in its segment, or by a newer segment.
    for segment in [1, 4] {
        let name = segment_name(segment);
        let truncated = intact.copy();
        change(&truncated, segment, |file| file.truncate(800));
        let own = FaultyDisk::with_content(&intact, 1);
        own.damage(&name, &FileDamage::Unreadable(512..1024));
        let before = own.content(&name);
        assert!(!repair(&own, &truncated, true).await);
        assert!(own.content(&name) == before, "segment {segment}");
        assert!(repair(&own, &intact, true).await);
        assert_eq!(records(&own), records(&intact));
    }
}

#[tokio::test]
async fn an_unreadable_sector_is_kept_behind_the_end_of_an_outdated_copy() {
    let content = filled();
    let outdated = content.copy();
    let end = LogEnd::examine(&outdated).expect("a log").valid;
    append(&content, 14..15);
    let own = FaultyDisk::with_content(&content, 1);
    LogEnd::expect(&own, end).expect("it is written");
    let own = own.rebooted(1);
    let sector = end.offset - end.offset % 512;
    own.damage(
        &segment_name(4),
        &FileDamage::Unreadable(sector..sector + 512),
    );
    let before = own.content(&segment_name(4));
    assert!(!repair(&own, &outdated, false).await);
    assert!(own.content(&segment_name(4)) == before);

    // If the operator gives the sector up, only the batch that the outdated copy lacks is lost.
    let (salvage, mut salvaged) = (LogSalvage::scan(&own, &mut |_| ()), Vec::new());
    let salvage = salvage.expect("a list");
    let mut visit = |part: Salvaged<'_>| {
        if let Salvaged::Record(record) = part {
            salvaged.push(record[0]);
        }
        Ok(())
    };
    let damaged = salvage
        .replay(&BTreeSet::new(), &mut visit)
        .expect("it is readable");
    assert_eq!(Vec::from_iter(damaged.into_keys()), [4]);
    assert_eq!(salvaged, records(&outdated));
}

#[tokio::test]
async fn a_salvaged_copy_yields_to_an_intact_one() {
    let intact = filled();
    let expected = records(&intact);
    let salvaged = intact.copy();
    change(&salvaged, 1, |file| file[200] ^= 1);
    let salvage = LogSalvage::scan(&salvaged, &mut |_| ()).expect("it is readable");
    let mut replacement_log = salvage.replacement_log(RepairedLogRank::BelowOtherCopies, 1 << 20);
    // With a batch for each record, this copy would count as the longer one.
    for _ in 0..20 {
        replacement_log
            .append(&[99; 20_000])
            .expect("it is written");
    }
    replacement_log.commit().expect("it is written");

    // A copy that doesn't know its end also looks for more in shorter copies.
    let unsure = intact.copy();
    unsure.remove(dunlin_log::END_MARK).expect("the file");
    assert!(!repair(&unsure, &salvaged, true).await);
    assert_eq!(records(&unsure), expected);

    assert!(repair(&salvaged, &intact, true).await);
    assert_eq!(records(&salvaged), expected);
}
