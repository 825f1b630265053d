//! Tests that the simulator detects injected bugs: for each bug, there must be a seed that fails with the bug and
//! passes without it.
//!
//! ```text
//! CARGO_PROFILE_DEV_OPT_LEVEL=1 cargo test -p dunlin-simulator --test planted -- --include-ignored --nocapture
//! ```
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::sync::Mutex;

use dunlin_simulator::{Bug, Plan, Violation};

/// Maximum number of seeds tried until one detects the injected bug.
const SEEDS: u64 = 1_000;

/// Returns the first seed that fails because of the injected bug, and the violated guarantee.
fn find_failing_seed(bug: Bug) -> Option<(u64, Violation)> {
    (0..SEEDS).find_map(|seed| {
        let plan = Plan::new(seed);
        let bug = Some(bug);
        let violation = Plan { bug, ..plan }.run().violations.pop()?;
        plan.run()
            .violations
            .is_empty()
            .then_some((seed, violation))
    })
}

fn assert_detected(bugs: &[Bug]) {
    let (remaining, undetected) = (Mutex::new(bugs.to_vec()), Mutex::new(Vec::new()));
    let search = || {
        loop {
            let Some(bug) = remaining.lock().unwrap().pop() else {
                return;
            };
            match find_failing_seed(bug) {
                Some((seed, violation)) => {
                    let violation = violation.to_string();
                    let violation = violation.lines().next().unwrap_or_default();
                    println!("{bug:?} -> {seed}: {violation:.200}");
                }
                None => undetected.lock().unwrap().push(bug),
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            scope.spawn(search);
        }
    });
    assert_eq!(undetected.into_inner().unwrap(), []);
}

#[test]
fn important_bugs_are_detected() {
    assert_detected(&[
        Bug::VotesNotSynced,
        Bug::NoBarrier,
        Bug::StaleOwner,
        Bug::ReplicaNotAwaited,
    ]);
}

#[test]
#[ignore = "takes several minutes"]
fn all_bugs_are_detected() {
    assert_detected(&Bug::ALL);
}
