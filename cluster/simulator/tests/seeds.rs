//! Runs the simulator with many seeds, on all cores. The simulation must succeed with every seed.
//!
//! ```text
//! cargo simulate                                                           fixed seeds, and those of the commit
//! DUNLIN_TEST_SCALE=100 cargo simulate                                     100 times as many
//! DUNLIN_SIMULATOR_SEEDS=500..900 cargo simulate delivery -- --nocapture   a range, with statistics
//! DUNLIN_SIMULATOR_SEED=42 cargo simulate delivery -- --nocapture          one seed, with all events
//! DUNLIN_SIMULATOR_COMMIT=HASH cargo simulate commit                       the seeds of another commit
//! ```
//!
//! Each seed chooses its own features and faults. `DUNLIN_SIMULATOR_BUG=NoBarrier` instead injects a [`Bug`], with those
//! that reveal it. With one seed, `DUNLIN_SIMULATOR_FRAMES=1` also prints the frames between nodes.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::Command;
use std::sync::Mutex;

use dunlin_simulator::{Bug, Plan};

/// Number of fixed seeds, and of the seeds that depend on the commit.
const SEEDS: u64 = 80;

/// Maximum number of fixed seeds that are run until each of [`EXPECTED_COUNTS`] is above 0.
const MAX_FIXED_SEEDS: u64 = 400;

/// Counts that must be above 0 after the fixed seeds, because the checks would otherwise prove little.
const EXPECTED_COUNTS: &[&str] = &[
    "accounts compared: queues",
    "accounts compared: retained messages",
    "accounts compared: sessions",
    "accounts compared: states",
    "accounts compared: streams",
    "batches recalled from readers",
    "catalog changes with access.log",
    "catalog changes with several parts",
    "damage during catch-ups",
    "damage during repairs",
    "delayed messages checked with QoS 0",
    "delayed messages checked with QoS 1",
    "failed starts",
    "jobs larger than the queue's memory",
    "logins refused by the catalog",
    "machines lost with default settings",
    "machines lost with default settings while another hangs",
    "messages accepted in a silence",
    "messages delivered to managed users",
    "plugins deployed",
    "restores",
    "retained messages checked after a silence",
    "samples with a full disk budget",
    "samples with a full disk budget and partitions",
    "samples with a full queue",
    "samples with a full tenant",
    "samples with a shortened session",
    "samples with a shortened stream",
    "samples with retained messages on demand",
    "samples with split pages",
    "silences that end with a crash",
    "subscriptions during a catch-up",
    "tasks delivered within a quota",
    "tenants deleted",
];

/// Number of seeds that one child process runs. Each run leaks about 1 MB of memory, which the end of the process frees.
const SEEDS_PER_PROCESS: usize = 10;

/// Environment variable with the range of seeds for a child process.
const CHILD_SEEDS: &str = "DUNLIN_SIMULATOR_CHILD_SEEDS";

/// Maximum number of seeds that are listed for each kind of violation.
const MAX_LISTED_SEEDS: usize = 20;

#[test]
fn runs_are_reproducible() {
    for seed in 0..12 {
        let traces = [(); 2].map(|()| Plan::new(seed).run().trace);
        assert_eq!(traces[0], traces[1], "seed {seed}");
    }
}

#[test]
fn delivery_guarantees_hold() {
    if let Some(seeds) = range(CHILD_SEEDS) {
        return print_outcomes(seeds);
    }
    if let Some(seed) = number("DUNLIN_SIMULATOR_SEED") {
        return trace(seed);
    }
    if let Some(seeds) = range("DUNLIN_SIMULATOR_SEEDS") {
        let summary = run_in_child_processes(seeds.clone(), Summary::default());
        summary.print_counts(seeds);
        return summary.expect_no_violations();
    }
    let mut end = seed_count();
    let mut summary = run_in_child_processes(0..end, Summary::default());
    // Any change to the broker alters the runs, so a rare event may need more seeds.
    while summary.missing_count().is_some() && end < MAX_FIXED_SEEDS {
        let start = end;
        end += 2 * SEEDS_PER_PROCESS as u64;
        summary = run_in_child_processes(start..end, summary);
    }
    summary.print_counts(0..end);
    summary.expect_no_violations();
    assert_eq!(summary.missing_count(), None, "no fixed seed has this");
}

#[test]
fn seeds_of_the_commit_pass() {
    let commit = commit();
    println!("to repeat: DUNLIN_SIMULATOR_COMMIT={commit} cargo simulate commit");
    let start = u64::from_str_radix(&commit, 16).expect("the hash of a commit");
    let seeds = start..start + seed_count();
    println!("seeds {seeds:?}");
    run_in_child_processes(seeds, Summary::default()).expect_no_violations();
}

fn seed_count() -> u64 {
    SEEDS * number("DUNLIN_TEST_SCALE").unwrap_or(1)
}

/// Returns the first 12 digits of `DUNLIN_SIMULATOR_COMMIT`, or else of the commit that is checked out.
fn commit() -> String {
    let mut commit = std::env::var("DUNLIN_SIMULATOR_COMMIT").unwrap_or_else(|_| {
        let git = Command::new("git").args(["rev-parse", "HEAD"]).output();
        let git = git.ok().filter(|git| git.status.success());
        let git = git.expect("a Git repository, or a hash in DUNLIN_SIMULATOR_COMMIT");
        String::from_utf8(git.stdout).unwrap()
    });
    assert!(commit.len() >= 12, "{commit}: use at least 12 digits");
    commit.truncate(12);
    commit
}

