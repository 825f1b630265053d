//! Bridges sleep while they can't deliver their messages.

use std::thread::sleep;
use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Qos, Version};
use dunlin_testkit::{Daemon, LISTENER};

use super::{CONNECTED, bridge};

/// Starts a remote broker that refuses messages because its subscriber's queue is full, and a local broker whose bridge
/// has a refused message.
fn refused(more: &str) -> (Daemon, Daemon) {
    let far = Daemon::with("limits.queued_messages = 1\n");
    let mut offline = far.client_with(&Connect {
        version: Version::Mqtt311,
        client_id: "offline",
        ..Connect::default()
    });
    offline.subscribe("t", Qos::AtLeastOnce);
    offline.disconnect();
    far.client("there").publish("t", b"", Qos::AtLeastOnce);
    let bridge = bridge(far.listener(0).port(), more, "{ filter = \"t\", qos = 1 }");
    let mut near = Daemon::start(&format!("pid_file = \"{{dir}}/pid\"\n{LISTENER}{bridge}"));
    near.client("here").publish("t", b"", Qos::AtLeastOnce);
    near.expect_log("temporarily refused a message");
    (near, far)
}

/// Returns how often the threads of the broker have gone to sleep.
fn sleeps(daemon: &Daemon) -> u64 {
    let pid = std::fs::read_to_string(daemon.file("pid")).expect("a file");
    let threads = std::fs::read_dir(format!("/proc/{}/task", pid.trim())).expect("a process");
    let of_thread = |thread: std::io::Result<std::fs::DirEntry>| {
        let status = std::fs::read_to_string(thread.ok()?.path().join("status")).ok()?;
        let mut lines = status.lines();
        let count = lines.find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
        count.trim().parse::<u64>().ok()
    };
    threads.filter_map(of_thread).sum()
}

/// Checks that the broker rarely wakes once a timer of this duration has expired.
fn expect_sleep_after(daemon: &Daemon, timer: Duration) {
    sleep(timer);
    let (start, before) = (Instant::now(), sleeps(daemon));
    sleep(Duration::from_secs(1));
    let per_second = sleeps(daemon).saturating_sub(before) as f64 / start.elapsed().as_secs_f64();
    assert!(per_second < 250.0, "{per_second:.0} wake-ups per second");
}

#[test]
fn a_disconnected_bridge_with_refused_messages_sleeps() {
    let (near, mut far) = refused("");
    far.crash();
    near.expect_metric(CONNECTED, 0);
    // Refused messages are due again after five seconds.
    expect_sleep_after(&near, Duration::from_secs(5));
}

#[test]
fn a_lazy_bridge_with_undelivered_messages_sleeps() {
    let (near, _far) = refused("start = \"lazy\"\nlazy_messages = 1\nidle_timeout = \"1s\"");
    expect_sleep_after(&near, Duration::from_secs(1));
    assert_eq!(near.metric(CONNECTED), 1);
}
