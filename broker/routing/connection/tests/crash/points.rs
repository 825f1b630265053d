//! Tests with many random crashes.

use dunlin_log::Durability;
use dunlin_testkit::scaled;

use crate::model::{Counts, Violation};
use crate::run::{DiskFailure, Plan};

/// Number of crashes in a long test, multiplied by `DUNLIN_TEST_SCALE`. Short tests have a quarter of it.
const CRASHES: usize = 100;

/// Returns the seed in `DUNLIN_CRASH_SEED`, to repeat a single run.
fn only_seed() -> Option<u64> {
    let seed = std::env::var("DUNLIN_CRASH_SEED").ok()?;
    Some(seed.parse().expect("DUNLIN_CRASH_SEED: a number"))
}

/// Repeats test runs with different seeds until the broker has crashed `crashes` times.
fn crash(name: &str, crashes: u64, plan: impl Fn(u64) -> Plan) -> Counts {
    let mut total = Counts::default();
    let (mut lost, mut doubled) = (0, 0);
    let mut first = None;
    let mut seed = only_seed().unwrap_or(0);
    loop {
        let plan = Plan {
            verbose: only_seed().is_some(),
            ..plan(seed)
        };
        let outcome = plan.run();
        total += outcome.counts;
        match &outcome.violation {
            Some(Violation::Doubled(_)) => doubled += 1,
            Some(_) => lost += 1,
            None => {}
        }
        if let Some(violation) = outcome.violation {
            println!("seed {seed}: {violation}");
            first.get_or_insert_with(|| format!("{violation}\n{plan}"));
        }
        seed += 1;
        if only_seed().is_some() || total.crashes >= crashes {
            break;
        }
    }
    println!("{name}: {total}, lost {lost}, doubled {doubled}");
    if let Some(first) = first {
        panic!("{name}: {first}");
    }
    total
}

#[test]
fn nothing_acknowledged_is_lost_and_no_qos_2_message_duplicated() {
    let total = crash("crashes", scaled(CRASHES) as u64, Plan::new);
    assert!(only_seed().is_some() || total.delivered > total.crashes);
}

#[test]
fn data_recovered_after_a_kill_survives_a_power_loss() {
    crash(
        "kills, then power losses",
        scaled(CRASHES / 4) as u64,
        |seed| Plan {
            alternate_crashes: true,
            ..Plan::new(seed)
        },
    );
}

#[test]
fn without_fsync_a_kill_loses_nothing_and_a_power_loss_only_recent_data() {
    crash("durability = \"os\"", scaled(CRASHES / 4) as u64, |seed| {
        Plan {
            durability: Durability::Os,
            ..Plan::new(seed)
        }
    });
}

#[test]
fn a_failed_sync_acknowledges_nothing() {
    crash("failed syncs", scaled(CRASHES / 4) as u64, |seed| Plan {
        disk_failure: DiskFailure::SyncFails,
        ..Plan::new(seed)
    });
}

#[test]
fn a_full_disk_loses_nothing_that_was_acknowledged() {
    let total = crash("full disks", scaled(CRASHES) as u64, |seed| Plan {
        disk_failure: DiskFailure::Full,
        ..Plan::new(seed)
    });
    assert!(only_seed().is_some() || total.refused > 0);
}

#[test]
fn a_run_is_reproducible_from_its_seed() {
    for seed in 0..3 {
        let [one, other] = [0; 2].map(|_| format!("{:?}", Plan::new(seed).run()));
        assert_eq!(one, other);
    }
}
