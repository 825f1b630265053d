use std::sync::Arc;

use dunlin_log::{EndState, FaultyDisk, FileDamage, LogEnd, MemoryDisk, inspect};

use super::*;

#[test]
fn the_loss_of_a_confirmed_entry_is_noticed_after_a_power_failure() {
    for seed in 0..20 {
        let disk = FaultyDisk::new(seed);
        let (log, _) = restore(Arc::new(disk.clone()), log_options(0)).expect("an empty disk");
        let mut files = LogFiles::new(log, 0).expect("a disk");
        let mut last_write = files.log.end();
        for index in 1..=3 {
            let entry = Entry {
                index,
                term: 1,
                ..Entry::default()
            };
            last_write = files.log.end();
            files
                .write(&HardState::default(), &[entry], true)
                .expect("there is room");
        }
        // The last write vanishes without a trace, or a part of it remains.
        for remaining_bytes in [0, 20] {
            let disk = disk.rebooted(seed);
            let state = || LogEnd::examine(&disk).expect("a disk").state;
            assert_eq!(state(), EndState::Complete, "seed {seed}");
            let damage = FileDamage::Truncated(last_write.offset + remaining_bytes);
            disk.damage(&segment_name(last_write.segment), &damage);
            assert_eq!(state(), EndState::Lost, "seed {seed}");
        }
    }
}

#[test]
fn a_snapshot_and_later_entries_are_written_atomically() {
    let entry = |index| Entry {
        index,
        term: 1,
        data: vec![7; 40].into(),
        ..Entry::default()
    };
    let mut ends_in_between = false;
    for length in 0..400 {
        let disk = MemoryDisk::default();
        let options = Options {
            segment_bytes: 700,
            low_space_bytes: 0,
            ..Options::default()
        };
        let (log, _) = restore(Arc::new(disk.clone()), options).expect("an empty disk");
        let mut entries = Entries::bootstrap(1);
        entries.append(&[entry(2), entry(3)]);
        entries.set_applied(2);
        let mut saved = LogFiles::new(log, 0).expect("a disk");
        let filler = Entry {
            data: vec![0; 200 + length].into(),
            ..entry(2)
        };
        saved
            .write(&entries.hard_state, &[filler], true)
            .expect("there is room");
        saved
            .snapshot(&entries, &ClusterState::default())
            .expect("there is room");
        let mut segments = Vec::new();
        let mut note = |segment, record: &[u8]| {
            segments.push((record[0], segment));
            Ok(())
        };
        inspect(&disk, &mut note, &mut |_| ()).expect("a whole log");
        let [
            ..,
            (SNAPSHOT_BEGINS, begin),
            (SNAPSHOT_ENDS, end),
            (RECORD_ENTRIES, after),
        ] = segments[..]
        else {
            panic!("{segments:?}");
        };
        assert_eq!(end, after, "with {length} bytes more before them");
        ends_in_between |= begin != end;
    }
    assert!(ends_in_between, "no segment was full within a snapshot");
}

#[test]
fn entries_written_during_a_large_snapshot_survive_a_crash_at_any_step() {
    let node = crate::testing::id(1);
    let mut state = crate::testing::cluster_of_version(6);
    let index = state.last_applied() + 1;
    let member = state.member(node).expect("a member").clone();
    let value = "x".repeat(4_000);
    let command = dunlin_meta::Command::EditAccess {
        version: 0,
        entries: (0..1_200)
            .map(|key| (format!("{key}"), value.clone()))
            .collect(),
    };
    let batch = Proposal::Batch {
        node,
        epoch: member.epoch,
        sequence: member.sequence + 1,
        commands: vec![command],
    };
    state.apply(index, batch).expect("a valid batch");
    let entry = |index| Entry {
        index,
        term: 1,
        ..Entry::default()
    };

    let disk = MemoryDisk::default();
    let (log, _) = restore(Arc::new(disk.clone()), log_options(0)).expect("an empty disk");
    let mut files = LogFiles::new(log, 0).expect("a disk");
    let mut entries = Entries::bootstrap(1);
    entries.append(&Vec::from_iter((2..=index).map(entry)));
    files
        .snapshot(&entries, &ClusterState::default())
        .expect("there is room");
    (2..=index).for_each(|index| entries.set_applied(index));
    files.begin_snapshot(&entries, &state);
    while files.unfinished.is_some() {
        let added = [entry(entries.last() + 1)];
        entries.append(&added);
        entries.set_applied(entries.last());
        files
            .write(&entries.hard_state, &added, true)
            .expect("there is room");
        files.compact(&mut entries, &state).expect("there is room");

        let mut restored = RestoredRaftLog::default();
        inspect(
            &disk,
            &mut |_, record| Ok(restored.read(record)?),
            &mut |_| (),
        )
        .expect("a whole log");
        assert_eq!(restored.entries.last(), entries.last());
        assert_eq!(restored.state == state, files.unfinished.is_none());
        assert_eq!(
            files.can_delay_snapshot_step(&entries),
            files.unfinished.is_some()
        );
    }
    assert_eq!(entries.last(), index + 3);
}

