//! Whether this node serves clients: shutdown, moves to another process, and loss of the cluster.

use std::ops::Range;

use dunlin_codec::ReasonCode;
use dunlin_time::Monotonic;

use super::Router;
use crate::availability::ServiceState;
use crate::sessions::control::{ANY_CONNECTION, Control};

impl Router {
    /// Returns whether [`Router::shut_down`] was called, so that new connections must be refused.
    pub fn is_shutting_down(&self) -> bool {
        self.availability.is_shutting_down()
    }

    /// Waits until [`Router::shut_down`] is called.
    pub async fn wait_for_shutdown(&self) {
        self.availability.wait_for_shutdown().await;
    }

    /// Sets whether the sessions of this node are moving to another process. A connection that ends meanwhile releases
    /// its session, but keeps its socket open until the move is over.
    pub fn set_moving(&self, is_moving: bool) {
        self.availability.set_moving(is_moving);
    }

    /// Returns whether the sessions of this node are moving to another process.
    pub fn is_moving(&self) -> bool {
        self.availability.is_moving()
    }

    /// Waits until the move of this node's sessions to another process has ended. Returns at once if no move is in
    /// progress.
    pub async fn wait_until_moved(&self) {
        self.availability.wait_until_moved().await;
    }

    /// Closes all connections, including those that are still being established, and refuses new ones.
    pub fn shut_down(&self, reason: ReasonCode, message: &'static str) {
        self.availability.shut_down();
        self.close_connections(reason, message);
    }

    /// Sets the time until which this node may serve clients. After that time, the cluster may treat the node as
    /// failed, and other nodes may serve its sessions.
    pub fn serve_until(&self, until: Monotonic) {
        self.availability.serve_until(until);
    }

    /// Sets the period of the system clock, in milliseconds since 1970, outside which this node is
    /// [paused](ServiceState::Paused). With `0..u64::MAX`, it never pauses.
    pub fn pause_outside(&self, system_ms: Range<u64>) {
        self.availability.pause_outside(system_ms);
    }

    /// Returns whether this node serves its clients, pauses or closes their connections. In a cluster, this reads the
    /// system clock, so call it once for a batch of messages.
    pub fn service_state(&self, now: Monotonic) -> ServiceState {
        self.availability.state(now, &self.clock)
    }

    /// Returns whether this node may serve clients now. It may not if its lease in the cluster has expired or may have
    /// expired.
    pub fn may_serve(&self, now: Monotonic) -> bool {
        self.service_state(now) == ServiceState::Serving
    }

    /// Closes the connections of all sessions. New connections are still accepted.
    pub fn close_connections(&self, reason: ReasonCode, message: &'static str) {
        // A connection that claims its session later checks for a shutdown and for the end of the lease itself. An offline
        // session would keep the request, and close its next connection.
        let mut sessions = self.sessions.directory.list_owned();
        // Connections are closed in the order of their session IDs, so that simulations are reproducible.
        sessions.sort_unstable_by_key(|session| session.id);
        for session in sessions {
            session.send_control(Control::Close {
                connection: ANY_CONNECTION,
                reason,
                message: message.into(),
            });
        }
    }
}
