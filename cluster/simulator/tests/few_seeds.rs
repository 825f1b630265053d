//! Simulates one cluster of each kind. Unlike `seeds.rs`, this is fast enough without optimisation.

use dunlin_simulator::Plan;

fn expect_no_violations(seed: u64) {
    let violations = Plan::new(seed).run().violations;
    let violations: Vec<_> = violations.iter().map(ToString::to_string).collect();
    assert!(violations.is_empty(), "seed {seed}: {violations:#?}");
}

#[test]
fn sessions_survive_faults() {
    expect_no_violations(0);
}

#[test]
fn queues_and_streams_survive_faults() {
    expect_no_violations(Plan::FIRST_SEED_WITH_FEEDS);
}

#[test]
fn mixed_features_survive_faults() {
    expect_no_violations(Plan::FIRST_MIXED_SEED);
}

#[test]
fn budgets_survive_faults() {
    expect_no_violations(Plan::FIRST_SEED_WITH_BUDGETS);
}

#[test]
fn partitions_survive_faults() {
    expect_no_violations(Plan::FIRST_SEED_WITH_PARTITIONS);
}
