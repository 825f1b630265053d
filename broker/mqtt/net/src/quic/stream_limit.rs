//! Logs that a client waits for a second stream, which it never gets.
//!
//! Such a client, for example one in a multi-stream mode, stays connected but gets no answers. It tells the broker with
//! a STREAMS_BLOCKED frame (RFC 9000, 19.14).

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quinn::Connection;

/// Minimum time between two log entries of a listener.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Rate-limited log of the clients of one listener that are blocked, because they request a second QUIC stream.
#[derive(Debug, Default)]
pub(super) struct StreamLimitLog {
    logged_at: Mutex<Option<Instant>>,
}

impl StreamLimitLog {
    /// Returns whether the client has asked for another stream, and logs this unless it was logged recently.
    pub fn check(&self, connection: &Connection) -> bool {
        let frames = connection.stats().frame_rx;
        if frames.streams_blocked_bidi + frames.streams_blocked_uni == 0 {
            return false;
        }
        let mut logged_at = self.logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            tracing::warn!(
                address = %connection.remote_address(),
                "QUIC client waits for a second stream, but the broker allows only one, so its packets for that \
                 stream get no answer; switch the client to single-stream mode"
            );
        }
        true
    }
}
