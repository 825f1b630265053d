//! While a broker loads its stored data, its health checks report that it is alive, but neither started nor ready.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use dunlin_codec::Qos;
use dunlin_testkit::{Daemon, LISTENER};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::faulty::{Fault, dunlin};

/// Duration of a blocked start, longer than the interval between the broker's log messages about the progress.
const LOG_INTERVAL: Duration = Duration::from_millis(1100);

/// Restarts a broker with a retained message. The broker doesn't finish loading its data while the returned file
/// exists.
fn blocked_start() -> (Daemon, PathBuf) {
    let home = TempDir::new().expect("a directory");
    let sign = home.path().join("sign");
    let program = dunlin(home.path(), Fault::HoldRead, &sign);
    let settings = format!("sys.interval = \"0s\"\n{LISTENER}");
    let mut daemon = Daemon::within(program, home, &settings);
    let mut client = daemon.client("one");
    client.publish_retained("t", b"kept", Qos::AtLeastOnce);
    daemon.crash();
    std::fs::write(&sign, "").expect("a file");
    daemon.begin_again();
    (daemon, sign)
}

#[test]
fn probes_report_the_progress_of_a_start() {
    let (mut daemon, sign) = blocked_start();
    let starting = (503, "starting: 0 % of data_dir read\n".into());
    let start = Instant::now();
    // The start is blocked until the broker has logged its progress. Meanwhile, it answers that it is starting.
    while start.elapsed() < LOG_INTERVAL {
        for path in ["/startupz", "/readyz", "/metrics"] {
            assert_eq!(daemon.http("GET", path, ""), starting, "{path}");
        }
        let error = r#"{"code":"starting","error":"starting: 0 % of data_dir read"}"#;
        assert_eq!(daemon.http("GET", "/api/v1/stats", ""), (503, error.into()));
        assert_eq!(daemon.http("GET", "/livez", ""), (200, "ok\n".into()));
    }
    std::fs::remove_file(&sign).expect("it was there");
    daemon.expect_start();
    for path in ["/startupz", "/readyz"] {
        assert_eq!(daemon.http("GET", path, ""), (200, "ok\n".into()), "{path}");
    }
    assert!(daemon.has_logged("loading data_dir percent=100 records="));
    assert!(daemon.has_logged("data_dir loaded sessions=0 queued=0 retained=1"));
    let mut client = daemon.client("two");
    client.subscribe("t", Qos::AtMostOnce);
    client.expect_message("t", b"kept");
}

#[test]
fn changes_during_a_start_are_applied() {
    let (mut daemon, sign) = blocked_start();
    daemon.configure(&format!("sys.interval = \"9s\"\n{LISTENER}"));
    std::fs::remove_file(&sign).expect("it was there");
    daemon.expect_start();
    daemon.expect_log("setting changed: sys.interval");
}

#[test]
fn a_signal_ends_a_start() {
    let (mut daemon, sign) = blocked_start();
    daemon.signal(Signal::TERM);
    let (code, said) = daemon.last_words();
    assert_eq!(code, Some(0), "{said}");
    assert!(
        said.ends_with("stopped before startup was complete"),
        "{said}"
    );
    std::fs::remove_file(&sign).expect("it was there");
    daemon.start_again();
    assert_eq!(daemon.metric("retained_messages"), 1);
}
