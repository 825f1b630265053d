//! Notifies the process supervisor: systemd for units with `Type=notify` or `Type=notify-reload`, or the service manager of
//! Windows.

use std::convert::Infallible;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_os::supervisor::{Notifier, State};
use dunlin_router::Ticks;

use crate::workers::Heartbeat;

/// Interval at which the supervisor's startup timeout is extended.
const STARTUP_TIMEOUT_EXTENSION_INTERVAL: Duration = Duration::from_secs(5);
/// Duration of each extension of the supervisor's startup timeout.
const EXTENSION: Duration = Duration::from_secs(30);

/// Connection to the process supervisor, such as systemd, if it has requested notifications.
#[derive(Default)]
pub struct Supervisor {
    notifier: Option<Notifier>,
    /// The supervisor kills this process if it gets no notification for this time. `None` if the watchdog is disabled.
    watchdog: Option<Duration>,
}

impl Supervisor {
    /// Connects to the process supervisor. Reads its watchdog settings from `WATCHDOG_USEC`
    /// and `WATCHDOG_PID`.
    pub fn from_env() -> Self {
        let Ok(Some(notifier)) = Notifier::connect().inspect_err(log_error) else {
            return Supervisor::default();
        };
        let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
        let own_pid = u64::from(std::process::id());
        let is_for_us = number("WATCHDOG_PID").is_none_or(|pid| pid == own_pid);
        let watchdog = number("WATCHDOG_USEC").filter(|limit| *limit > 0 && is_for_us);
        Supervisor {
            notifier: Some(notifier),
            watchdog: watchdog.map(Duration::from_micros),
        }
    }

    /// Extends the supervisor's startup timeout repeatedly, because reading a large store can exceed it. Never returns.
    pub async fn extend_start_timeout(&self) -> Infallible {
        loop {
            self.notify(State::Starting(EXTENSION));
            tokio::time::sleep(STARTUP_TIMEOUT_EXTENSION_INTERVAL).await;
        }
    }

    /// Tells the process supervisor that the broker accepts clients. Also ends a reload that
    /// [`notify_reloading`](Supervisor::notify_reloading) has announced.
    pub fn notify_ready(&self, status: &str) {
        // The `sd_notify` protocol allows only one line of status text.
        let status = status.lines().next().unwrap_or_default();
        self.notify(State::Ready(status));
    }

    /// Tells the process supervisor that a reload of the configuration has started.
    pub fn notify_reloading(&self) {
        self.notify(State::Reloading);
    }

    /// Tells the process supervisor that the broker is shutting down.
    pub fn notify_stopping(&self) {
        self.notify(State::Stopping);
    }

    /// Notifies the supervisor's watchdog as long as all worker threads make progress. Returns only if the watchdog is
    /// disabled.
    pub async fn run_watchdog(self: Rc<Self>, workers: Vec<Heartbeat>, ticks: Arc<Ticks>) {
        let Some(limit) = self.watchdog else {
            return;
        };
        let mut seen = vec![0; workers.len()];
        loop {
            if have_all_advanced(&workers, &mut seen) {
                self.notify(State::Alive);
            }
            // The workers of an idle process sleep for seconds. This makes them report before the next check.
            ticks.note_activity();
            tokio::time::sleep(limit / 3).await;
        }
    }

    fn notify(&self, state: State<'_>) {
        if let Some(notifier) = &self.notifier
            && let Err(error) = notifier.notify(state)
        {
            log_error(&error);
        }
    }
}

/// Whether all workers have made progress since this function last returned `true`.
fn have_all_advanced(workers: &[Heartbeat], seen: &mut Vec<u64>) -> bool {
    let now: Vec<_> = workers.iter().map(Heartbeat::count).collect();
    let all = now.iter().zip(seen.iter()).all(|(now, seen)| now != seen);
    if all {
        *seen = now;
    }
    all
}

fn log_error(error: &io::Error) {
    tracing::warn!(%error, "cannot notify the process supervisor (NOTIFY_SOCKET)");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_watchdog_needs_progress_of_all_workers() {
        let workers = [Heartbeat::default(), Heartbeat::default()];
        let mut seen = vec![0; 2];
        assert!(!have_all_advanced(&workers, &mut seen));
        workers[0].report_progress();
        assert!(!have_all_advanced(&workers, &mut seen));
        workers[1].report_progress();
        assert!(have_all_advanced(&workers, &mut seen));
        workers[1].report_progress();
        assert!(!have_all_advanced(&workers, &mut seen));
    }
}
