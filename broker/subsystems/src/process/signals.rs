//! Signals that reload the configuration or stop the broker.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Request that a signal makes to the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignalRequest {
    /// Reload the configuration.
    Reload,
    /// Shut down the broker.
    Stop,
}

/// Signal handlers. SIGUSR1 and SIGUSR2 are ignored: scripts written for Mosquitto send them to save the database or to
/// print subscriptions.
pub struct Signals {
    hangup: Signal,
    interrupt: Signal,
    terminate: Signal,
    user_defined: [Signal; 2],
}

impl Signals {
    /// Installs the signal handlers.
    ///
    /// # Errors
    /// The system refused to install a handler.
    pub fn new() -> io::Result<Self> {
        Ok(Signals {
            hangup: signal(SignalKind::hangup())?,
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            user_defined: [
                signal(SignalKind::user_defined1())?,
                signal(SignalKind::user_defined2())?,
            ],
        })
    }

    /// Waits for SIGHUP, SIGINT or SIGTERM, and returns the corresponding request.
    pub async fn next(&mut self) -> SignalRequest {
        let [user_defined1, user_defined2] = &mut self.user_defined;
        loop {
            tokio::select! {
                _ = self.hangup.recv() => return SignalRequest::Reload,
                _ = self.interrupt.recv() => return SignalRequest::Stop,
                _ = self.terminate.recv() => return SignalRequest::Stop,
                _ = user_defined1.recv() => {}
                _ = user_defined2.recv() => {}
            }
            tracing::info!(
                "ignoring SIGUSR1 and SIGUSR2; if persistence is enabled, the store on disk is always up to date, and the dashboard shows subscriptions"
            );
        }
    }

    /// Waits for SIGINT or SIGTERM.
    pub async fn wait_for_stop(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}
