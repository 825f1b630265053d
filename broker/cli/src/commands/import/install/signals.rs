//! Keeps signals from ending the process while neither broker is running.

use std::io;

use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

/// Makes the process ignore a closed terminal, Ctrl-C and SIGTERM from now on. These signals still end a running
/// `systemctl`, which counts as a failed step.
///
/// # Errors
/// The signal handlers cannot be installed.
pub fn ignore_interruptions() -> Result<(), String> {
    let install = || -> io::Result<()> {
        let runtime = Builder::new_current_thread().enable_io().build()?;
        let _context = runtime.enter();
        for kind in [
            SignalKind::hangup(),
            SignalKind::interrupt(),
            SignalKind::terminate(),
        ] {
            // Tokio never removes a signal handler, even if its stream and runtime are dropped.
            drop(signal(kind)?);
        }
        Ok(())
    };
    install().map_err(|error| format!("cannot install signal handlers: {error}"))
}
