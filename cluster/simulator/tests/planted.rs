//! Tests that the simulator detects injected bugs: for each bug, there must be a seed that has a violation with
//! the bug, but not without it. Each run has the features and faults that its bug needs, so few seeds are tried.
//!
//! ```text
//! cargo simulate all_bugs -- --ignored --nocapture
//! ```
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::ops::Range;
use std::sync::Mutex;

use dunlin_simulator::{Bug, Plan, Violation, ViolationKind};

/// Seeds that are tried to detect an injected bug. All bugs get one range before any gets the next, so that a bug that no
/// seed detects doesn't delay the results for the others.
const ROUNDS: [Range<u64>; 5] = [0..10, 10..50, 50..200, 200..600, 600..2_000];

/// Returns the first seed that fails because of the injected bug, and the violated guarantee.
fn find_failing_seed(bug: Bug, mut seeds: Range<u64>) -> Option<(u64, Violation)> {
    seeds.find_map(|seed| {
        let with_bug = Plan::with_bug(seed, bug);
        let plan = Plan {
            bug: None,
            ..with_bug
        };
        let mut violations = with_bug.run().violations.into_iter();
        let violation = violations.find(|it| is_symptom(bug, it.kind))?;
        let mut without_bug = plan.run().violations.into_iter();
        without_bug
            .all(|it| it.kind != violation.kind)
            .then_some((seed, violation))
    })
}

/// Returns whether a bug is expected to cause this kind of violation. Every bug also changes the timing of a run, which
/// may reveal an unrelated violation.
fn is_symptom(bug: Bug, kind: ViolationKind) -> bool {
    use ViolationKind::*;
    match bug {
        Bug::WillBackupCorrupted | Bug::WillBackupNotAwaited => kind == WillLost,
        Bug::WillNotAwaited => kind == WillAfterReconnect,
        Bug::QueuedMessagesIgnored => kind == OrderAcrossConnections,
        Bug::WillRemovalLost => kind == WillTwice,
        Bug::DisconnectKeepsWill => kind == WillAfterDisconnect,
        Bug::CloseNotNoticed | Bug::ClaimNotConfirmed => kind == AbandonedAttemptTakeover,
        Bug::SystemClockStops => kind == SuspendedNodeServes,
        Bug::FullDiskNotReported => kind == DiskStatusWrong,
        Bug::DiskReserveIgnored => kind == FullDiskAccepts,
        Bug::ReplicasNotListed => kind == FailoverLate,
        Bug::WholeStoreCopiedBack => kind == NeedlessCopy,
        Bug::InterruptedReplicaDeleted if kind == FailoverLate => true,
        // An instance that lacks the end of the log has the other copies truncated, and brings back published wills.
        Bug::StandbyNotFollowing | Bug::MinCopiesIgnored
            if matches!(kind, NeedlessCopy | WillRetainedAfterReconnect) =>
        {
            true
        }
        Bug::ConnectNotHeld | Bug::StopNotAnnounced => kind == RefusedDuringStop,
        Bug::EventsNotPublished => matches!(kind, PresenceWrong | NotRecovered),
        Bug::TenantsMerged => kind == TenantsMixed,
        Bug::QuotasIgnored => kind == MessageLost,
        Bug::TenantOvercharged => kind == AccountWrong,
        Bug::AdmittedBeforeImport | Bug::RulesNotApplied => kind == AccessNotEnforced,
        Bug::TenantErasedOnOneNode => kind == TenantRemains,
        Bug::ReadinessNotChecked => kind == FailedStartHarms,
        Bug::CasesRunAtEachStart => matches!(kind, FailoverLate | NotRecovered),
        Bug::CreditIgnored => kind == Overloaded,
        Bug::BackupLacksStore => kind == BackupIncomplete,
        Bug::RemovalNotPrepared => kind == RemovedTooEarly,
        Bug::QueueKeyIgnored => kind == JobReordered,
        Bug::QueueDropsMessages => kind == JobLost,
        Bug::PoisonRetriedForever => kind == DeadLettersWrong,
        Bug::StreamDropsMessages => kind == StreamGap,
        Bug::ShorterLogTrusted => {
            matches!(kind, MessageLost | JobLost | ProtocolError | MessageTwice)
        }
        Bug::DamagedReplicaTakesOver => kind == NodeFailed,
        Bug::NoScrub => kind == NotRepaired,
        // A cluster that hangs shows only that nodes cannot decode the changed frames.
        Bug::NoBarrier | Bug::StaleOwner if kind == NotRecovered => false,
        Bug::SystemClockTrusted => matches!(kind, JobLost | StreamGap | DeadLettersWrong),
        _ => matches!(
            kind,
            Panic
                | NodeFailed
                | StateDiverged
                | NotRecovered
                | ProtocolError
                | TwoOwners
                | MessageLost
                | MessageLate
                | MessageTwice
                | MessageReordered
                | SharedDelivery
                | RetainedWrong
        ),
    }
}