/// Results of many simulation runs.
#[derive(Default)]
struct Summary {
    counts: BTreeMap<String, u64>,
    /// Descriptions of the violations, by kind and seed.
    violations: BTreeMap<String, BTreeMap<u64, String>>,
}

impl Summary {
    /// Adds the output of [`print_outcomes`].
    fn add(&mut self, output: &str) {
        for line in output.lines() {
            match line.splitn(4, '\t').collect::<Vec<_>>()[..] {
                ["count", what, count] => {
                    *self.counts.entry(what.into()).or_default() += count.parse::<u64>().unwrap();
                }
                ["violation", kind, seed, description] => {
                    let seeds = self.violations.entry(kind.into()).or_default();
                    seeds.insert(seed.parse().unwrap(), description.into());
                }
                _ => {}
            }
        }
    }

    /// Returns the first of [`EXPECTED_COUNTS`] that is 0.
    fn missing_count(&self) -> Option<&'static str> {
        let mut expected = EXPECTED_COUNTS.iter().copied();
        expected.find(|what| self.counts.get(*what).is_none_or(|count| *count == 0))
    }

    fn print_counts(&self, seeds: Range<u64>) {
        println!("seeds {seeds:?}");
        for (what, count) in &self.counts {
            println!("{count:>12} {what}");
        }
    }

    fn expect_no_violations(&self) {
        for (kind, seeds) in &self.violations {
            let first: Vec<_> = seeds.keys().take(MAX_LISTED_SEEDS).collect();
            println!("{kind}: {} seeds, first {first:?}", seeds.len());
            for (seed, description) in seeds.iter().take(2) {
                println!("    seed {seed}: {description:.400}");
            }
        }
        assert!(
            self.violations.is_empty(),
            "to print all events of a seed: DUNLIN_SIMULATOR_SEED=N cargo simulate delivery -- --nocapture"
        );
    }
}

/// Runs the seeds in child processes, with one process per core at a time, and adds their results to `summary`.
fn run_in_child_processes(seeds: Range<u64>, summary: Summary) -> Summary {
    let starts = seeds.clone().step_by(SEEDS_PER_PROCESS);
    let parts =
        Mutex::new(starts.map(|start| start..seeds.end.min(start + SEEDS_PER_PROCESS as u64)));
    let next_part = || parts.lock().unwrap().next();
    let summary = Mutex::new(summary);
    let work = || {
        while let Some(part) = next_part() {
            let output = Command::new(std::env::current_exe().unwrap())
                .args(["--exact", "delivery_guarantees_hold", "--nocapture"])
                .env(CHILD_SEEDS, format!("{part:?}"))
                .output()
                .unwrap();
            let [stdout, stderr] =
                [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
            let is_complete = output.status.success() && stdout.contains("count\truns");
            assert!(is_complete, "seeds {part:?}: {}\n{stderr}", output.status);
            summary.lock().unwrap().add(&stdout);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            scope.spawn(work);
        }
    });
    summary.into_inner().unwrap()
}

/// Runs the seeds, and prints their outcomes for [`Summary::add`].
fn print_outcomes(seeds: Range<u64>) {
    // The test harness may not have ended its line.
    println!();
    for seed in seeds {
        let outcome = plan(seed).run();
        for (what, count) in outcome.counts.iter().chain([("runs", 1)]) {
            println!("count\t{what}\t{count}");
        }
        for violation in outcome.violations {
            let description = violation.description.replace('\n', " ");
            println!(
                "violation\t{}\t{seed}\t{description}",
                violation.kind.name()
            );
        }
    }
}

/// Runs one seed, and prints all events and the logs of the nodes.
fn trace(seed: u64) {
    let log = tracing_subscriber::fmt().without_time().with_test_writer();
    let level = match number("DUNLIN_SIMULATOR_FRAMES") {
        Some(1) => tracing::Level::TRACE,
        _ => tracing::Level::DEBUG,
    };
    log.with_max_level(level).init();
    let outcome = Plan {
        verbose: true,
        ..plan(seed)
    }
    .run();
    println!("{}{:?}", outcome.counts, outcome.trace);
    for violation in &outcome.violations {
        println!("{violation}");
    }
    assert!(outcome.violations.is_empty());
}

fn plan(seed: u64) -> Plan {
    let bug = std::env::var("DUNLIN_SIMULATOR_BUG").ok().map(|name| {
        let bug = Bug::ALL.into_iter().find(|bug| format!("{bug:?}") == name);
        bug.expect("DUNLIN_SIMULATOR_BUG names a variant of Bug")
    });
    bug.map_or(Plan::new(seed), |bug| Plan::with_bug(seed, bug))
}

fn number(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    Some(value.parse().unwrap())
}

/// Parses an environment variable such as `0..100`.
fn range(name: &str) -> Option<Range<u64>> {
    let value = std::env::var(name).ok()?;
    let (start, end) = value.split_once("..").expect("a range such as 0..100");
    Some(start.parse().unwrap()..end.parse().unwrap())
}
