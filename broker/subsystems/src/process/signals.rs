//! Signals that reload the configuration or stop the broker.

use std::io;
use std::sync::Arc;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::Notify;

/// Request that a signal makes to the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignalRequest {
    /// Reload the configuration.
    Reload,
    /// Shut down the broker.
    Stop,
}

/// Source of the requests to reload or stop.
pub enum Signals {
    /// Signal handlers of the process.
    Process {
        hangup: Signal,
        interrupt: Signal,
        terminate: Signal,
        /// SIGUSR1 and SIGUSR2, which are ignored: scripts written for Mosquitto send them to save the database or to
        /// print subscriptions.
        user_defined: [Signal; 2],
    },
    /// Request to stop from the program that embeds the broker, which keeps the signals for itself.
    Embedded(Arc<Notify>),
}

impl Signals {
    /// Installs the signal handlers.
    ///
    /// # Errors
    /// The system refused to install a handler.
    pub fn new() -> io::Result<Self> {
        Ok(Signals::Process {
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
        let Signals::Process {
            hangup,
            interrupt,
            terminate,
            user_defined: [user_defined1, user_defined2],
        } = self
        else {
            self.wait_for_stop().await;
            return SignalRequest::Stop;
        };
        loop {
            tokio::select! {
                _ = hangup.recv() => return SignalRequest::Reload,
                _ = interrupt.recv() => return SignalRequest::Stop,
                _ = terminate.recv() => return SignalRequest::Stop,
                _ = user_defined1.recv() => {}
                _ = user_defined2.recv() => {}
            }
            tracing::info!(
                "ignoring SIGUSR1 and SIGUSR2, which make Mosquitto save its database and print its subscriptions; \
                 Dunlin needs neither: with persistence, its store on disk is always up to date, and the dashboard \
                 shows subscriptions"
            );
        }
    }

    /// Waits for SIGINT or SIGTERM.
    pub async fn wait_for_stop(&mut self) {
        match self {
            Signals::Process {
                interrupt,
                terminate,
                ..
            } => tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            },
            Signals::Embedded(stop) => stop.notified().await,
        }
    }
}