fn assert_detected(bugs: &[Bug]) {
    let mut undetected = bugs.to_vec();
    for seeds in ROUNDS {
        undetected = find_undetected(undetected, &seeds);
        if undetected.is_empty() {
            return;
        }
        println!("not detected by seeds 0..{}: {undetected:?}", seeds.end);
    }
    panic!("no seed detects {undetected:?}");
}

/// Tries the seeds for each bug, on all cores. Returns the bugs that none of them detects.
fn find_undetected(bugs: Vec<Bug>, seeds: &Range<u64>) -> Vec<Bug> {
    let remaining = Mutex::new(bugs);
    let undetected = Mutex::new(Vec::new());
    let search = || {
        loop {
            let Some(bug) = remaining.lock().unwrap().pop() else {
                return;
            };
            match find_failing_seed(bug, seeds.clone()) {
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
    undetected.into_inner().unwrap()
}

#[test]
fn important_bugs_are_detected() {
    assert_detected(&[
        Bug::VotesNotSynced,
        Bug::NoBarrier,
        Bug::StaleOwner,
        Bug::ReplicaNotAwaited,
        Bug::WillBackupCorrupted,
        Bug::QueueKeyIgnored,
        Bug::QueueDropsMessages,
        Bug::PoisonRetriedForever,
        Bug::StreamDropsMessages,
    ]);
}

#[test]
fn bugs_in_optional_features_are_detected() {
    assert_detected(&[
        Bug::EventsNotPublished,
        Bug::TenantsMerged,
        Bug::BackupLacksStore,
        Bug::RemovalNotPrepared,
        Bug::QuotasIgnored,
        Bug::TenantOvercharged,
        Bug::CreditIgnored,
    ]);
}

#[test]
fn failover_bugs_are_detected() {
    assert_detected(&[
        Bug::StandbyNotFollowing,
        Bug::ReplicasNotListed,
        Bug::InterruptedReplicaDeleted,
        Bug::MinCopiesIgnored,
        Bug::FailoverNotNoticed,
        Bug::MovedSubscriptionLost,
        Bug::FailbackKeepsOldLog,
        Bug::WholeStoreCopiedBack,
    ]);
}

#[test]
fn bugs_in_the_control_of_nodes_are_detected() {
    assert_detected(&[
        Bug::AdmittedBeforeImport,
        Bug::ReadinessNotChecked,
        Bug::CasesRunAtEachStart,
        Bug::RulesNotApplied,
        Bug::TenantErasedOnOneNode,
    ]);
}

#[test]
fn bugs_with_bad_hardware_are_detected() {
    assert_detected(&[
        Bug::ShorterLogTrusted,
        Bug::DamagedReplicaTakesOver,
        Bug::NoScrub,
        Bug::SystemClockTrusted,
    ]);
}

#[test]
#[ignore = "takes several minutes"]
fn all_bugs_are_detected() {
    assert_detected(&Bug::ALL);
}
