//! Limits for a silent server that a deadline cannot express.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use tokio::time::{Instant, Interval, interval_at};

/// Decides how long to wait for a server. An error of a method ends the request. The methods run on the runtime, so they
/// may only block if it serves nothing else.
pub trait Watchdog: Send + Sync {
    /// Returns the time between the calls of [`on_silence`](Self::on_silence).
    fn interval(&self) -> Duration;

    /// Is called for a new connection after its TLS handshake, before the request is sent.
    fn on_connected(&self, server: SocketAddr) -> io::Result<()>;

    /// Is called repeatedly while the server neither sends nor takes data. `silence` is the time since it last did.
    fn on_silence(&self, server: SocketAddr, silence: Duration) -> io::Result<()>;
}

/// Timer that calls the watchdog of one connection.
pub(crate) struct Watch {
    watchdog: Arc<dyn Watchdog>,
    server: SocketAddr,
    last_progress: Instant,
    timer: Interval,
}

impl Watch {
    pub fn new(watchdog: Arc<dyn Watchdog>, server: SocketAddr) -> Self {
        let now = Instant::now();
        Self {
            timer: interval_at(now + watchdog.interval(), watchdog.interval()),
            watchdog,
            server,
            last_progress: now,
        }
    }

    /// Calls the watchdog if that is due, and has the task woken for the next call.
    pub fn check(&mut self, cx: &mut Context<'_>, has_progressed: bool) -> io::Result<()> {
        if has_progressed {
            self.last_progress = Instant::now();
            self.timer.reset();
        }
        while self.timer.poll_tick(cx).is_ready() {
            let silence = self.last_progress.elapsed();
            self.watchdog.on_silence(self.server, silence)?;
            self.timer.reset();
        }
        Ok(())
    }
}
