//! Tests that need a network of their own.

use std::process::Command;

/// Environment variable that is set if a test already runs inside its own network namespace.
const INSIDE: &str = "DUNLIN_TEST_NETWORK";

/// Starts the test with this name again in a new network namespace, where it calls `run`.
///
/// The test fails if the kernel doesn't allow the user to create namespaces.
pub fn run_isolated(test: &str, run: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        return run();
    }
    let output = Command::new("unshare")
        .args(["--user", "--map-root-user", "--net"])
        .arg(std::env::current_exe().expect("the path of this test"))
        .args(["--exact", "--nocapture", test])
        .env(INSIDE, "yes")
        .output()
        .expect("unshare, of util-linux");
    let report = String::from_utf8_lossy(&output.stdout);
    println!("{report}{}", String::from_utf8_lossy(&output.stderr));
    // The exit code is not enough, because a wrong name selects no test and succeeds.
    assert!(
        report.contains("ok. 1 passed"),
        "{test} did not pass in its own network namespace"
    );
}
