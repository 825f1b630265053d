//! Signals that reload the configuration or stop the broker.

use std::io;
use std::sync::Arc;

use dunlin_os::signal::{OtherRequest, OtherRequests, StopRequests};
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
    Process(StopRequests, OtherRequests),
    /// Request to stop from the program that embeds the broker, which keeps the signals for itself.
    Embedded(Arc<Notify>),
}

impl Signals {
    /// Installs the signal handlers.
    ///
    /// # Errors
    /// The system refused to install a handler.
    pub fn new() -> io::Result<Self> {
        Ok(Signals::Process(
            StopRequests::new()?,
            OtherRequests::new()?,
        ))
    }

    /// Waits for a request to reload or to stop.
    pub async fn next(&mut self) -> SignalRequest {
        let Signals::Process(stop, other) = self else {
            self.wait_for_stop().await;
            return SignalRequest::Stop;
        };
        loop {
            let request = tokio::select! {
                _ = stop.next() => return SignalRequest::Stop,
                request = other.next() => request,
            };
            if request == OtherRequest::Reload {
                return SignalRequest::Reload;
            }
            tracing::info!(
                "ignoring SIGUSR1 and SIGUSR2, which make Mosquitto save its database and print its subscriptions; \
                 Dunlin needs neither: with persistence, its store on disk is always up to date, and the dashboard \
                 shows subscriptions"
            );
        }
    }

    /// Waits for a request to stop.
    pub async fn wait_for_stop(&mut self) {
        match self {
            Signals::Process(stop, _) => _ = stop.next().await,
            Signals::Embedded(stop) => stop.notified().await,
        }
    }
}
