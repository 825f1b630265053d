//! Repairs from outdated copies, whose history may have forked.

use super::*;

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

/// Extends `own` from two outdated copies, whose node IDs are in the given order.
async fn extend(own: &MemoryDisk, others: [&MemoryDisk; 2], have_answered: bool) {
    let (first_near, first_far) = tokio::io::duplex(1 << 16);
    let (second_near, second_far) = tokio::io::duplex(1 << 16);
    let extended = async {
        let store = StoreId::new(1).expect("not 0");
        let mut repair = Repair::new(own, true);
        for (id, near) in [
            (NonZeroU64::MIN, first_near),
            (NonZeroU64::MAX, second_near),
        ] {
            let source = RemoteCopy::open(near, store, false).await?;
            repair.sources.insert(NodeId(id), source);
        }
        repair.fetch_end_from_outdated_copies(have_answered).await
    };
    let first: Arc<dyn Disk> = Arc::new(others[0].clone());
    let second: Arc<dyn Disk> = Arc::new(others[1].clone());
    let (extended, first_served, second_served) = tokio::join!(
        extended,
        serve_copy(first_far, async |_| Ok(Some(first))),
        serve_copy(second_far, async |_| Ok(Some(second))),
    );
    first_served.and(second_served).expect("they are readable");
    extended.expect("it is written");
}

#[tokio::test]
async fn uncommitted_batches_of_a_former_owner_do_not_displace_the_last_segment() {
    let intact = filled();
    let forked = intact.copy();
    append(&forked, 99..100);
    let log = open(&intact);
    log.append(&[14; 3000], Urgency::Now);
    log.commit_all().expect("it is written");
    let end = log.end();
    assert_eq!(end.segment, 5);
    drop(log);

    for is_emptied in [false, true] {
        let own = intact.copy();
        LogEnd::expect(&own, end).expect("it is written");
        if is_emptied {
            change(&own, 5, Vec::clear);
        } else {
            change(&own, 5, |file| file[14] ^= 2);
        }
        // The node that has the last segment is absent at first.
        let before = own.files();
        extend(&own, [&forked, &forked], false).await;
        assert!(own.files() == before);
        extend(&own, [&forked, &intact], true).await;
        assert_eq!(records(&own), records(&intact));
    }
}

/// Adds segment 5 with two batches to a [`filled`] log. Returns a copy in which the first sector of that segment is
/// lost, with the header and the first batch.
fn add_segment_and_lose_its_start(intact: &MemoryDisk) -> MemoryDisk {
    let log = open(intact);
    for record in [&[14; 3000][..], &[15; 600][..]] {
        log.append(record, Urgency::Now);
        log.commit_all().expect("it is written");
    }
    let end = log.end();
    assert_eq!(end.segment, 5);
    drop(log);
    let own = intact.copy();
    LogEnd::expect(&own, end).expect("it is written");
    change(&own, 5, |file| file[..512].fill(0xff));
    own
}

#[tokio::test]
async fn a_copy_with_a_gap_shows_whether_a_shorter_copy_displaces_the_last_segment() {
    for is_forked in [false, true] {
        let intact = filled();
        let shorter = intact.copy();
        let own = add_segment_and_lose_its_start(&intact);
        if is_forked {
            append(&shorter, 99..100);
        } else {
            // Only the shorter copy has the batch that is lost here.
            change(&own, 4, |file| file.truncate(48 + 3 * 652));
        }
        let with_gap = intact.copy();
        with_gap.remove(&segment_name(4)).expect("the file");
        extend(&own, [&shorter, &with_gap], true).await;
        assert!(repair(&own, &with_gap, false).await);
        assert_eq!(records(&own), records(&intact));
    }
}

#[tokio::test]
async fn remaining_batches_show_whether_a_shorter_copy_displaces_the_last_segment() {
    let position = |disk: &MemoryDisk| LogEnd::examine(disk).expect("a log").position;
    for is_forked in [false, true] {
        let intact = filled();
        let shorter = intact.copy();
        let committed = position(&shorter);
        let own = add_segment_and_lose_its_start(&intact);
        if is_forked {
            append(&shorter, 99..100);
        } else {
            change(&own, 4, |file| file.truncate(48 + 3 * 652));
        }
        extend(&own, [&shorter, &shorter], true).await;
        assert_eq!(position(&own), committed);
    }
}

#[tokio::test]
async fn a_forked_copy_does_not_overwrite_a_segment_without_a_header() {
    let intact = filled();
    let forked = intact.copy();
    append(&forked, 90..100);
    let own = add_segment_and_lose_its_start(&intact);
    let before = own.files();
    assert!(!repair(&own, &forked, false).await);
    assert!(own.files() == before);
    extend(&own, [&forked, &intact], true).await;
    assert_eq!(records(&own), records(&intact));
}

#[tokio::test]
async fn misplaced_batches_in_the_last_segment_do_not_count_as_a_fork() {
    let intact = filled();
    let own = add_segment_and_lose_its_start(&intact);
    let misplaced = own.read(&segment_name(4)).expect("the file");
    change(&own, 5, |file| {
        *file = misplaced;
        file[..512].fill(0xff);
    });
    assert!(repair(&own, &intact, false).await);
    assert_eq!(records(&own), records(&intact));
}

#[tokio::test]
async fn misplaced_batches_with_later_positions_do_not_count_as_a_fork() {
    let intact = filled();
    let damaged = add_segment_and_lose_its_start(&intact);
    // The batches that segment 4 loses are after the end of the log.
    let mut previous = damaged.read(&segment_name(4)).expect("the file");
    previous[..512].fill(0xff);
    change(&damaged, 4, |file| file.truncate(48 + 2 * 652));
    let longer_log = MemoryDisk::default();
    append(&longer_log, 1..30);
    let foreign = longer_log.read(&segment_name(4)).expect("the file");

    for misplaced in [&previous[..], &foreign[..3072], &foreign[512..3072]] {
        let own = damaged.copy();
        own.put(&segment_name(5), misplaced.to_vec());
        extend(&own, [&intact, &intact], true).await;
        assert_eq!(records(&own), records(&intact));
    }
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
async fn an_outdated_copy_repairs_the_segment_that_is_being_written() {
    let options = Options {
        segment_bytes: 4096,
        has_copies: true,
        ..Options::default()
    };
    let own = MemoryDisk::default();
    let shared = Arc::new(own.clone());
    let log = Log::open(shared, options, &mut |_, _| Ok(()), &mut |_| ()).expect("a log");
    let copies = Vec::from_iter((1..6_u8).map(|record| {
        log.append(&[record; 600], Urgency::Now);
        log.commit_all().expect("it is written");
        own.copy()
    }));
    let end = log.end();
    change(&own, end.segment, |file| {
        file[48 + 2 * 652..][..652].fill(0);
    });

    for (outdated, has_the_batch) in [(&copies[1], false), (&copies[2], true)] {
        let (near, far) = tokio::io::duplex(1 << 16);
        let repaired = async {
            let store = StoreId::new(1).expect("not 0");
            let mut repair = Repair::of_open_log(&own, true);
            let source = RemoteCopy::open(near, store, false).await?;
            repair.sources.insert(NodeId(NonZeroU64::MIN), source);
            repair.repair_segment(end.segment, end.offset).await
        };
        let other: Arc<dyn Disk> = Arc::new(outdated.clone());
        let (is_intact, served) =
            tokio::join!(repaired, serve_copy(far, async |_| Ok(Some(other))));
        served.expect("it is readable");
        assert_eq!(is_intact.expect("it is written"), has_the_batch);
    }
    assert_eq!(records(&own), Vec::from_iter(1..6));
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
