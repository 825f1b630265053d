//! Proof that each sync of the log is necessary: without it, some crash loses acknowledged data.

use dunlin_log::{Durability, SyncPoint};

use crate::run::Plan;

/// Maximum number of test runs to find one that loses data without the sync.
const SEEDS: u64 = 3000;

/// Repeats test runs in which the disk ignores a sync of the log, until acknowledged data is lost. Fails if it never
/// is.
fn assert_needed(point: SyncPoint, durability: Durability) {
    let violation = (0..SEEDS).find_map(|seed| {
        let plan = Plan {
            durability,
            ignored: Some(point),
            alternate_crashes: matches!(point, SyncPoint::Recovered | SyncPoint::RecoveredNames),
            ..Plan::new(seed)
        };
        let violation = plan.run().violation?;
        Some(format!("seed {seed}: {violation}"))
    });
    println!("without {point:?}: {violation:?}");
    assert!(violation.is_some(), "nothing is lost in {SEEDS} runs");
}

#[test]
fn a_batch_is_synced_before_it_is_committed() {
    assert_needed(SyncPoint::Batch, Durability::Fsync);
}

#[test]
fn a_finished_segment_is_synced_before_the_next() {
    assert_needed(SyncPoint::Finished, Durability::Os);
}

#[test]
fn the_header_of_a_segment_is_synced_before_a_batch_follows() {
    assert_needed(SyncPoint::Header, Durability::Fsync);
}

#[test]
fn the_name_of_a_segment_is_synced_before_a_batch_is_committed() {
    assert_needed(SyncPoint::Created, Durability::Fsync);
}

#[test]
fn the_drop_record_of_a_segment_is_synced_before_its_removal() {
    assert_needed(SyncPoint::Dropping, Durability::Fsync);
}

#[test]
fn recovered_data_is_synced_before_use() {
    assert_needed(SyncPoint::Recovered, Durability::Fsync);
}

#[test]
fn recovered_file_names_are_synced_before_use() {
    assert_needed(SyncPoint::RecoveredNames, Durability::Fsync);
}
