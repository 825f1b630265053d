//! Signals for the processes of a test.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};

use crate::Wait;

/// Sends a signal to a process. After `STOP`, waits until all its threads have stopped: they continue to serve requests
/// until the one that gets the signal is scheduled.
pub fn send_signal(process: Pid, signal: Signal) {
    kill_process(process, signal).expect("it runs");
    if signal == Signal::STOP {
        let wait = Wait::seconds(30).every_ms(1);
        wait.until("all threads have stopped", || has_stopped(process));
    }
}

fn has_stopped(process: Pid) -> bool {
    let threads = fs::read_dir(format!("/proc/{}/task", process.as_raw_nonzero()));
    let threads = threads.expect("Linux").flatten();
    let mut states = threads.flat_map(|it| fs::read_to_string(it.path().join("status")));
    states.all(|it| it.contains("State:\tT"))
}