/// Returns the files and entries of a new log with small segments.
fn new_log(disk: &MemoryDisk) -> (LogFiles, Entries) {
    let options = Options {
        segment_bytes: 4_096,
        ..log_options(0)
    };
    let (log, _) = restore(Arc::new(disk.clone()), options).expect("an empty disk");
    (
        LogFiles::new(log, 0).expect("a disk"),
        Entries::bootstrap(1),
    )
}

/// Appends and applies entries without data, and returns them.
fn apply_entries(entries: &mut Entries, count: usize) -> Vec<Entry> {
    let entry = |index| Entry {
        index,
        term: 1,
        ..Entry::default()
    };
    let added = Vec::from_iter((entries.last() + 1..).take(count).map(entry));
    entries.append(&added);
    added
        .iter()
        .for_each(|entry| entries.set_applied(entry.index));
    added
}

fn read_log(disk: &MemoryDisk) -> RestoredRaftLog {
    let mut restored = RestoredRaftLog::default();
    inspect(
        disk,
        &mut |_, record| Ok(restored.read(record)?),
        &mut |_| (),
    )
    .expect("a whole log");
    restored
}

#[test]
fn a_snapshot_waits_until_the_log_has_outgrown_the_last_one() {
    let state = crate::testing::cluster_of_version(6);
    let state_bytes: usize = state.snapshot().map(|chunk| chunk.len()).sum();
    for (last_bytes, due_after, kept) in [
        (0, 16 << 10, MIN_KEPT_ENTRIES),
        (20 << 20, 20 << 10, 20 << 10),
        (70 << 20, 70 << 10, MAX_KEPT_ENTRIES),
    ] {
        let disk = MemoryDisk::default();
        let (mut files, mut entries) = new_log(&disk);
        files.set_snapshot_bytes(last_bytes);
        apply_entries(&mut entries, due_after - 1);
        files.compact(&mut entries, &state).expect("there is room");
        assert_eq!(read_log(&disk).snapshot_bytes, 0);
        assert_eq!(entries.len(), kept.min(due_after - 1));

        apply_entries(&mut entries, 1);
        let index = entries.last();
        // Only the first call writes a snapshot.
        for _ in 0..2 {
            files.compact(&mut entries, &state).expect("there is room");
            let restored = read_log(&disk);
            assert_eq!(restored.entries.snapshot_index(), index);
            assert_eq!(restored.snapshot_bytes, state_bytes);
            assert_eq!(files.snapshot_bytes, state_bytes);
            apply_entries(&mut entries, 1);
        }
    }
}

#[test]
fn obsolete_segments_are_removed_in_steps() {
    let state = crate::testing::cluster_of_version(6);
    let disk = MemoryDisk::default();
    let (mut files, mut entries) = new_log(&disk);
    while files.log.segment_range().1 < 3 * REMOVED_SEGMENTS_PER_STEP {
        let added = apply_entries(&mut entries, 100);
        files
            .write(&entries.hard_state, &added, true)
            .expect("there is room");
    }
    let newest = files.log.segment_range().1;
    files.begin_snapshot(&entries, &state);
    while files.log.segment_range().0 < newest {
        let before = files.log.segment_range().0;
        files.compact(&mut entries, &state).expect("there is room");
        let removed = files.log.segment_range().0 - before;
        assert!((1..=REMOVED_SEGMENTS_PER_STEP).contains(&removed));
        let restored = read_log(&disk);
        assert_eq!(restored.entries.last(), entries.last());
        assert_eq!(restored.state, state);
    }
}
