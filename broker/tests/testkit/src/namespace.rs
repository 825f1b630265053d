//! Tests that need a network of their own.

use std::process::Command;
use std::thread;

/// Environment variable that is set if a test already runs inside its own network namespace. Its value is the case to run.
const INSIDE: &str = "DUNLIN_TEST_NETWORK";

/// Starts the test with this name again in a new network namespace, where it calls `run`.
///
/// The test fails if the kernel doesn't allow the user to create namespaces.
pub fn run_isolated(test: &str, run: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        return run();
    }
    start_inside(test, "only");
}

/// Like [`run_isolated`], but runs several cases at the same time, each in its own namespace.
pub fn run_each_isolated(test: &str, cases: &[&str], run: impl FnOnce(&str)) {
    if let Ok(case) = std::env::var(INSIDE) {
        return run(&case);
    }
    thread::scope(|scope| {
        for case in cases {
            scope.spawn(move || start_inside(test, case));
        }
    });
}

fn start_inside(test: &str, case: &str) {
    let output = Command::new("unshare")
        .args(["--user", "--map-root-user", "--net"])
        .arg(std::env::current_exe().expect("the path of this test"))
        .args(["--exact", "--nocapture", test])
        .env(INSIDE, case)
        .output()
        .expect("unshare, of util-linux");
    let report = String::from_utf8_lossy(&output.stdout);
    println!("{report}{}", String::from_utf8_lossy(&output.stderr));
    // The exit code is not enough, because a wrong name selects no test and succeeds.
    assert!(
        report.contains("ok. 1 passed"),
        "{test} did not pass in its own network namespace, in the case {case:?}"
    );
}
