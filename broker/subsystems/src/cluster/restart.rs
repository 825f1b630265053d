//! Restarts the broker's process.

use std::os::unix::process::CommandExt;
use std::process::Command;

/// Replaces this process with a new instance of the same program.
pub fn restart() {
    let error = Command::new("/proc/self/exe")
        .args(std::env::args_os().skip(1))
        .exec();
    tracing::error!(%error, "cannot restart this process, exiting");
    std::process::exit(1);
}
