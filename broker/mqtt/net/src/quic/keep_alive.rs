//! Keeps a connection open whose client has an idle timeout that is too short for the listener's PING frames.
//!
//! quinn can't send a PING on request, so such a client gets MAX_DATA frames.

use std::time::Duration;

use quinn::Connection;
use tokio::task::AbortHandle;

use super::session::client_idle_timeout;

/// Number of packets that the broker sends to an idle client within an idle timeout, so that one of them may be lost.
pub(super) const PACKETS_PER_IDLE_TIMEOUT: u32 = 3;
/// Minimum interval between two keep-alive packets. Bounds the work that a client can cause by announcing a short idle
/// timeout.
const MIN_INTERVAL: Duration = Duration::from_millis(250);

/// Task that sends packets to a client at regular intervals, until this value is dropped.
pub(super) struct KeepAlive(AbortHandle);

impl KeepAlive {
    /// Starts a task that sends keep-alive packets, unless quinn's PING after each `ping_interval` already prevents the
    /// client's idle timeout. `receive_window` is the current flow control window of the connection.
    pub fn start(
        connection: &Connection,
        ping_interval: Duration,
        receive_window: u32,
    ) -> Option<Self> {
        let interval =
            (client_idle_timeout(connection)? / PACKETS_PER_IDLE_TIMEOUT).max(MIN_INTERVAL);
        if interval >= ping_interval {
            return None;
        }
        let connection = connection.clone();
        let task = tokio::spawn(async move {
            // quinn can't send a PING on request. Increasing the receive window makes it send a MAX_DATA frame, which
            // the client must acknowledge like a PING. The window of the only stream still bounds the buffered bytes.
            for window in receive_window + 1..=u32::MAX {
                tokio::time::sleep(interval).await;
                connection.set_receive_window(window.into());
            }
        });
        Some(Self(task.abort_handle()))
    }
}

impl Drop for KeepAlive {
    fn drop(&mut self) {
        self.0.abort();
    }
}
