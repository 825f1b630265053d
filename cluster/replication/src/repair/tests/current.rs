//! Repairs from current copies.

use super::*;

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

#[tokio::test]
async fn a_copy_whose_fetch_was_interrupted_does_not_confirm_the_end() {
    let longer = filled();
    // A snapshot looks like a replica that only lacks uncommitted batches.
    let rolled_back = longer.copy();
    append(&longer, 14..16);
    let (near, far) = tokio::io::duplex(1 << 16);
    let store = StoreId::new(1).expect("not 0");
    let other: Arc<dyn Disk> = Arc::new(longer.clone());
    // The other node stops after it has described its copy.
    let source = tokio::select! {
        source = RemoteCopy::open(near, store, true) => source.expect("a description"),
        served = serve_copy(far, async |_| Ok(Some(other))) => panic!("{served:?}"),
    };
    let mut interrupted = Repair::new(&rolled_back, true);
    interrupted.sources.insert(NodeId(NonZeroU64::MIN), source);
    interrupted.fetch_end().await.expect("it is written");
    let end = LogEnd::examine(&rolled_back).expect("a log");
    assert_eq!(end.state, EndState::Lost);

    let flipped = longer.copy();
    change(&flipped, 4, |file| file[48 + 4 * 652] ^= 1);
    let before = flipped.files();
    assert!(!repair(&flipped, &rolled_back, true).await);
    assert!(flipped.files() == before);

    assert!(repair(&rolled_back, &longer, true).await);
    assert_eq!(records(&rolled_back), records(&longer));
}

/// Returns a copy with an end mark at `mark`, which is exact unless the machine was rebooted since.
fn with_mark(content: &MemoryDisk, mark: LogOffset, is_exact: bool) -> FaultyDisk {
    // In the first boot of a `FaultyDisk`, no mark is exact.
    let disk = FaultyDisk::with_content(content, 1).rebooted(1);
    LogEnd::expect(&disk, mark).expect("it is written");
    if is_exact { disk } else { disk.rebooted(1) }
}

#[tokio::test]
async fn an_unreadable_end_is_restored_up_to_the_end_of_a_copy_with_earlier_damage() {
    restore_unreadable_end(&FileDamage::Unreadable(512..1024)).await;
}

#[tokio::test]
async fn an_unreadable_end_is_restored_from_a_copy_without_its_header() {
    restore_unreadable_end(&FileDamage::Unreadable(0..512)).await;
}

/// Checks which copies with this damage in segment 4 can restore an unreadable end of that segment.
async fn restore_unreadable_end(damage: &FileDamage) {
    let name = segment_name(4);
    let intact = filled();
    let end = LogEnd::examine(&intact).expect("a log").valid;
    let at = |offset| LogOffset { segment: 4, offset };
    let preallocated = intact.copy();
    change(&preallocated, 4, |file| file.resize(4096, 0));
    let truncated = intact.copy();
    change(&truncated, 4, |file| file.truncate(2300));
    let misplaced = intact.copy();
    change(&misplaced, 4, |file| file.copy_within(1352..2004, 2004));
    for (other, is_current, is_restored) in [
        (with_mark(&intact, end, true), true, true),
        // After a reboot, the batches of the other copy must reach its mark, and show no loss behind it.
        (with_mark(&intact, end, false), true, true),
        (with_mark(&preallocated, at(1352), false), true, true),
        (with_mark(&intact, at(3308), false), true, false),
        (with_mark(&truncated, at(2004), false), true, false),
        (with_mark(&misplaced, end, false), true, false),
        // The other copy has lost its last batch too.
        (with_mark(&intact, at(3308), true), true, false),
        (with_mark(&intact, end, true).copy(1), true, false),
        (with_mark(&intact, end, true), false, false),
    ] {
        other.damage(&name, damage);
        let own = with_mark(&preallocated, at(700), false);
        own.damage(&name, &FileDamage::Unreadable(2048..4096));
        let before = own.content(&name);
        let (near, far) = tokio::io::duplex(1 << 16);
        let repaired = async {
            let store = StoreId::new(1).expect("not 0");
            let mut repair = Repair::new(&own, true);
            let source = RemoteCopy::open(near, store, is_current).await?;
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
        let source = RemoteCopy::open(near, store, is_current).await?;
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

    // A copy with earlier damage and a torn end only counts if its mark is exact.
    change(&torn, 4, |file| file[200] ^= 1);
    let own = rebooted(&longer, early);
    assert!(!gives_up_end(&own, with_mark(&torn, early, false), true).await);
    assert!(!gives_up_end(&own, with_mark(&torn, late, true), true).await);
    assert!(gives_up_end(&own, with_mark(&torn, early, true), true).await);

    // Without the torn end, it is enough that its batches reach its mark.
    change(&torn, 4, |file| file.truncate(early.offset as usize));
    let own = rebooted(&longer, early);
    assert!(!gives_up_end(&own, with_mark(&torn, late, false), true).await);
    assert!(gives_up_end(&own, with_mark(&torn, early, false), true).await);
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
            let source = RemoteCopy::open(near, store, is_current).await?;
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
