//! An MQTT connection that is opened again after failures.

use std::pin::Pin;

use dunlin_net::client::ReadWrite;
use dunlin_session::client::Event;
use dunlin_session::{Client, SessionState};
use dunlin_time::{Clock, Monotonic, Now};

use super::connection::Connection;
use super::error::{ConnectionError, ConnectionFailure};
use super::handshake::{Established, Handshake};
use crate::backoff::{Backoff, RestartDelay};

type Attempt = Pin<Box<dyn Future<Output = Result<Established, ConnectionFailure>>>>;

enum Stage {
    Disconnected { retry_at: Monotonic },
    Connecting(Attempt),
    Connected(Box<Connection>),
}

/// A connection to the local or remote broker, and the state needed to reconnect.
pub(crate) struct Link {
    stage: Stage,
    /// MQTT session state of the last connection, which the next connection resumes.
    state: SessionState,
    backoff: Backoff,
    /// Whether to stay disconnected, for example because the bridge connects on demand and has no messages to forward.
    pub is_idle: bool,
    /// Whether a connection to the broker has succeeded before.
    pub was_connected: bool,
    /// Whether the packet IDs that a previous process left in use on the broker have been released.
    pub has_released_ids: bool,
    /// Reason to end the open connection, which is not reported yet.
    failure: Option<ConnectionError>,
}

/// Event of a connection to a broker.
pub(crate) enum LinkEvent {
    /// The broker has accepted the connection.
    Connected(Box<Established>),
    /// The connection attempt failed.
    Failed(ConnectionFailure),
    /// Data was received, or more data can be sent.
    Ready,
    /// The connection was lost.
    Lost(ConnectionError),
}

impl Link {
    pub fn new(restart: RestartDelay) -> Self {
        Link {
            stage: Stage::Disconnected {
                retry_at: Monotonic(0),
            },
            state: SessionState::default(),
            backoff: Backoff::new(restart),
            is_idle: false,
            was_connected: false,
            has_released_ids: false,
            failure: None,
        }
    }

    /// Waits for the next event of the connection. Reads from the connection only if `read` is set. Cancel safe.
    pub async fn next_event(&mut self, read: bool) -> LinkEvent {
        if let Some(error) = self.failure.take() {
            return LinkEvent::Lost(error);
        }
        match &mut self.stage {
            Stage::Disconnected { .. } => std::future::pending().await,
            Stage::Connecting(attempt) => match attempt.await {
                Ok(established) => LinkEvent::Connected(Box::new(established)),
                Err(failure) => LinkEvent::Failed(failure),
            },
            Stage::Connected(connection) => match connection.wire.drive(read).await {
                Ok(()) => LinkEvent::Ready,
                Err(error) => LinkEvent::Lost(ConnectionError::Lost(error)),
            },
        }
    }

    /// Starts a connection attempt over the stream that `open` returns, and resumes the session of the last connection.
    pub fn connect(
        &mut self,
        mut handshake: Handshake,
        open: impl Future<Output = Result<Box<dyn ReadWrite>, String>> + Send + 'static,
        clock: Clock,
    ) {
        handshake.release_packet_ids &= !self.has_released_ids;
        let state = std::mem::take(&mut self.state);
        let attempt = handshake.perform(open, state, clock);
        self.stage = Stage::Connecting(Box::pin(attempt));
    }

    /// Processes all completely received packets. Passes messages and acknowledgements to `handle_event`.
    ///
    /// # Errors
    /// The broker violated the protocol or disconnected.
    pub fn receive(
        &mut self,
        now: Now,
        handle_event: impl FnMut(Event<'_>, &mut Client, &mut Vec<u8>),
    ) -> Result<(), ConnectionError> {
        let Stage::Connected(connection) = &mut self.stage else {
            return Ok(());
        };
        let result = connection.receive(now, handle_event);
        self.has_released_ids |= connection.has_released_ids();
        result
    }

    /// Stores the connection after a successful handshake.
    pub fn set_connected(&mut self, connection: Connection) {
        self.backoff.reset();
        self.was_connected = true;
        // The broker may still hold QoS 2 packet IDs from before Dunlin's last restart, which a new connection frees
        // with PUBREL packets. If no PUBCOMP for them is outstanding, no ID is left to free, for example because the
        // broker has started a new session.
        self.has_released_ids |= connection.has_released_ids();
        self.stage = Stage::Connected(Box::new(connection));
    }

    /// Schedules the next connection attempt: after a delay if `wait` is set, otherwise immediately. `state` is the
    /// session state to resume.
    pub fn schedule_reconnect(&mut self, state: SessionState, now: Monotonic, wait: bool) {
        self.state = state;
        let retry_at = if wait { now + self.backoff.next() } else { now };
        self.stage = Stage::Disconnected { retry_at };
    }

    /// Schedules the next connection attempt for a given time. `state` is the session state to resume.
    pub fn reconnect_at(&mut self, state: SessionState, retry_at: Monotonic) {
        self.schedule_reconnect(state, retry_at, false);
    }

    /// Stays disconnected until `is_idle` is set to false. `state` is the session state for the next connection.
    pub fn set_idle(&mut self, state: SessionState) {
        self.schedule_reconnect(state, Monotonic(0), false);
        self.is_idle = true;
    }

    /// Whether it is time for the next connection attempt.
    pub fn is_connection_attempt_due(&self, now: Now) -> bool {
        !self.is_idle
            && matches!(self.stage, Stage::Disconnected { retry_at } if retry_at <= now.monotonic)
    }

    pub fn is_up(&self) -> bool {
        matches!(self.stage, Stage::Connected(_))
    }

    pub fn connection(&mut self) -> Option<&mut Connection> {
        match &mut self.stage {
            Stage::Connected(connection) => Some(connection),
            _ => None,
        }
    }

    pub fn connection_ref(&self) -> Option<&Connection> {
        match &self.stage {
            Stage::Connected(connection) => Some(connection),
            _ => None,
        }
    }

    /// Whether the broker is connected and has answered all SUBSCRIBE packets.
    pub fn is_subscribed(&self) -> bool {
        matches!(&self.stage, Stage::Connected(connection) if connection.subscriptions.is_complete())
    }

    /// Removes the open connection and returns it, so that the caller can close it.
    pub fn take(&mut self) -> Option<Connection> {
        self.failure = None;
        let disconnected = Stage::Disconnected {
            retry_at: Monotonic(u64::MAX),
        };
        match std::mem::replace(&mut self.stage, disconnected) {
            Stage::Connected(connection) => Some(*connection),
            other => {
                self.stage = other;
                None
            }
        }
    }

    /// Sends a PINGREQ if one is due. If the broker hasn't answered the previous PINGREQ in time, the next call of
    /// [`Link::next_event`] returns [`LinkEvent::Lost`].
    pub fn keep_alive(&mut self, now: Now) {
        let Stage::Connected(connection) = &mut self.stage else {
            return;
        };
        let output = &mut connection.wire.output;
        let before = output.len();
        match connection.client.handle_keep_alive_timer(now, output) {
            Ok(()) if output.len() > before => connection.count_sent_keep_alive_ping(),
            Ok(()) => {}
            Err(failure) => self.failure = Some(ConnectionError::KeepAliveTimeout(failure)),
        }
    }

    /// Makes the next call of [`Link::next_event`] report the open connection as lost.
    pub fn fail(&mut self, error: ConnectionError) {
        self.failure = Some(error);
    }

    /// Returns the time of the next connection attempt. For an open connection, returns the time of the next keep-alive
    /// action if `with_keep_alive` is set.
    pub fn deadline(&self, with_keep_alive: bool) -> Option<Monotonic> {
        match &self.stage {
            Stage::Disconnected { retry_at } => (!self.is_idle).then_some(*retry_at),
            Stage::Connecting(_) => None,
            Stage::Connected(connection) => {
                connection.client.deadline().filter(|_| with_keep_alive)
            }
        }
    }
}
